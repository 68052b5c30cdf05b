image:
  # An image built from deploy/Dockerfile. Both are required, except in a released chart.
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent

replicas: 2

# The text of sendoff.toml. Anyone who can list pods can read it, so keep passwords in `secrets`.
config: ""

# Variables read from existing Secrets, such as `SENDOFF_STORE: { name: shop-database, key: uri }`.
secrets: {}

# Other variables. A value can include one of `secrets` as $(NAME).
env: {}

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

# Sets relay.cancel_after. The termination grace period is 20 seconds longer.
cancelAfterSeconds: 10

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# A PodMonitor and a PrometheusRule with alerts.yaml. They need the Prometheus Operator.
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

# Copied to the pods of both the relays and the job. The service account must already exist.
serviceAccountName: ""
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
