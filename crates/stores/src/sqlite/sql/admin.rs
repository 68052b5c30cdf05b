//! Statements that count, find, requeue and discard messages.

pub(in crate::sqlite) const NO_LIMIT: i64 = -1;

/// This count and the following ones stop at `?1` rows.
pub(in crate::sqlite) const STATS_READY: &str = concat!(
    "SELECT count(*) FROM (SELECT 1 FROM sendoff_outbox INDEXED BY sendoff_outbox_ready WHERE ",
    is_ready!(),
    " LIMIT ?1)"
);

pub(in crate::sqlite) const STATS_OLDEST_READY: &str = concat!(
    "SELECT created_at FROM sendoff_outbox INDEXED BY sendoff_outbox_ready WHERE ",
    is_ready!(),
    " ORDER BY seq LIMIT 1"
);

/// Up to `?1` delayed or retrying rows whose time meets `$when`.
macro_rules! timed {
    ($when:literal) => {
        concat!(
            "SELECT * FROM (SELECT due_at, created_at, retry_at, attempts, last_error
               FROM sendoff_outbox INDEXED BY sendoff_outbox_waiting WHERE ",
            is_waiting!(),
            " AND coalesce(retry_at, due_at) ",
            $when,
            " LIMIT ?1)"
        )
    };
}

/// For waiting rows that are not parked: their count, how many are due at `?2` (including retries),
/// how many are retrying, and when the oldest due one became due.
pub(in crate::sqlite) const STATS_WAITING: &str = concat!(
    "SELECT count(*),
            coalesce(sum(coalesce(due_at, created_at) <= ?2), 0),
            coalesce(sum(retry_at IS NOT NULL AND (attempts > 0 OR last_error IS NOT NULL)), 0),
            min(CASE WHEN coalesce(due_at, created_at) <= ?2
                     THEN max(coalesce(due_at, created_at), created_at) END)
       FROM (",
    timed!("<= ?2"),
    " UNION ALL ",
    timed!("BETWEEN ?2 + 1 AND 9223372036854775806"),
    ")"
);

pub(in crate::sqlite) const STATS_HELD: &str = "SELECT count(*) FROM (SELECT 1
    FROM sendoff_outbox INDEXED BY sendoff_outbox_held WHERE held AND quarantined_at IS NULL LIMIT ?1)";

pub(in crate::sqlite) const STATS_PUBLISHED: &str =
    "SELECT published FROM sendoff_total WHERE one = 1";

pub(in crate::sqlite) const STATS_LEASED: &str = concat!(
    "SELECT count(*) FROM sendoff_lane WHERE owner IS NOT NULL AND ",
    lease_end!(),
    " > ?1"
);

pub(in crate::sqlite) const FIND: &str = concat!(
    "SELECT k.id, k.source, k.sent_at, sendoff_outbox.seq, topic, key, octet_length(body),
            created_at, due_at, retry_at, attempts, last_error, held, quarantined_at,
            CASE WHEN held AND key IS NOT NULL THEN (",
    blocker_of_outer!("id"),
    ") END,
            (SELECT owner FROM sendoff_lane WHERE lane = 0 AND ",
    lease_end!(),
    " > ?3),
            ",
    is_paused!(),
    "
       FROM sendoff_message_key k LEFT JOIN sendoff_outbox ON sendoff_outbox.seq = k.seq
        AND sendoff_outbox.id = k.id AND sendoff_outbox.source = k.source
      WHERE k.id = ?1 AND (?2 IS NULL OR k.source = ?2) ORDER BY k.source"
);

pub(in crate::sqlite) const QUARANTINED: &str = "SELECT seq, id, source, topic, key, headers,
        octet_length(body), quarantine_reason, last_error, attempts, quarantined_at,
        CASE WHEN key IS NULL OR NOT holds THEN 0 ELSE (
            SELECT count(*) FROM sendoff_outbox h INDEXED BY sendoff_outbox_held
             WHERE h.held AND h.key = sendoff_outbox.key) END
    FROM sendoff_outbox INDEXED BY sendoff_outbox_quarantine
    WHERE quarantined_at IS NOT NULL AND seq > ?1 ORDER BY seq LIMIT ?2";

/// A page of the selected quarantined rows. If an id is given, it is looked up first.
macro_rules! chosen {
    ($which:literal) => {
        concat!(
            "SELECT seq, CAST(key AS BLOB) FROM sendoff_outbox INDEXED BY sendoff_outbox_quarantine
              WHERE quarantined_at IS NOT NULL AND seq > ?1 AND ",
            $which,
            " ORDER BY seq LIMIT ?2"
        )
    };
}

pub(in crate::sqlite) const CHOSEN_ALL: &str = chosen!("?3 IS NULL AND ?4 IS NULL");
pub(in crate::sqlite) const CHOSEN_BY_REASON: &str =
    chosen!("quarantine_reason = ?3 AND ?4 IS NULL");
pub(in crate::sqlite) const CHOSEN_BY_ID: &str = chosen!(
    "id = ?3 AND source = coalesce(?4, source) AND seq IN (
        SELECT k.seq FROM sendoff_message_key k WHERE k.id = ?3 AND (?4 IS NULL OR k.source = ?4))"
);

/// The retry time keeps the row the blocker of its key, and lets a fetch find it regardless of the
/// low watermark.
pub(in crate::sqlite) const REQUEUE: &str = "UPDATE sendoff_outbox
    SET quarantined_at = NULL, quarantine_reason = NULL, attempts = 0,
        retry_at = CASE WHEN due_at > ?2 AND quarantine_reason = 'operator' THEN NULL ELSE ?2 END,
        holds = holds OR quarantine_reason IS 'operator'
    WHERE seq = ?1 AND quarantined_at IS NOT NULL";

pub(in crate::sqlite) const DISCARD: &str = "DELETE FROM sendoff_outbox WHERE seq = ?1";
