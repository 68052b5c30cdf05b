-- A line is a hash of the consumer and key. It is set if later messages of that key wait for the entry.
CREATE INDEX IF NOT EXISTS sendoff_inbox_quarantine_line ON sendoff_inbox_quarantine (consumer, line, n)
    WHERE line IS NOT NULL;
