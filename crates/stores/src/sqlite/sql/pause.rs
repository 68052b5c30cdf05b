//! Statements for pauses and parked rows.

/// The retry time of a parked row: the largest integer.
macro_rules! never {
    () => {
        "9223372036854775807"
    };
}

/// A row of `sendoff_parked p` whose message `o` is parked.
macro_rules! parked_rows {
    () => {
        concat!(
            "FROM sendoff_parked p JOIN sendoff_outbox o ON o.seq = p.seq AND o.retry_at = ",
            never!()
        )
    };
}

macro_rules! mark_of_pause {
    () => {
        "'pause:' || s.kind || ':' || s.name"
    };
}

pub(in crate::sqlite) const PARK: &str = concat!(
    "UPDATE sendoff_outbox SET held = 0, holds = 1, retry_at = ",
    never!(),
    " WHERE seq = ?1 AND quarantined_at IS NULL"
);

pub(in crate::sqlite) const PARK_MARK: &str =
    "INSERT INTO sendoff_parked (seq, mark) VALUES (?1, ?2)
    ON CONFLICT (seq) DO UPDATE SET mark = excluded.mark";

pub(in crate::sqlite) const UNPARK: &str =
    concat!("UPDATE sendoff_outbox SET retry_at = ?2 WHERE seq = ?1 AND retry_at = ", never!());

pub(in crate::sqlite) const UNMARK: &str = "DELETE FROM sendoff_parked WHERE seq = ?1";

/// The next mark in order.
pub(in crate::sqlite) const MARK_AFTER: &str =
    "SELECT min(mark) FROM sendoff_parked WHERE mark > ?1";

pub(in crate::sqlite) const OF_MARK: &str =
    "SELECT seq FROM sendoff_parked WHERE mark = ?1 ORDER BY seq LIMIT ?2";

/// The pauses, oldest first.
pub(in crate::sqlite) const PAUSES: &str =
    "SELECT kind, name, reason, paused_at FROM sendoff_pause ORDER BY paused_at, kind, name";

pub(in crate::sqlite) const PAUSE: &str = "INSERT OR IGNORE INTO sendoff_pause
    (kind, name, reason, paused_at) VALUES (?1, ?2, ?3, ?4)";

pub(in crate::sqlite) const PAUSE_REASON: &str =
    "UPDATE sendoff_pause SET reason = ?3 WHERE ?3 <> '' AND kind = ?1 AND name = ?2";

/// Ends one pause, or all of them if the kind is NULL.
pub(in crate::sqlite) const RESUME: &str =
    "DELETE FROM sendoff_pause WHERE ?1 IS NULL OR (kind = ?1 AND name = ?2)";

/// The pauses with how many rows are parked for each, and how many are held behind these. Each
/// count stops at `?1`, unless that is negative.
pub(in crate::sqlite) const PAUSE_COUNTS: &str = concat!(
    "SELECT s.kind, s.name, s.reason, s.paused_at,
        (SELECT count(*) FROM (SELECT 1 ",
    parked_rows!(),
    " WHERE p.mark = ",
    mark_of_pause!(),
    " LIMIT ?1)),
        (SELECT count(*) FROM (SELECT 1 FROM sendoff_outbox h INDEXED BY sendoff_outbox_held
          WHERE h.held AND h.key IN (SELECT o.key ",
    parked_rows!(),
    " WHERE p.mark = ",
    mark_of_pause!(),
    " LIMIT ?1) LIMIT ?1))
       FROM sendoff_pause s ORDER BY s.paused_at, s.kind, s.name"
);

/// Counts paused rows, and rows that are postponed or whose pause has ended, and returns when the
/// oldest of the latter became due. Each count stops at `?1`, unless that is negative.
pub(in crate::sqlite) const STATS_PARKED: &str = concat!(
    "WITH RECURSIVE marks (mark) AS (
        SELECT min(mark) FROM sendoff_parked
        UNION ALL
        SELECT (SELECT min(p.mark) FROM sendoff_parked p WHERE p.mark > marks.mark)
          FROM marks WHERE mark IS NOT NULL LIMIT ?1
     ), paused (mark) AS (SELECT ",
    mark_of_pause!(),
    " FROM sendoff_pause s)
     SELECT (SELECT count(*) FROM (SELECT 1 ",
    parked_rows!(),
    "         WHERE p.mark IN paused AND o.quarantined_at IS NULL AND NOT o.held LIMIT ?1)),
            count(*), min(since)
       FROM (SELECT max(coalesce(o.due_at, o.created_at), o.created_at) AS since ",
    parked_rows!(),
    "         WHERE p.mark IN (SELECT mark FROM marks EXCEPT SELECT mark FROM paused)
                AND o.quarantined_at IS NULL AND NOT o.held LIMIT ?1)"
);
