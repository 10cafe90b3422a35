# The default values of the chart of release 0.2.2.
nodes: 3
image:
  repository: quorate
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
secrets:
  existing: ""
  clusterSecret: ""
  rootAccessKeyId: ""
  rootSecretAccessKey: ""
  previousClusterSecret: ""
disk:
  size: 100Gi
  storageClass: ""
environment: {}
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []
podAnnotations: {}
service:
  type: ClusterIP
  annotations: {}
ingress:
  enabled: false
  className: ""
  annotations: {}
  host: ""
  tlsSecret: ""
antiAffinity: soft
resources:
  requests:
    cpu: 250m
    memory: 1Gi
nodeSelector: {}
tolerations: []
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 0
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
