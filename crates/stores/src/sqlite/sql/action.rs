//! Statements for actions on unpublished messages, and for the history of failed attempts.

/// Deletes message `?1` of source `?2` if it is delayed and not yet due.
pub(in crate::sqlite) const CANCEL: &str = concat!(
    "DELETE FROM sendoff_outbox
      WHERE seq = (SELECT seq FROM sendoff_message_key WHERE id = ?1 AND source = ?2)
        AND id = ?1 AND source = ?2 AND substr(topic, 1, 9) <> '$sendoff.' AND due_at > ",
    now!(),
    " RETURNING CAST(headers AS BLOB)"
);

pub(in crate::sqlite) const EXISTS: &str = "SELECT 1 FROM sendoff_outbox WHERE seq = ?1";

pub(in crate::sqlite) const REVOKE_EXPIRED: &str = concat!(
    "UPDATE sendoff_lane SET owner = NULL, epoch = epoch + 1 WHERE owner IS NOT NULL AND ",
    lease_end!(),
    " <= ?1"
);

/// Whether row `$o` is parked for request `r`. Claims take rows that are parked for anything else,
/// and no row lock shows it.
macro_rules! is_handed_over {
    ($o:literal) => {
        concat!(
            $o,
            ".retry_at IS 9223372036854775807
             AND EXISTS (SELECT 1 FROM sendoff_parked p WHERE p.seq = r.seq AND p.mark = r.mark)"
        )
    };
}

/// What an action needs to know about row `?1` at time `?2`. Delete expired requests first.
pub(in crate::sqlite) const ROW: &str = concat!(
    "SELECT seq, source, id,
        CASE WHEN quarantined_at IS NOT NULL THEN 'quarantined' WHEN held THEN 'held'
             WHEN ",
    is_paused!(),
    " THEN 'paused'
             WHEN retry_at = 9223372036854775807 THEN 'postponed'
             WHEN retry_at > ?2 THEN 'retrying'
             WHEN retry_at IS NULL AND due_at > ?2 THEN 'due_later' ELSE 'ready' END,
        substr(topic, 1, 9) = '$sendoff.',
        EXISTS (SELECT 1 FROM sendoff_lane WHERE owner IS NOT NULL) AND NOT EXISTS (
            SELECT 1 FROM sendoff_action_request r WHERE r.seq = ?1 AND ",
    is_handed_over!("sendoff_outbox"),
    ") FROM sendoff_outbox WHERE seq = ?1"
);

pub(in crate::sqlite) const KEY: &str =
    "SELECT CAST(key AS BLOB) FROM sendoff_outbox WHERE seq = ?1";

pub(in crate::sqlite) const HASTEN: &str = "UPDATE sendoff_outbox
    SET retry_at = CASE WHEN retry_at IS NOT NULL THEN ?2 END, due_at = min(due_at, ?2)
    WHERE seq = ?1";

pub(in crate::sqlite) const QUARANTINE: &str = "UPDATE sendoff_outbox
    SET quarantined_at = ?2, quarantine_reason = 'operator', retry_at = NULL, held = 0, holds = 0
    WHERE seq = ?1";

pub(in crate::sqlite) const DELETE_EXPIRED: &str =
    "DELETE FROM sendoff_action_request WHERE expires_at <= ?1";

/// Writes a request for row `?1` that lasts until `?2`, with mark `?3` unless it has one already.
pub(in crate::sqlite) const REQUEST: &str = "INSERT INTO sendoff_action_request
    (seq, expires_at, key, mark) SELECT seq, ?2, key, ?3 FROM sendoff_outbox WHERE seq = ?1
    ON CONFLICT (seq) DO UPDATE SET expires_at = ?2,
        mark = CASE WHEN ?3 IS NOT NULL THEN coalesce(mark, ?3) END";

/// Up to `?1` unexpired requests.
pub(in crate::sqlite) const REQUESTS: &str = concat!(
    "SELECT r.seq, 0, r.key, r.expires_at, r.mark, r.mark IS NOT NULL AND NOT (",
    is_handed_over!("o"),
    ") FROM sendoff_action_request r
       LEFT JOIN sendoff_outbox o ON o.seq = r.seq AND o.quarantined_at IS NULL
      WHERE (r.mark IS NULL OR o.seq IS NOT NULL) AND r.expires_at > ",
    now!(),
    " ORDER BY r.expires_at DESC LIMIT ?1"
);

pub(in crate::sqlite) const FAILURES: &str = "SELECT failures FROM sendoff_outbox WHERE seq = ?1";

pub(in crate::sqlite) const RECORD_FAILURE: &str = "UPDATE sendoff_outbox
    SET attempts = max(attempts, ?2), failures = ?3, last_response = ?4 WHERE seq = ?1";

/// A transaction that has read cannot wait for the write lock, so an abort takes that lock first.
pub(in crate::sqlite) const LOCK_FOR_WRITING: &str = "DELETE FROM sendoff_outbox_abort WHERE false";
