{{- $admin := .Values.admin | default dict }}
{{- if dig "networkPolicy" true $admin }}
{{- $monitoring := dict "namespaceSelector" (dict "matchLabels" (dict "kubernetes.io/metadata.name" "monitoring")) }}
# Closes the admin port to other pods. Probes and `kubectl port-forward` are exempt from network policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "quorate.name" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The chart's ports are listed on their own, because some network plugins ignore ranges.
    - ports:
        - { port: 9000, protocol: TCP }
        - { port: 9002, protocol: TCP }
        - { port: 9002, protocol: UDP }
        - { port: 9004, protocol: TCP }
        - { port: 1, endPort: 8999, protocol: TCP }
        - { port: 9003, endPort: 65535, protocol: TCP }
    - ports:
        - { port: 9001, protocol: TCP }
      from:
        - podSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
        {{- with dig "allowFrom" (list $monitoring) $admin }}{{ toYaml . | nindent 8 }}{{ end }}
{{- end }}
