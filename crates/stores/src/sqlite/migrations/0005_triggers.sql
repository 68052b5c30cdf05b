-- Triggers for senders and consumers in any language, version 5.

-- Refuses what a year, a date, seconds or milliseconds would become: such a message would be published
-- at once. Adding a CHECK would rewrite the table. The error must not contain "sendoff:", which programs
-- take for a duplicate.
CREATE TRIGGER IF NOT EXISTS sendoff_outbox_due_at BEFORE INSERT ON sendoff_outbox
WHEN new.due_at BETWEEN 1900 AND 9999
  OR new.due_at BETWEEN 20000101 AND 21991231
  OR new.due_at BETWEEN 1000000000 AND 99999999999999
BEGIN
    SELECT RAISE(ABORT, 'sendoff_outbox.due_at must be in microseconds since 1970, not seconds or milliseconds');
END;

-- Keeps the inbox bounded where no relay or consumer sweeps it. It leaves them a day, or the retention
-- if that is shorter, so that it costs the handler's transaction only a lookup where they do.
CREATE TRIGGER IF NOT EXISTS sendoff_inbox_prune AFTER INSERT ON sendoff_inbox
BEGIN
    DELETE FROM sendoff_inbox WHERE (consumer, source, id) IN (
        SELECT consumer, source, id FROM sendoff_inbox
         WHERE handled_at < min(new.handled_at, CAST((julianday('now') - 2440587.5) * 86400000000.0 AS INTEGER))
                   - (SELECT keep_for + min(keep_for, 86400000000) FROM sendoff_inbox_retention)
         ORDER BY handled_at LIMIT 10);
END;
