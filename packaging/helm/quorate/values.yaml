# docs/operate/kubernetes.md explains how to operate the chart. values.schema.json rejects unknown values, and lists the flags that `settings` accepts.

# Only for a parent chart that lists this chart with `condition: quorate.enabled`. This chart ignores the value.
# enabled: true

# The image, with a tag or a digest. A released chart defaults to the image of that release.
# With the chart from the source tree, run `make image` and push the result to your registry.
image: ""
imagePullSecrets: []

# The name of the StatefulSet, its pods, Services and volumes. It cannot be changed after installation. Default: RELEASE-quorate.
fullnameOverride: ""

# The number of pods: 3 or 5, or up to 32 in a sharded cluster.
# Before you scale down, run `quorate member remove` for each pod that will be deleted (the highest-numbered pods).
replicas: 3

# RollingUpdate: an upgrade replaces the pods one by one. OnDelete: a pod gets the new values when you delete it.
updateStrategy: RollingUpdate

# Whether the first installation creates a cluster. Afterwards, pods with empty volumes only join that cluster.
bootstrap: true
# Only for `helm template`, Argo CD, or a subchart that `helm upgrade` adds: set this to create a cluster, and remove it once the pods are ready.
newCluster: false

# Maps pod names to member names. By default, a member is named after its pod.
# Member names cannot be reused, so a pod needs a new member name to rejoin after `quorate member remove`.
memberNames: {}

# The pod label that contains the pod's zone, such as topology.kubernetes.io/zone. A pod without that label has no zone.
# The chart does not copy the label from the Kubernetes node to the pod. `settings.zone` overrides the label.
zoneLabel: ""

# A Secret with the keys `password` and `cluster-secret`. Use a separate Secret for each release. Default: the chart generates one.
# Required with `helm template` or Argo CD, which cannot see the Secret of an earlier run.
existingSecret: ""

# An existing service account for the pods, such as one with an IAM role for backups. Default: the namespace's default account.
serviceAccountName: ""

tls:
  # A Secret with the keys `tls.crt`, `tls.key` and `ca.crt`. If set, clients must use TLS.
  existingSecret: ""

# Scheduled backups.
backup:
  # The backup location, as s3://BUCKET/PREFIX. Default: scheduled backups are disabled.
  to: ""
  # A Secret whose key `credentials` contains S3 credentials in the format of ~/.aws/credentials.
  existingSecret: ""
  # Use an IAM role instead of those credentials: container (EKS Pod Identity), web-identity (IRSA), instance (EC2) or auto.
  roleSource: ""
  # The profile to use from the credentials file. Default: the profile named `default`.
  profile: ""
  # A Secret whose key `key` contains an encryption key from `quorate backup keygen`. Default: backups are not encrypted.
  keySecret: ""
  # The interval between backups.
  every: 1h
  # The number of recent backups to retain.
  keep: 24
  # In addition to the recent backups, retain one backup per day for `keepDaily` days, and one per week for `keepWeekly` weeks.
  keepDaily: 0
  keepWeekly: 0
  # If the cluster loses more than half of its keys, retain the last backup from before the loss for this long. Default: 7d.
  keepBeforeLoss: ""
  # Delete backups older than this, except the newest backup and those that the three values above retain. Default: no age limit.
  maxAge: ""
  # How often to archive the Raft log to the backup location for point-in-time recovery, such as 10s. Default: archiving is disabled.
  archiveEvery: ""
  # The URL of the S3 server. Default: the Amazon S3 endpoint for `region`.
  endpoint: ""
  region: ""
  # The S3 addressing style: path or virtual-host.
  urlStyle: ""
  # If true, verify the endpoint's certificate with the CA in the key `ca.crt` of `backup.existingSecret`.
  privateCa: false
  # The server-side encryption algorithm (AES256, aws:kms or aws:kms:dsse) and the KMS key. Default: the bucket's configuration.
  sse: ""
  sseKmsKeyId: ""

# Flags of `quorate serve`, such as `engine: disk` or `max-memory-policy: allkeys-lru`. `shards` takes effect only when the cluster is created.
# The chart enables `always-primary` for a new cluster, unless you set it to false here.
settings: {}

# Each pod's persistent volume. Kubernetes does not allow changing these values after installation.
storage:
  size: 8Gi
  # Default: the default StorageClass of the Kubernetes cluster.
  className: ""

# By default, data can use up to three quarters of the memory limit. There is no CPU limit, because a throttled leader misses its heartbeats.
# All shards on a pod share the pod's memory limit and volume. Each shard can use one CPU core.
resources:
  requests:
    cpu: 250m
    memory: 1Gi
  limits:
    memory: 1Gi

# required: each pod must run on a different Kubernetes node.
# preferred: pods may share a Kubernetes node, so a single host failure can cause a loss of quorum.
antiAffinity: required
priorityClassName: ""
nodeSelector: {}
tolerations: []
podAnnotations: {}
# Additional labels for the pods, such as those that a NetworkPolicy selects.
podLabels: {}

# Additional environment variables, in the format of a container's `env`, such as `{ name: AWS_ENDPOINT_URL_STS, value: "https://sts.example" }`.
# POD_NAME and names that start with QUORATE_ are rejected. Use `settings` and `backup` instead.
extraEnv: []

clusterDomain: cluster.local

# A ServiceMonitor for the Prometheus Operator, which logs in with the client password.
serviceMonitor:
  enabled: false
  # The labels by which your Prometheus selects its ServiceMonitors.
  labels: {}
