-- Keeps the inbox bounded where no relay or consumer sweeps it, and leaves them up to a day to do so.
-- It spares the rows of deliveries that still wait, which would otherwise be applied again.
DROP TRIGGER IF EXISTS sendoff_inbox_prune;
CREATE TRIGGER IF NOT EXISTS sendoff_inbox_prune AFTER INSERT ON sendoff_inbox
BEGIN
    DELETE FROM sendoff_inbox WHERE (consumer, source, id) IN (
        SELECT consumer, source, id FROM sendoff_inbox i
         WHERE handled_at < min(new.handled_at, CAST((julianday('now') - 2440587.5) * 86400000000.0 AS INTEGER))
                   - (SELECT keep_for + min(keep_for, 86400000000) FROM sendoff_inbox_retention)
           AND NOT EXISTS (SELECT 1 FROM sendoff_outbox_delivery d WHERE d.id = i.id AND d.source = i.source
                              AND (d.subscriber = i.consumer OR d.give_up IS NOT NULL OR substr(i.consumer, 1, 9) = '_running.'))
         ORDER BY handled_at LIMIT 10);
END;
