-- When a message was last published, so that a single check can tell slow delivery from a stall.
-- Senders use neither table. A volatile default in ADD COLUMN would rewrite the table.
ALTER TABLE sendoff.tally ADD COLUMN IF NOT EXISTS published_at timestamptz;
ALTER TABLE sendoff.tally ALTER COLUMN published_at SET DEFAULT clock_timestamp();
ALTER TABLE sendoff.total ADD COLUMN IF NOT EXISTS published_at timestamptz;
