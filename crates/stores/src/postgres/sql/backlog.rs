//! Counts the backlog up to a limit.

/// The age of the oldest due message in microseconds, and counts of up to $1 rows of each kind.
/// Each subquery applies its LIMIT before filtering, so that a million delayed, held or quarantined
/// rows cost no more than the limit.
pub(in crate::postgres) const BACKLOG: &str = concat!(
    "SELECT (extract(epoch FROM now() - least(first.at, due.at, failed.at)) * 1000000)::bigint, \
            least(ready.n + due.n + failed.n, $1::bigint), held.n, quarantined.n \
       FROM (SELECT min(o.created_at) AS at \
               FROM sendoff.lane l \
              CROSS JOIN LATERAL ( \
                SELECT o.created_at, generate_series(l.lane::int, l.lane::int) FROM sendoff.outbox o \
                 WHERE (o.lane, o.seq) > (l.lane, l.floor) AND o.lane <= l.lane AND ",
    is_ready!("o"),
    "            ORDER BY o.lane, o.seq LIMIT 1) AS o) AS first, \
            (SELECT count(*) AS n FROM ( \
                SELECT 1 FROM sendoff.lane l \
                 CROSS JOIN LATERAL ( \
                    SELECT 1, generate_series(l.lane::int, l.lane::int) FROM sendoff.outbox o \
                     WHERE (o.lane, o.seq) > (l.lane, l.floor) AND o.lane <= l.lane AND ",
    is_ready!("o"),
    "                ORDER BY o.lane, o.seq LIMIT $1::bigint) AS o LIMIT $1::bigint) AS c) AS ready, \
            (SELECT count(*) AS n, min(greatest(c.due_at, c.created_at)) AS at FROM ( \
                SELECT o.* FROM sendoff.lane l \
                 CROSS JOIN LATERAL ( \
                    SELECT o.due_at, o.retry_at, o.created_at FROM sendoff.outbox o \
                     WHERE o.lane = l.lane AND coalesce(o.retry_at, o.due_at) <= now() AND ",
    is_waiting!("o"),
    "                ORDER BY coalesce(o.retry_at, o.due_at), o.seq LIMIT $1::bigint) AS o \
                 LIMIT $1::bigint) AS c WHERE c.retry_at IS NULL) AS due, \
            (SELECT count(*) AS n, min(greatest(c.due_at, c.created_at)) AS at FROM ( \
                SELECT o.due_at, o.created_at FROM sendoff.outbox o WHERE ",
    is_stop!("o"),
    "            ORDER BY o.seq LIMIT $1::bigint) AS c) AS failed, \
            (SELECT count(*) AS n FROM ( \
                SELECT o.quarantined_at FROM sendoff.outbox o WHERE o.held \
                 LIMIT $1::bigint) AS c WHERE c.quarantined_at IS NULL) AS held, \
            (SELECT count(*) AS n FROM ( \
                SELECT 1 FROM sendoff.outbox o WHERE o.quarantined_at IS NOT NULL \
                 ORDER BY o.seq LIMIT $1::bigint) AS c) AS quarantined",
);
