image:
  repository: registry.example.com/sendoff
  tag: "1"
config: |
  to = "nats://nats.messaging:4222/ORDERS"
  log.format = "json"
secrets:
  SENDOFF_STORE: { name: sendoff, key: store }
  SENDOFF_ADMIN_OPERATOR_TOKENS: { name: sendoff, key: operators }
