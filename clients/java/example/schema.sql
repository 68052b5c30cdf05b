CREATE TABLE IF NOT EXISTS orders (id bigint PRIMARY KEY, customer text NOT NULL, cents int NOT NULL);

-- These tables have no keys, so a message that was applied twice would show.
CREATE TABLE IF NOT EXISTS invoices (order_id bigint NOT NULL, cents int NOT NULL);
CREATE TABLE IF NOT EXISTS receipts (order_id bigint NOT NULL);
CREATE TABLE IF NOT EXISTS declined (order_id bigint NOT NULL);
CREATE TABLE IF NOT EXISTS reports (since_ms bigint NOT NULL, at_ms bigint NOT NULL, total_cents bigint NOT NULL);

CREATE TABLE IF NOT EXISTS revenue (cents bigint NOT NULL);
INSERT INTO revenue SELECT 0 WHERE NOT EXISTS (SELECT 1 FROM revenue);
