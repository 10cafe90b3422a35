# The default values of the chart of release 0.2.3.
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
stop:
  waitSeconds: 1800
  drainSeconds: 10
admin:
  tlsSecret: ""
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
