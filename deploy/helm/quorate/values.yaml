# Default values for the Quorate chart. See docs/operations/kubernetes.md in the Quorate repository.

image:
  # The image that the repository's Dockerfile builds, in a registry that your cluster can pull from.
  repository: quorate
  # The default is the chart's appVersion.
  tag: ''
  pullPolicy: IfNotPresent
  # Names of Secrets with registry credentials.
  pullSecrets: []

# The number of pods, each of which runs one node. Change it only with `helm upgrade`, which drains surplus nodes first.
nodes: 3

# These apply only when the cluster is created.
bootstrap:
  # Replicas per shard. To change this later, run `quorate config set replicas N`.
  replicas: 3
  # Shards to start with. They split automatically as they grow.
  shards: 1
  # Prefix rules. For a cache, name the prefixes to evict when memory is full. All other keys stay, such as locks and jobs.
  # Without eviction, a full cluster rejects writes. To change this later, run `quorate rules set`.
  rules: []
  #  - rows:*,evict=lfu
  # A policy such as lfu evicts keys of any prefix, including Redis clients' locks and jobs. Empty means none.
  # To change this later, run `quorate config set eviction.policy POLICY`.
  evictionPolicy: ''
  # How linearizable reads are confirmed: quorum, or lease, which relies on bounded clock drift. Empty means quorum.
  # To change this later, run `quorate config set reads MODE`.
  reads: ''
  # The zones in which leaders run, such as ['k8s:eu-west-1a']. The chart puts `k8s:` before each pod's zone. Empty means all.
  # To change this later, run `quorate config set leader.zones ZONES`.
  leaderZones: []

# For evaluation only: clients need no password and no TLS. Nodes still authenticate each other with certificates.
insecure: false

# Without an existing Secret or cert-manager, the chart generates a CA and a certificate that are valid for ten years.
tls:
  # A Secret with tls.crt, tls.key and ca.crt.
  existingSecret: ''
  certManager:
    enabled: false
    # An issuer that only this cluster uses, such as { name: quorate, kind: Issuer }. By default, the chart creates one.
    issuerRef: {}
  # More DNS names or IP addresses for the certificate, such as a load balancer's.
  extraDnsNames: []

auth:
  # A Secret with admin-password, plus metrics-password for the ServiceMonitor and backup-password for backups.
  # By default, the chart generates one.
  existingSecret: ''
  # Users to create or update on every install and upgrade. For example:
  #   - name: shop
  #     passwordSecret: { name: shop-quorate, key: password }
  #     roles: []
  #     rules: '~cart:* +@read +@write +@connection'
  users: []
  # Lets Sentinel clients ask for the nodes' addresses without logging in. Access to data still needs a login.
  openSentinel: false

# Node settings by name, such as { logLevel: debug, memory.max: 1gb }. See docs/reference/settings.md.
# Kubernetes replaces $(POD_NAME), $(HOST_NAME) and $(ZONE) in their values, and $$ with $.
settings: {}

# A node uses about one core, and by default uses up to two thirds of its memory limit for data.
resources:
  requests: { cpu: '1', memory: 2Gi }
  limits: { memory: 2Gi }

persistence:
  # Kubernetes doesn't allow changes to the size or the class after the installation.
  size: 10Gi
  # The size of one more volume, on which the init Job records that the cluster exists. It needs only a few bytes.
  recordSize: 1Gi
  # Empty means the default storage class.
  storageClass: ''
  # Retain or Delete the volumes of scaled-down pods. With Delete, `kubectl scale --replicas 0` deletes all data.
  whenScaled: Retain

encryption:
  # Turns on encryption at rest. The Secret's key `keys` has one master key per line, and the first is the current one.
  # The chart never generates it, because the volumes are unreadable without it.
  existingSecret: ''

# With `required`, a pod stays pending rather than share a host or unbalance the zones. `preferred` is best effort.
spread:
  hosts: required
  zones: preferred

# If stopping a pod would leave a shard without a quorum, the pod keeps serving for up to this long.
# A pod that no quorum depends on exits within seconds.
shutdownTimeoutSeconds: 3600
# How long a node can take to load its data before Kubernetes restarts it.
startupTimeoutSeconds: 900

# The hooks that drain and remove surplus nodes. Without them, lowering `nodes` can lose data.
scaleDownHooks: true

service:
  type: ClusterIP
  annotations: {}

clusterDomain: cluster.local
# IPv4 or IPv6. In a dual-stack cluster, use the family of the pods' first address, to which Kubernetes sends its probes.
ipFamily: IPv4

# These need the Prometheus operator. Use the labels that your Prometheus selects.
monitoring:
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}

backup:
  enabled: false
  # In the time zone of Kubernetes' control plane.
  schedule: '0 3 * * *'
  # The number of backups to keep.
  keep: 14
  # A backup that takes longer is stopped, so that it can't block later ones.
  timeoutSeconds: 21600
  # A Secret with an encryption key in backup.key. Without it, backups aren't encrypted.
  keySecret: ''
  # Set either existingClaim, the name of a PersistentVolumeClaim, or s3.url.
  existingClaim: ''
  s3:
    # s3://BUCKET/PATH
    url: ''
    region: ''
    # Only for S3-compatible storage outside AWS.
    endpoint: ''
    # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    credentialsSecret: ''
  # An existing service account, for credentials from a workload identity.
  serviceAccountName: ''
  resources:
    requests: { cpu: 250m, memory: 512Mi }
    limits: { memory: 1Gi }

# Resources of the Jobs that create the cluster and drain nodes.
jobResources:
  requests: { cpu: 100m, memory: 128Mi }
  limits: { memory: 256Mi }

# These apply to all pods, including those of Jobs. If your platform assigns user IDs, set the three IDs to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  # Without this, Kubernetes would make all files group-readable at every start, including the cluster secret.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
nodeSelector: {}
tolerations: []
priorityClassName: ''
podLabels: {}
podAnnotations: {}
