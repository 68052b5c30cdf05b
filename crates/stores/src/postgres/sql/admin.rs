//! SQL for the outbox admin API.

/// The status of messages with id $1, from source $2 or, if that is null, any source.
pub(in crate::postgres) const FIND: &str = concat!(
    "SELECT m.id, m.source, m.sent_at, o.seq, o.topic, o.key, o.lane, octet_length(o.body)::bigint, \
            o.created_at, o.due_at, CASE WHEN o.parked IS NULL THEN o.retry_at END, o.attempts, \
            o.last_error, l.owner, ",
    place_and_holder!(),
    " \
       FROM sendoff.message_key m \
       LEFT JOIN sendoff.outbox o ON o.seq = m.seq AND o.id = m.id AND o.source = m.source \
       LEFT JOIN sendoff.lane l ON l.lane = o.lane AND ",
    is_leased!(),
    " \
      WHERE m.id = $1::text AND ($2::text IS NULL OR m.source = $2) ORDER BY m.source",
);

/// Up to $2 quarantined messages after seq $1.
pub(in crate::postgres) const QUARANTINED: &str = "SELECT o.seq, o.id, o.source, o.topic, o.key, o.headers, \
        octet_length(o.body)::bigint, coalesce(o.quarantine_reason, ''), coalesce(o.last_error, ''), \
        o.attempts, o.quarantined_at, \
        CASE WHEN o.holds THEN (SELECT count(*) FROM sendoff.outbox h \
                                 WHERE h.held AND h.lane = o.lane AND h.key = o.key) ELSE 0 END \
      FROM sendoff.outbox o WHERE o.quarantined_at IS NOT NULL AND o.seq > $1::bigint \
     ORDER BY o.seq LIMIT $2::bigint";

/// The blockers of the $1 keys with the most held rows, and the first row that blocks global order:
/// their seqs and their numbers of held rows.
pub(in crate::postgres) const HOLDERS: &str = concat!(
    "WITH most AS MATERIALIZED ( \
        SELECT h.lane, h.key, count(*) AS n FROM sendoff.outbox h \
         WHERE h.held AND h.quarantined_at IS NULL AND h.key IS NOT NULL \
         GROUP BY h.lane, h.key ORDER BY n DESC, h.key LIMIT $1::bigint \
     ), found AS ( \
        SELECT f.seq, m.n FROM most m \
         CROSS JOIN LATERAL ( \
            SELECT b.seq FROM sendoff.outbox b WHERE ",
    blocks!("b"),
    " AND b.lane = m.lane AND b.key >= m.key AND b.key <= m.key \
             ORDER BY b.key, b.seq LIMIT 1) AS f \
        UNION ALL SELECT s.seq, 0 FROM ( \
            SELECT o.seq FROM sendoff.outbox o WHERE ",
    is_stop!("o"),
    " ORDER BY o.seq LIMIT 1) AS s \
     ) \
     SELECT seq, max(n) AS n FROM found GROUP BY seq ORDER BY n DESC, seq",
);

/// Filters quarantined rows by id $1, source $2 and reason $3; null matches any. Run it unprepared,
/// so that an id is found by index rather than by a scan.
macro_rules! chosen {
    () => {
        "o.quarantined_at IS NOT NULL AND ($3::text IS NULL OR o.quarantine_reason = $3) \
         AND ($1::text IS NULL OR o.id = $1 AND o.source = coalesce($2::text, o.source) AND o.seq = ANY (ARRAY( \
            SELECT m.seq FROM sendoff.message_key m \
             WHERE m.id = $1 AND ($2::text IS NULL OR m.source = $2))))"
    };
}

pub(in crate::postgres) const REQUEUE: &str =
    concat!("UPDATE sendoff.outbox o SET ", requeued!(), " WHERE ", chosen!());

/// Requeues the quarantined rows among the seqs $1.
pub(in crate::postgres) const REQUEUE_LISTED: &str = concat!(
    "UPDATE sendoff.outbox o SET ",
    requeued!(),
    " WHERE o.seq = ANY ($1::bigint[]) AND o.quarantined_at IS NOT NULL"
);

/// Returns the lane and key of each deleted row.
pub(in crate::postgres) const DISCARD: &str =
    concat!("DELETE FROM sendoff.outbox o WHERE ", chosen!(), " RETURNING o.lane, o.key");

/// Counts the held rows of the given keys that have no blocker. Run it before [`PROMOTE`].
pub(in crate::postgres) const COUNT_STUCK: &str = concat!(
    "WITH k AS MATERIALIZED ( \
        SELECT DISTINCT lane, key FROM unnest($1::smallint[], $2::text[]) AS u (lane, key) \
     ) SELECT count(*) FROM (",
    stuck_rows!("", "ALL"),
    ") AS s",
);
