# The number of pods, from 1 to 440. Changing it restarts no pod, and neither adds nor removes a cluster member:
# - To grow, raise it, and then run `quorate node add` with the names of the new pods.
# - To shrink, FIRST run `quorate node remove --wait` with the names of the last pods, and then lower it.
# docs/guides/kubernetes.md has the commands.
nodes: 3

image:
  # The image repository, for example ghcr.io/OWNER/quorate.
  repository: quorate
  # The image tag. If it is empty, the chart's appVersion is used.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

secrets:
  # The name of an existing Secret with the keys cluster-secret, root-access-key-id and root-secret-access-key.
  # Alternatively, leave it empty and set the three values below, which have no defaults.
  # Generate a secret with: openssl rand -hex 32
  existing: ""
  clusterSecret: ""
  rootAccessKeyId: ""
  rootSecretAccessKey: ""
  # The old cluster secret during a rotation. In an existing Secret, use the key previous-cluster-secret.
  previousClusterSecret: ""

# The volumes of each pod. A volume's size is also its capacity, unless `environment` sets QUORATE_NODE__CAPACITY.
disk:
  # With several volumes, each pod is a server that stores data redundantly across them. Kubernetes does not allow this
  # number to change after the installation.
  count: 1
  size: 100Gi
  storageClass: ""

# The buckets, users, keys and targets that exist when the pods are ready, as YAML or as the text of a setup file
# (docs/guides/setup-file.md). Pass its secrets with extraEnv. Changing it restarts the pods one by one.
# setup:
#   buckets:
#     site: { public: download }
#   users:
#     app: { secret: { env: APP_SECRET }, buckets: { site: readwrite } }

# Environment variables for the nodes, in the form QUORATE_SECTION__KEY. config/quorate.toml documents the keys.
environment: {}

# Additional entries for the container's `env` and `envFrom`, for values that come from a Secret or a ConfigMap.
extraEnv: []
extraEnvFrom: []

# Additional pod volumes and their mounts, for files such as Vault's token, a CA or a TLS certificate.
extraVolumes: []
extraVolumeMounts: []

# Annotations of the pods. Changing them restarts the pods one by one.
podAnnotations: {}

stop:
  # The longest time for which a terminating pod waits for `quorate node ok-to-stop`. 0 disables the check.
  waitSeconds: 1800
  # The time for which the node then continues to serve as an unready node (node.drain_time).
  drainSeconds: 10

admin:
  # The name of a Secret with tls.crt and tls.key. If it is set, the admin port (9001) accepts only HTTPS. The nodes use
  # this certificate for all their HTTPS listeners, and load a renewed one within an hour.
  tlsSecret: ""
  # Whether a NetworkPolicy closes the admin port, which also serves the console and /metrics, to other pods.
  networkPolicy: true
  # The peers of that policy that may still connect, such as Prometheus or an ingress controller.
  allowFrom:
    - namespaceSelector:
        matchLabels: { kubernetes.io/metadata.name: monitoring }

service:
  type: ClusterIP
  annotations: {}

# An Ingress that exposes the S3 API outside the Kubernetes cluster.
ingress:
  enabled: false
  className: ""
  annotations: {}
  host: ""
  # The name of the Secret that holds the TLS certificate.
  tlsSecret: ""

# Pod anti-affinity. `soft` lets two pods share a machine if there are too few machines, and `hard` never does.
antiAffinity: soft

zones:
  # Whether the pods are spread evenly over the values of the machines' label topology.kubernetes.io/zone.
  enabled: false
  # Whether a node then joins with the zone of its pod (node.zone), which needs Kubernetes 1.35.
  fromPodLabel: true

# The service account of the pods, for example for Vault's Kubernetes login. The nodes need no Kubernetes permissions.
serviceAccount:
  create: false
  # If the name is empty, a created account is named like the StatefulSet, and otherwise the pods use `default`.
  name: ""
  annotations: {}
  automountToken: false

# The memory budget follows the memory limit. Without a limit, it is the request, unless image.tag or extraEnvFrom is set.
resources:
  requests:
    cpu: 250m
    memory: 1Gi

nodeSelector: {}
tolerations: []

# The security context of the pods. Your fields are merged with these defaults, and null removes a field.
# On OpenShift, set `podSecurityContext: {}`, which removes all of them, because OpenShift assigns the IDs per project.
# podSecurityContext:
#   runAsUser: 10001
#   runAsGroup: 0
#   fsGroup: 10001
#   fsGroupChangePolicy: OnRootMismatch
