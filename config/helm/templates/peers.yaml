{{- $name := include "quorate.name" . }}
{{- $nodes := int .Values.nodes }}
{{- if or (lt $nodes 1) (gt $nodes 440) }}
{{- fail (printf "nodes must be a number from 1 to 440, not %v" .Values.nodes) }}
{{- end }}
{{- $peers := list }}
{{- range $i := until $nodes }}
{{- $peers = append $peers (printf "%s-%d.%s-nodes:9002" $name $i $name) }}
{{- end }}
# The settings that depend on the number of nodes. A container reads them when it starts. Running nodes learn of new
# ones through gossip, so they need no restart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-peers
  labels: {{- include "quorate.labels" . | nindent 4 }}
data:
  QUORATE_CLUSTER__EXPECT: {{ $nodes | quote }}
  QUORATE_CLUSTER__PEERS: {{ join "," $peers | quote }}
