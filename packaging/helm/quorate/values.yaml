# docs/reference/helm.md explains these values. values.schema.json refuses all others.

# The image, with a tag or a digest. A released chart defaults to the image of that release.
# With the chart from the source tree, run `make image` and push the result to your registry.
image: ""
imagePullSecrets: []

# The name of the StatefulSet, its pods, Services and volumes. It can't change after the installation. Default: RELEASE-quorate.
fullnameOverride: ""

# 3 or 5; with shards up to 32. More than 5 need `bootstrap: false`, so install fewer first.
# Before you lower it, run `quorate member remove` for the last pods.
replicas: 3

# RollingUpdate: an upgrade replaces the pods one by one. OnDelete: a pod gets the new values when you delete it.
updateStrategy: RollingUpdate

# Whether the first three pods bootstrap a cluster when all three have empty volumes.
bootstrap: true

# Names of members, by the pod's name. Default: the pod's name. A pod needs another one after `quorate member remove`.
memberNames: {}

# The label of a pod that has its zone, such as topology.kubernetes.io/zone. A pod without that label has no zone.
zoneLabel: ""

# A Secret with the keys `password` and `cluster-secret`. Default: the chart generates one.
existingSecret: ""

tls:
  # A Secret with the keys `tls.crt`, `tls.key` and `ca.crt`. With it, clients must use TLS.
  existingSecret: ""

# Backups on a schedule.
backup:
  # s3://BUCKET/PREFIX. Default: no backups.
  to: ""
  # A Secret whose key `credentials` is a file like ~/.aws/credentials.
  existingSecret: ""
  # The profile in that file. Default: default.
  profile: ""
  # A Secret whose key `key` is a file from `quorate backup keygen`. Default: backups are not encrypted.
  keySecret: ""
  every: 1h
  keep: 24
  # Besides those, one backup for each of so many days and weeks.
  keepDaily: 0
  keepWeekly: 0
  # How long the last backup from before a large loss of keys is kept. Empty means 7d.
  keepBeforeLoss: ""
  maxAge: ""
  # How often the log is copied there, such as 10s, so that any moment can be restored. Default: it is not.
  archiveEvery: ""
  # Default: Amazon's server of the region.
  endpoint: ""
  region: ""
  # path or virtual-host.
  urlStyle: ""
  # Whether that Secret also has the key `ca.crt`, with the CA of the endpoint's certificate.
  privateCa: false
  # AES256, aws:kms or aws:kms:dsse, and the KMS key. Default: as the bucket is set up.
  sse: ""
  sseKmsKeyId: ""

# Flags of `quorate serve`, such as `engine: disk` or `max-memory-policy: allkeys-lru`. `shards` only counts when the cluster is created.
settings: {}

# Kubernetes does not let these change after the installation.
storage:
  size: 8Gi
  # Default: the cluster's default class.
  className: ""

# The data may take three quarters of the memory limit. There is no CPU limit, because a throttled leader misses its heartbeats.
# With shards, the memory limit and the volume are for all those of a pod together, and each can use a core.
resources:
  requests:
    cpu: 250m
    memory: 1Gi
  limits:
    memory: 1Gi

# required: each pod has a machine of its own. preferred: pods may share one, whose loss can then be that of a majority.
antiAffinity: required
priorityClassName: ""
nodeSelector: {}
tolerations: []
podAnnotations: {}

clusterDomain: cluster.local

serviceMonitor:
  enabled: false
  # The labels by which your Prometheus selects its ServiceMonitors.
  labels: {}
