CREATE TABLE orders (id text PRIMARY KEY, cents integer NOT NULL);
-- These have no keys, so that a write applied twice would show.
CREATE TABLE invoices (order_id text NOT NULL, cents integer NOT NULL);
CREATE TABLE receipts (order_id text NOT NULL);
