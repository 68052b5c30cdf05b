CREATE TABLE orders (id text PRIMARY KEY, cents integer NOT NULL, placed_at timestamptz NOT NULL DEFAULT now());
-- These have no keys, so that a write applied twice would show.
CREATE TABLE invoices (order_id text NOT NULL, cents integer NOT NULL);
CREATE TABLE receipts (order_id text NOT NULL);
CREATE TABLE reports (since timestamptz NOT NULL, until timestamptz NOT NULL, orders integer NOT NULL);
