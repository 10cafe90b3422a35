{{- /* The defaults are not in values.yaml, because Helm would merge them into an empty map that is meant to remove them. */}}
{{- define "quorate.podSecurityContext" -}}
{{- $context := dict }}
{{- if or .Values.podSecurityContext (not (hasKey .Values "podSecurityContext")) }}
{{- $context = dict "runAsUser" 10001 "runAsGroup" 0 "fsGroup" 10001 "fsGroupChangePolicy" "OnRootMismatch" }}
{{- end }}
{{- $_ := set $context "runAsNonRoot" true }}
{{- $_ := set $context "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- range $field, $value := .Values.podSecurityContext }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $context $field }}{{ else }}{{ $_ := set $context $field $value }}{{ end }}
{{- end }}
{{- toYaml $context }}
{{- end }}
