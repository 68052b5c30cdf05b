//! The inbox statements that are specific to MySQL.

use crate::sql::inbox::InboxSql;

/// `IGNORE` would also truncate a long value, so the caller checks lengths first. An upsert cannot
/// be used: with `CLIENT_FOUND_ROWS`, it reports one row for both a new and a duplicate key.
pub(in crate::mysql) const ADMIT: &str =
    "INSERT IGNORE INTO sendoff_inbox (consumer, source, id) VALUES (?, ?, ?)";

pub(in crate::mysql) const INBOX_SQL: InboxSql = InboxSql {
    now: super::NOW,
    insert_ignore: "INSERT IGNORE",
    requarantine: "ON DUPLICATE KEY UPDATE
        topic = VALUES(topic), `key` = VALUES(`key`), headers = VALUES(headers),
        body = VALUES(body), reason = VALUES(reason), error = VALUES(error),
        attempts = VALUES(attempts), quarantined_at = VALUES(quarantined_at), requeued_at = NULL",
    // A plain DELETE would wait for a consumer's open transaction that has the next row.
    sweep_records: "DELETE record
        FROM (SELECT consumer, source, id FROM sendoff_inbox i FORCE INDEX (sweep)
               WHERE handled_at < ? AND (
                     SELECT 1 FROM sendoff_outbox_delivery d FORCE INDEX (by_id)
                      WHERE d.id = i.id AND d.source = i.source
                        AND (d.subscriber = i.consumer OR d.give_up IS NOT NULL OR substr(i.consumer, 1, 9) = '_running.')
                      LIMIT 1) IS NULL
               ORDER BY handled_at LIMIT ? FOR UPDATE SKIP LOCKED) AS expired
        STRAIGHT_JOIN sendoff_inbox AS record FORCE INDEX (PRIMARY) USING (consumer, source, id)",
    sweep_claims: "DELETE FROM sendoff_inbox_claim
        WHERE at < ? AND (expires_at IS NULL OR expires_at <= ?) ORDER BY at LIMIT ?",
};
