-- A hash of the consumer and key, if later messages of that key wait for this entry.
ALTER TABLE sendoff.inbox_quarantine ADD COLUMN IF NOT EXISTS line bigint;

CREATE INDEX IF NOT EXISTS inbox_quarantine_line ON sendoff.inbox_quarantine (consumer, line, n)
    WHERE line IS NOT NULL;
