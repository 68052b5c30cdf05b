//! Statements that sweep expired message keys.

use crate::key_expiry::generated_id;

/// In microseconds.
pub(in crate::sqlite) const INBOX_KEEP_FOR: &str =
    "SELECT coalesce((SELECT keep_for FROM sendoff_inbox_retention), 0)";

/// A window of message keys in seq order: whether each was sent before ?3, and whether it may go.
/// A key from ?4 on stays if an inbox is likely to have its id.
pub(in crate::sqlite) const SWEEP_WINDOW: &str = concat!(
    "SELECT seq, sent_at < ?3, CASE
        WHEN sent_at >= ?3 THEN 0
        WHEN sent_at >= ?4 AND (id NOT LIKE ",
    generated_id!(),
    " OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber)) THEN 0
        WHEN EXISTS (SELECT 1 FROM sendoff_outbox o WHERE o.seq = k.seq) THEN 0
        WHEN EXISTS (SELECT 1 FROM sendoff_outbox_delivery d INDEXED BY sendoff_outbox_delivery_id
                      WHERE d.id = k.id AND d.source = k.source) THEN 0
        ELSE NOT EXISTS (SELECT 1 FROM sendoff_inbox i
                          WHERE i.consumer IN (SELECT name FROM sendoff_outbox_subscriber)
                            AND i.source = k.source AND i.id = k.id)
    END FROM sendoff_message_key k WHERE seq > ?1 ORDER BY seq LIMIT ?2"
);

pub(in crate::sqlite) const SWEEP_DELETE: &str = "DELETE FROM sendoff_message_key WHERE seq = ?1";
