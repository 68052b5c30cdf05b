//! Bounded reads for the admin API.

use crate::sql::browse::Index;

/// A [`crate::sql::browse::Scan`] of `$entries`: an index's next seqs, numbers and names. The cursor
/// is ?1 to ?3, the limit ?4, and the conditions ?5 to ?9.
macro_rules! scan {
    ($($entries:expr),+) => {
        concat!(
            "WITH e (found, number, name) AS (",
            $($entries,)+
            " LIMIT ?4)
             SELECT found, number, name, n,
                    CASE WHEN seq IS NULL THEN 'gone'
                         WHEN quarantined_at IS NOT NULL THEN 'quarantined' WHEN held THEN 'held'
                         WHEN retry_at IS NOT NULL THEN CASE ",
            is_paused!(),
            "                 WHEN 1 THEN 'paused' WHEN 0 THEN 'postponed'
                              ELSE iif(attempts > 0 OR last_error IS NOT NULL, 'retrying', 'ready') END
                         WHEN due_at > ",
            now!(),
            "            THEN 'due_later' ELSE 'ready' END AS word,
                    source, topic, key, last_error, quarantine_reason
               FROM (SELECT *, row_number() OVER () AS n FROM e)
               LEFT JOIN sendoff_outbox ON seq = found
              WHERE n = ?4 OR ((?5 IS NULL OR word = ?5) AND (?6 IS NULL OR key = ?6)
                AND substr(topic, 1, length(?7)) = ?7 AND (?8 IS NULL OR quarantine_reason = ?8)
                AND (NOT ?9 OR last_error IS NOT NULL))"
        )
    };
}

/// Scans `$rows` by `$column` and seq: the rest of the cursor's value `$at`, then the values above
/// `$above`. A row comparison would not seek within a value.
macro_rules! scan_by {
    ($columns:literal, $rows:expr, $column:literal, $at:literal, $above:expr) => {
        scan!(
            concat!("SELECT * FROM (SELECT seq, ", $columns, " FROM ", $rows, " AND "),
            concat!($column, " = ", $at, " AND seq > ?3 ORDER BY seq LIMIT ?4) UNION ALL "),
            concat!("SELECT * FROM (SELECT seq, ", $columns, " FROM ", $rows, " AND "),
            concat!($column, " > ", $above, " ORDER BY ", $column, ", seq LIMIT ?4)")
        )
    };
}

/// Delayed and retrying rows, from the time `$from` up to `$to`.
macro_rules! scan_timed {
    ($from:expr, $to:expr) => {
        scan_by!(
            "coalesce(retry_at, due_at), ''",
            concat!(
                "sendoff_outbox INDEXED BY sendoff_outbox_waiting WHERE ",
                is_waiting!(),
                " AND coalesce(retry_at, due_at) <= ",
                $to
            ),
            "coalesce(retry_at, due_at)",
            "?1",
            $from
        )
    };
}

pub(in crate::sqlite) fn scan(index: Index) -> &'static str {
    match index {
        Index::Outbox => scan!("SELECT seq, 0, '' FROM sendoff_outbox WHERE seq > ?3 ORDER BY seq"),
        Index::Quarantine => scan!(
            "SELECT seq, 0, '' FROM sendoff_outbox INDEXED BY sendoff_outbox_quarantine
              WHERE quarantined_at IS NOT NULL AND seq > ?3 ORDER BY seq"
        ),
        Index::Ready => scan!(
            "SELECT seq, 0, '' FROM sendoff_outbox INDEXED BY sendoff_outbox_ready WHERE ",
            is_ready!(),
            " AND seq > ?3 ORDER BY seq"
        ),
        Index::Timed => scan_timed!("?1", "9223372036854775806"),
        Index::Overdue | Index::NonBlocking => scan_timed!("?1", now!()),
        Index::Future => scan_timed!(concat!("max(?1, ", now!(), ")"), "9223372036854775806"),
        Index::Failed => scan!(
            "SELECT seq, 0, '' FROM sendoff_outbox INDEXED BY sendoff_outbox_blockers
              WHERE retry_at IS NOT NULL OR quarantined_at IS NOT NULL"
        ),
        Index::Held => scan_by!(
            "0, key",
            "sendoff_outbox INDEXED BY sendoff_outbox_held WHERE held",
            "key",
            "CAST(?2 AS TEXT)",
            "CAST(?2 AS TEXT)"
        ),
        Index::HeldByKey => scan!(
            "SELECT seq, 0, '' FROM sendoff_outbox INDEXED BY sendoff_outbox_held
              WHERE held AND key = CAST(?2 AS TEXT) AND seq > ?3 ORDER BY seq"
        ),
        Index::Parked => scan_by!(
            "0, mark",
            "sendoff_parked INDEXED BY sendoff_parked_mark WHERE true",
            "mark",
            "CAST(?2 AS TEXT)",
            "CAST(?2 AS TEXT)"
        ),
    }
}

