{{- with .Values.secrets }}
{{- if not .existing }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "quorate.name" $ }}
  labels: {{- include "quorate.labels" $ | nindent 4 }}
stringData:
  cluster-secret: {{ required "secrets.clusterSecret is missing; make one with: openssl rand -hex 32" .clusterSecret | quote }}
  {{- with .previousClusterSecret }}
  previous-cluster-secret: {{ . | quote }}
  {{- end }}
  root-access-key-id: {{ required "secrets.rootAccessKeyId is missing: the user name of your first S3 client" .rootAccessKeyId | quote }}
  root-secret-access-key: {{ required "secrets.rootSecretAccessKey is missing; make one with: openssl rand -hex 20" .rootSecretAccessKey | quote }}
{{- end }}
{{- end }}
