//! The counts of `status` and `doctor`. Each kind of row is read through its own partial index.

/// The columns of `Stats` in order, then `$extra`. `$ready`, `$held` and `$quarantined` select the
/// rows to count, and `$waiting` the delayed, retrying and parked rows.
macro_rules! stats {
    ($ready:expr, $waiting:expr, $held:expr, $quarantined:expr, $extra:literal) => {
        concat!(
            "SELECT ready.n + w.pending, ready.n + w.due, w.retrying, w.postponed, \
                    (SELECT count(*) FROM (",
            $held,
            ") AS h), w.paused, (SELECT count(*) FROM (",
            $quarantined,
            ") AS q), \
                    (extract(epoch FROM now() - least(first.at, w.at)) * 1000)::bigint, \
                    coalesce((SELECT t.published FROM sendoff.total t), 0) \
                      + coalesce((SELECT sum(published) FROM sendoff.tally), 0)::bigint, \
                    (SELECT count(*) FROM sendoff.lane), \
                    (SELECT count(*) FROM sendoff.lane l WHERE l.owner IS NOT NULL AND ",
            is_leased!(),
            "), \
                    (SELECT count(*) FROM sendoff.relay WHERE lease_until > now())",
            $extra,
            " FROM (SELECT count(*) AS n FROM (",
            $ready,
            ") AS r) AS ready, \
                   (SELECT min(o.created_at) AS at FROM generate_series(0, 63) AS l (lane) \
                     CROSS JOIN LATERAL ( \
                        SELECT o.created_at, generate_series(l.lane, l.lane) FROM sendoff.outbox o \
                         WHERE (o.lane, o.seq) > (l.lane, 0) AND o.lane <= l.lane AND ",
            is_ready!("o"),
            "            ORDER BY o.lane, o.seq LIMIT 1) AS o) AS first, \
                   (SELECT count(*) FILTER (WHERE NOT paused) AS pending, \
                           count(*) FILTER (WHERE NOT paused AND is_due) AS due, \
                           count(*) FILTER (WHERE retry_at IS NOT NULL AND parked IS NULL \
                                              AND (attempts > 0 OR last_error IS NOT NULL)) AS retrying, \
                           count(*) FILTER (WHERE NOT paused AND parked IS NOT NULL) AS postponed, \
                           count(*) FILTER (WHERE paused) AS paused, \
                           min(greatest(due_at, created_at)) FILTER (WHERE NOT paused AND is_due) AS at \
                      FROM (SELECT o.*, coalesce(o.due_at <= now(), true) AS is_due, \
                                   coalesce(o.parked IN (SELECT 'pause:' || p.kind || ':' || p.name \
                                                           FROM sendoff.pause p), false) AS paused \
                              FROM (",
            $waiting,
            ") AS o OFFSET 0) AS o) AS w"
        )
    };
}

/// Exact counts. The age of a lane's ready rows is that of its first.
pub(in crate::postgres) const STATS: &str = stats!(
    concat!("SELECT 1 FROM sendoff.outbox o WHERE ", is_ready!("o")),
    concat!(
        "SELECT o.created_at, o.due_at, o.retry_at, o.parked, o.attempts, o.last_error \
           FROM sendoff.outbox o WHERE ",
        is_waiting!("o")
    ),
    "SELECT 1 FROM sendoff.outbox o WHERE o.held AND o.quarantined_at IS NULL",
    "SELECT 1 FROM sendoff.outbox o WHERE o.quarantined_at IS NOT NULL",
    ""
);

/// Up to $1 delayed or retrying rows whose time meets `$when`.
macro_rules! timed {
    ($when:literal) => {
        concat!(
            "SELECT o.* FROM generate_series(0, 63) AS l (lane) CROSS JOIN LATERAL ( \
                SELECT o.created_at, o.due_at, o.retry_at, o.parked, o.attempts, o.last_error \
                  FROM sendoff.outbox o \
                 WHERE o.lane = l.lane AND coalesce(o.retry_at, o.due_at) ",
            $when,
            " AND coalesce(o.retry_at, o.due_at) < 'infinity' AND ",
            is_waiting!("o"),
            "    ORDER BY coalesce(o.retry_at, o.due_at), o.seq LIMIT $1::bigint) AS o \
              LIMIT $1::bigint"
        )
    };
}

/// Up to $1 rows whose mark is `$is` the marks of the pauses.
macro_rules! parked {
    ($is:literal) => {
        concat!(
            "SELECT o.* FROM (SELECT parked FROM mark LIMIT $1::bigint) AS m CROSS JOIN LATERAL ( \
                SELECT o.created_at, o.due_at, o.retry_at, o.parked, o.attempts, o.last_error \
                  FROM sendoff.outbox o \
                 WHERE o.parked IS NOT NULL AND o.parked = m.parked \
                 ORDER BY o.lane, o.seq LIMIT $1::bigint) AS o \
              WHERE m.parked ",
            $is,
            " (SELECT 'pause:' || p.kind || ':' || p.name FROM sendoff.pause p) LIMIT $1::bigint"
        )
    };
}

/// Counts $1 rows of each kind. The last column says whether more may be due.
pub(in crate::postgres) const STATS_CAPPED: &str = concat!(
    "WITH RECURSIVE mark AS ( \
        (SELECT o.parked FROM sendoff.outbox o WHERE o.parked IS NOT NULL ORDER BY o.parked LIMIT 1) \
        UNION ALL \
        SELECT (SELECT o.parked FROM sendoff.outbox o \
                 WHERE o.parked IS NOT NULL AND o.parked > m.parked ORDER BY o.parked LIMIT 1) \
          FROM mark m WHERE m.parked IS NOT NULL \
     ) ",
    stats!(
        concat!(
            "SELECT 1 FROM sendoff.outbox o WHERE ",
            is_ready!("o"),
            " ORDER BY o.lane, o.seq LIMIT $1::bigint"
        ),
        concat!(
            "(",
            timed!("<= now()"),
            ") UNION ALL (",
            timed!("> now()"),
            ") UNION ALL (",
            parked!("NOT IN"),
            ") UNION ALL (",
            parked!("IN"),
            ")"
        ),
        "SELECT 1 FROM sendoff.outbox o WHERE o.held AND o.quarantined_at IS NULL \
          ORDER BY o.lane, o.key, o.seq LIMIT $1::bigint",
        "SELECT 1 FROM sendoff.outbox o WHERE o.quarantined_at IS NOT NULL \
          ORDER BY o.seq LIMIT $1::bigint",
        ", greatest(ready.n, w.due) >= $1::bigint"
    ),
);