/// For row ?1 at the time ?2: the columns of `FIND`, the reason, and the held rows, up to ?3.
pub(in crate::sqlite) const DESCRIBE: &str = concat!(
    "SELECT id, source, created_at, seq, topic, key, octet_length(body), created_at, due_at,
            retry_at, attempts, last_error, held, quarantined_at,
            CASE WHEN held AND key IS NOT NULL THEN (",
    blocker_of_outer!("id"),
    ") END, (SELECT owner FROM sendoff_lane WHERE lane = 0 AND ",
    lease_end!(),
    " > ?2), ",
    is_paused!(),
    ", quarantine_reason, CASE WHEN ",
    is_blocker!(),
    " THEN (SELECT count(*) FROM (
                SELECT 1 FROM sendoff_outbox h INDEXED BY sendoff_outbox_held
                 WHERE h.held AND h.key = sendoff_outbox.key LIMIT ?3)) ELSE 0 END
       FROM sendoff_outbox WHERE seq = ?1"
);

/// For row ?1: the columns of [`crate::sql::browse::Browse::extras`], with headers up to ?2.
pub(in crate::sqlite) const EXTRAS: &str = concat!(
    "SELECT quarantined_at,
            (SELECT m.mark FROM sendoff_parked m WHERE m.seq = ?1 AND retry_at = 9223372036854775807),
            (",
    blocker_of_outer!("seq"),
    "), substr(CAST(headers AS BLOB), 1, ?2), failures, last_response
       FROM sendoff_outbox WHERE seq = ?1"
);

/// Reason, quarantined rows, held rows and lowest seq, counting ?1 of each kind.
/// A held row counts for the first blocker of its key.
pub(in crate::sqlite) const QUARANTINE_GROUPS: &str = concat!(
    "SELECT reason, sum(messages), sum(behind), min(seq) FROM (
        SELECT coalesce(quarantine_reason, '') AS reason, 1 AS messages, 0 AS behind, seq FROM (
            SELECT quarantine_reason, seq FROM sendoff_outbox INDEXED BY sendoff_outbox_quarantine
             WHERE quarantined_at IS NOT NULL LIMIT ?1)
        UNION ALL
        SELECT (SELECT quarantine_reason FROM sendoff_outbox INDEXED BY sendoff_outbox_holders
                 WHERE key = h.key AND ",
    is_blocker!(),
    "            ORDER BY seq LIMIT 1), 0, count(*), NULL
          FROM (SELECT key FROM sendoff_outbox INDEXED BY sendoff_outbox_held
                 WHERE held LIMIT ?1) h GROUP BY h.key
     ) GROUP BY reason HAVING sum(messages) > 0 ORDER BY reason"
);

pub(in crate::sqlite) const LIVE_RELAYS: &str = "SELECT r.id,
        (SELECT count(*) FROM sendoff_lane l WHERE l.owner = r.id AND l.lease_until > ?1), r.started_at,
        r.version, r.target
    FROM sendoff_relay r WHERE r.lease_until > ?1 ORDER BY r.id LIMIT 1000";
