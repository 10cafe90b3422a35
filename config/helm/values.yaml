# The number of pods, from 1 to 440. Changing it restarts no pod, and neither adds nor removes a cluster member:
# - To grow, raise it, and then run `quorate node add` with the names of the new pods.
# - To shrink, FIRST run `quorate node remove --wait` with the names of the last pods, and then lower it.
# docs/kubernetes.md has the commands.
nodes: 3

image:
  # The registry's name of the image, for instance ghcr.io/OWNER/quorate.
  repository: quorate
  # The chart's own release, if it is empty.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

secrets:
  # A secret that you made, with the keys cluster-secret, root-access-key-id and root-secret-access-key. Or leave it
  # empty, and give all three here; none has a default. Make one with: openssl rand -hex 32
  existing: ""
  clusterSecret: ""
  rootAccessKeyId: ""
  rootSecretAccessKey: ""
  # The old cluster secret, only during a rotation. In your own secret, its key is previous-cluster-secret.
  previousClusterSecret: ""

# Each node's disk. Its size is also the node's capacity, unless `environment` says another.
disk:
  size: 100Gi
  storageClass: ""

# Variables of the nodes, QUORATE_SECTION__KEY: see config/quorate.toml.
environment: {}

# Further entries for the container's `env` and `envFrom`, for values that come from a Secret or a ConfigMap.
extraEnv: []
extraEnvFrom: []

# Further volumes of the pod and their mounts, for files such as Vault's token, a CA or a TLS certificate.
extraVolumes: []
extraVolumeMounts: []

# Annotations of the pods. Changing them restarts the pods one by one.
podAnnotations: {}

service:
  type: ClusterIP
  annotations: {}

# S3 for clients outside.
ingress:
  enabled: false
  className: ""
  annotations: {}
  host: ""
  # A secret with a certificate.
  tlsSecret: ""

# Whether two nodes may run on one machine if there are too few: `soft` or `hard`.
antiAffinity: soft

resources:
  requests:
    cpu: 250m
    memory: 1Gi

nodeSelector: {}
tolerations: []

# OpenShift gives each project users of its own: set this to {} there.
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 0
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
