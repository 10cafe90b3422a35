{{- define "quorate.name" -}}
{{- if contains "quorate" .Release.Name }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-quorate{{ end }}
{{- end }}

{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "quorate.labels" -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "quorate.secret" -}}
{{ .Values.secrets.existing | default (include "quorate.name" .) }}
{{- end }}

{{- /* Renders an environment variable that is read from a Secret. Arguments: name, secret, key. */ -}}
{{- define "quorate.secretVariable" -}}
- name: {{ .name }}
  valueFrom:
    secretKeyRef: { name: {{ .secret }}, key: {{ .key }} }
{{- end }}

{{- /* Formats a value for an environment variable. Helm reads every number as a float, and would print 1000000 as 1e+06. */ -}}
{{- define "quorate.text" -}}
{{- if kindIs "slice" . }}{{ join "," . }}
{{- else if and (kindIs "float64" .) (eq (floor .) (float64 .)) }}{{ int64 . }}
{{- else if not (kindIs "invalid" .) }}{{ . }}
{{- end }}
{{- end }}
