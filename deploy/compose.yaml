# Sendoff for local development. The passwords are public, so every port is published on loopback only.
# Put the Linux tarball in dist/ (scripts/package builds it), then: docker compose -f deploy/compose.yaml up --build
name: sendoff

services:
  postgres:
    image: &postgres postgres:17
    environment: { POSTGRES_USER: shop, POSTGRES_PASSWORD: shop, POSTGRES_DB: shop }
    ports: ["127.0.0.1:${POSTGRES_PORT:-5432}:5432"]
    volumes: ["postgres:/var/lib/postgresql/data"]
    healthcheck:
      # Over TCP, because the temporary server that creates the database already answers on the socket.
      test: [CMD, pg_isready, --dbname, "postgres://shop@127.0.0.1:5432/shop"]
      interval: 2s
      start_period: 1m
    restart: unless-stopped

  nats:
    # The default image has no wget.
    image: nats:2.12-alpine
    command: [nats-server, --jetstream, --store_dir, /data, --port, "4222", --http_port, "8222"]
    ports: ["127.0.0.1:${NATS_PORT:-4222}:4222"]
    volumes: ["nats:/data"]
    healthcheck:
      test: [CMD, wget, -q, -O, "-", "http://127.0.0.1:8222/healthz"]
      interval: 2s
      start_period: 1m
    restart: unless-stopped

  migrate:
    build: &sendoff { context: ../dist, dockerfile: ../deploy/Dockerfile }
    command: [migrate]
    environment:
      SENDOFF_STORE: &store postgres://shop:shop@postgres:5432/shop
    depends_on:
      postgres: { condition: service_healthy }

  relay:
    build: *sendoff
    command: [relay]
    environment:
      SENDOFF_STORE: *store
      SENDOFF_TO: nats://nats:4222/ORDERS?create=true
      SENDOFF_RELAY_LISTEN: 0.0.0.0:9464
      SENDOFF_ADMIN_OPERATOR_TOKENS: developer:local-development-only
    ports: ["127.0.0.1:${CONSOLE_PORT:-9464}:9464"]
    depends_on:
      migrate: { condition: service_completed_successfully }
      nats: { condition: service_healthy }
    # Longer than relay.cancel_after, so that the relay can release its leases.
    stop_grace_period: 30s
    restart: unless-stopped

  # Stands in for your application: it commits an order and its message together, once a second.
  sender:
    image: *postgres
    command:
      - sh
      - -c
      - |
        trap 'exit 0' INT TERM # Process 1 ignores signals that have no handler.
        while sleep 1; do
          psql "$$DATABASE_URL" --quiet --no-align --tuples-only --command "
            SET client_min_messages = warning;
            CREATE TABLE IF NOT EXISTS orders (id bigserial PRIMARY KEY, customer text NOT NULL);
            WITH placed AS (INSERT INTO orders (customer) VALUES ('ada') RETURNING *)
            SELECT 'sent ' || sendoff.send_json('orders.placed', key => customer, body => to_jsonb(placed)) FROM placed"
        done
    environment:
      DATABASE_URL: *store
    depends_on:
      migrate: { condition: service_completed_successfully }
    restart: unless-stopped

volumes:
  postgres:
  nats:
