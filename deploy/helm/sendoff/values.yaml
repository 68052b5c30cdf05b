image:
  # An image built from deploy/Dockerfile. Both are required, except in a released chart.
  repository: ""
  tag: ""
  # Replaces the tag: sha256:...
  digest: ""
  # Goes before the repository. If it is set, global.imageRegistry replaces it.
  registry: ""
  pullPolicy: IfNotPresent

# Choose these before the first install: they change names, and nameOverride also changes selectors.
nameOverride: ""
fullnameOverride: ""
# For every object. Pods get the labels too.
commonLabels: {}
commonAnnotations: {}

# Also accepted as replicaCount.
replicas: 2

# Replaces `replicas`. Takes maxReplicas, and optionally minReplicas, targetCPUUtilizationPercentage and
# targetMemoryUtilizationPercentage.
autoscaling:
  enabled: false

# The text of sendoff.toml. Anyone who can list pods can read it, so keep passwords in `secrets`.
config: ""

# Variables read from existing Secrets, such as `SENDOFF_STORE: { name: shop-database, key: uri }`.
secrets: {}

# Other variables. A value can include one of `secrets` as $(NAME).
env: {}

# Whole Secrets or ConfigMaps as variables, such as `- secretRef: { name: sendoff }`. `secrets` and `env` win.
envFrom: []

relay:
  enabled: true

# The other workloads inherit the top-level values and can override them: maps are merged, and the rest is replaced.
# They do not inherit service, ingress, httpRoute, autoscaling or topologySpreadConstraints.
# `sendoff consume`, by consumer name. Each needs SENDOFF_CONSUME_FROM and SENDOFF_CONSUME_TO.
consumers: {}
# `sendoff serve`. The barrier API needs SENDOFF_SERVE_TOKENS.
serve:
  enabled: false
# `sendoff host`. It needs a token, such as SENDOFF_HOST_TOKENS, and an outbox that no relay reads.
host:
  enabled: false
  # The text of host.toml, without [http].
  config: ""

migration:
  # Turn this off if your application's migrations create Sendoff's tables.
  enabled: true
  # In WAL mode, use [wal, init].
  args: [migrate]
  # Whether the job runs as a Helm hook, before everything else. Unset, it does unless this is a subchart,
  # whose parent may still have to create the database and its Secret.
  hook: null
  # Replaces or adds variables for the job, such as the schema owner's SENDOFF_STORE.
  secrets: {}
  # PostgreSQL roles to grant after migrating, as flags of `sendoff roles`, such as `relay: shop_relay`.
  roles: {}
  podAnnotations: {}
  podLabels: {}

# Health checks, metrics and the console. In an IPv6 cluster, use the address "[::]".
listen:
  address: 0.0.0.0
  port: 9464

service:
  type: ClusterIP
  # Also: port (listen.port by default), nodePort and sessionAffinity.
  annotations: {}
  labels: {}

ingress:
  enabled: false
  className: ""
  annotations: {}
  # Such as `- { host: ops.example.com, paths: [{ path: /console }] }`. The path / would expose /metrics.
  hosts: []
  tls: []

# The Gateway API's alternative to an ingress.
httpRoute:
  enabled: false
  annotations: {}
  parentRefs: []
  hostnames: []
  # Such as `- matches: [{ path: { value: /console } }]`. The chart adds backendRefs.
  rules: []

# Timings, thresholds and httpGet, such as `periodSeconds: 30`. The path / stands for Sendoff's own health check.
livenessProbe: {}
readinessProbe: {}

# Sets cancel_after of relays and consumers. The termination grace period is 20 seconds longer.
cancelAfterSeconds: 10

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# PodMonitors for relays and consumers, and a PrometheusRule with alerts.yaml. They need the Prometheus Operator.
monitoring:
  enabled: false
  # The labels that your Prometheus selects them by, such as `release: kube-prometheus-stack`.
  labels: {}
  # Names of alerts to leave out.
  disabledAlerts: []

resources:
  requests:
    cpu: 100m
    memory: 128Mi

# The user comes from the image, so that OpenShift can assign another.
podSecurityContext:
  runAsNonRoot: true
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

serviceAccount:
  # The migration hook then gets a temporary account, named like its job, with the same annotations.
  create: false
  name: ""
  annotations: {}
  automount: false
# Replaces serviceAccount.name. In a workload, it names an existing account for that workload alone.
serviceAccountName: ""

# Copied to every pod, including the job's. imagePullSecrets defaults to global.imagePullSecrets.
imagePullSecrets: []
podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
# For a database proxy, add a container with `restartPolicy: Always`, which lets the job finish.
initContainers: []
volumes: []
volumeMounts: []

# For the relays only. By default they prefer different nodes.
topologySpreadConstraints: []
