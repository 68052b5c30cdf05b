//! The inbox statements that are specific to SQLite.

use crate::sql::inbox::InboxSql;

/// Admits id ?3 of source ?2 for consumer ?1. Inserts a row only the first time.
pub(in crate::sqlite) const ADMIT: &str = "INSERT INTO sendoff_inbox (consumer, source, id)
    VALUES (?1, ?2, ?3) ON CONFLICT (consumer, source, id) DO NOTHING";

pub(in crate::sqlite) const INBOX_SQL: InboxSql = InboxSql {
    now: now!(),
    insert_ignore: "INSERT OR IGNORE",
    requarantine: "ON CONFLICT (consumer, source, id) DO UPDATE
       SET topic = excluded.topic, key = excluded.key, headers = excluded.headers,
           body = excluded.body, reason = excluded.reason, error = excluded.error,
           attempts = excluded.attempts, quarantined_at = excluded.quarantined_at, requeued_at = NULL",
    sweep_records: "DELETE FROM sendoff_inbox
        WHERE (consumer, source, id) IN (
            SELECT consumer, source, id FROM sendoff_inbox i INDEXED BY sendoff_inbox_handled
             WHERE handled_at < ? AND NOT EXISTS (
                   SELECT 1 FROM sendoff_outbox_delivery d INDEXED BY sendoff_outbox_delivery_id
                    WHERE d.id = i.id AND d.source = i.source
                      AND (d.subscriber = i.consumer OR d.give_up IS NOT NULL OR substr(i.consumer, 1, 9) = '_running.'))
             ORDER BY handled_at LIMIT ?)",
    sweep_claims: "DELETE FROM sendoff_inbox_claim
        WHERE (consumer, id) IN (
            SELECT consumer, id FROM sendoff_inbox_claim INDEXED BY sendoff_inbox_claim_at
             WHERE at < ? AND (expires_at IS NULL OR expires_at <= ?) ORDER BY at LIMIT ?)",
};
