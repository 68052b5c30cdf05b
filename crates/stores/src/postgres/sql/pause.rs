//! SQL for pauses and parked rows.

/// The `parked` value of rows parked by pause `$p`.
macro_rules! mark_of {
    ($p:literal) => {
        concat!("'pause:' || ", $p, ".kind || ':' || ", $p, ".name")
    };
}

/// Whether anything is paused.
pub(in crate::postgres) const HAS_PAUSES: &str = "SELECT EXISTS (SELECT 1 FROM sendoff.pause)";

/// Resumes parked rows. $1 relay, $2 its targets' markers, $3 the row limit for each, $4 the limit
/// for any other marker. Returns the pauses, oldest first (a row of nulls if there are none), each
/// followed by the number of resumed rows.
///
/// Markers are found by seeking from one to the next, so a million rows that are still paused cost
/// nothing. No lane is locked: a resumed row still blocks later rows of its key, so order holds
/// whichever relay runs this.
pub(in crate::postgres) const RESUME_PARKED: &str = concat!(
    "WITH RECURSIVE mark AS ( \
        (SELECT o.parked FROM sendoff.outbox o WHERE o.parked IS NOT NULL \
          ORDER BY o.parked LIMIT 1) \
        UNION ALL \
        SELECT n.parked FROM mark m CROSS JOIN LATERAL ( \
            SELECT o.parked FROM sendoff.outbox o \
             WHERE o.parked IS NOT NULL AND o.parked > m.parked \
             ORDER BY o.parked LIMIT 1) AS n \
     ), room AS MATERIALIZED ( \
        SELECT m.parked, coalesce(t.rows_max, $4::bigint) AS rows_max \
          FROM (SELECT parked FROM mark LIMIT 10000) AS m \
          LEFT JOIN unnest($2::text[], $3::bigint[]) AS t (mark, rows_max) ON t.mark = m.parked \
         WHERE m.parked NOT IN (SELECT ",
    mark_of!("p"),
    " FROM sendoff.pause p) \
     ), mine AS MATERIALIZED ( \
        SELECT l.lane FROM sendoff.lane l WHERE l.owner = $1::text AND ",
    is_leased!(),
    " \
     ), chosen AS MATERIALIZED ( \
        SELECT c.seq FROM room r CROSS JOIN LATERAL ( \
            SELECT x.seq FROM mine m CROSS JOIN LATERAL ( \
                SELECT o.seq FROM sendoff.outbox o \
                 WHERE o.parked IS NOT NULL AND o.parked = r.parked AND o.lane = m.lane \
                 ORDER BY o.seq LIMIT r.rows_max) AS x \
             ORDER BY x.seq LIMIT r.rows_max) AS c \
         WHERE r.rows_max > 0 \
     ), recalled AS ( \
        UPDATE sendoff.outbox o SET retry_at = now(), parked = NULL \
         WHERE o.seq = ANY (",
    unlocked!("chosen"),
    ") AND o.parked IS NOT NULL RETURNING 1 \
     ) \
     SELECT p.kind, p.name, p.reason, p.paused_at, r.count \
       FROM (SELECT count(*) FROM recalled) AS r LEFT JOIN sendoff.pause p ON true \
      ORDER BY p.paused_at, p.kind, p.name",
);

/// Adds a pause. $1 kind, $2 name, $3 reason. Returns whether it is new.
pub(in crate::postgres) const PAUSE: &str = "INSERT INTO sendoff.pause (kind, name, reason) \
     VALUES ($1::text, $2::text, $3::text) \
     ON CONFLICT (kind, name) DO UPDATE \
        SET reason = coalesce(nullif(excluded.reason, ''), pause.reason) RETURNING xmax = 0";

/// Removes the pause of kind $1 and name $2, or all pauses if $1 is null.
pub(in crate::postgres) const RESUME: &str = "DELETE FROM sendoff.pause \
     WHERE $1::text IS NULL OR (kind = $1 AND name = $2::text)";

/// The pauses, each with its number of parked rows and of rows held behind those. Each count stops
/// at $1 unless that is null.
pub(in crate::postgres) const PAUSE_STATUSES: &str = concat!(
    "SELECT p.kind, p.name, p.reason, p.paused_at, c.* FROM sendoff.pause p CROSS JOIN LATERAL ( \
        WITH parked AS MATERIALIZED ( \
            SELECT o.lane, o.key FROM sendoff.outbox o WHERE o.parked IS NOT NULL AND o.parked = ",
    mark_of!("p"),
    "        ORDER BY o.lane, o.seq LIMIT $1::bigint) \
        SELECT (SELECT count(*) FROM parked) AS parked, (SELECT count(*) FROM ( \
            SELECT 1 FROM (SELECT DISTINCT lane, key FROM parked) AS k CROSS JOIN LATERAL ( \
                SELECT 1 FROM sendoff.outbox h \
                 WHERE h.held AND h.lane = k.lane AND h.key = k.key LIMIT $1::bigint) AS h \
             LIMIT $1::bigint) AS h) AS held) AS c \
      ORDER BY p.paused_at, p.kind, p.name",
);
