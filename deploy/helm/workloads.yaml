consumers:
  billing:
    env:
      SENDOFF_CONSUME_FROM: nats://nats.messaging:4222/ORDERS
      SENDOFF_CONSUME_TO: http://billing/hook
serve:
  enabled: true
  secrets:
    SENDOFF_SERVE_TOKENS: { name: sendoff, key: clients }
host:
  enabled: true
  config: |
    db.url = "postgres://scripts@db/scripts"
    tenant.acme.scripts = "/scripts/acme"
  secrets:
    PGPASSWORD: { name: scripts, key: password }
    SENDOFF_HOST_TOKENS: { name: scripts, key: clients }
  volumes: [{ name: acme, configMap: { name: acme-scripts } }]
  volumeMounts: [{ name: acme, mountPath: /scripts/acme }]
