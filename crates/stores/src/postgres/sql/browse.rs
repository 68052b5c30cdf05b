//! Bounded reads for the admin API.

use crate::sql::browse::Index;

/// A LIMIT bounds the work only of an ordered index scan, whatever the statistics say.
pub(in crate::postgres) const BY_INDEX: &str = "SELECT set_config('jit', 'off', true), \
     set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true), \
     set_config('enable_sort', 'off', true), set_config('max_parallel_workers_per_gather', '0', true), \
     set_config('plan_cache_mode', 'force_generic_plan', true)";

/// A [`crate::sql::browse::Scan`] of the rows that `$rows` selects and orders, for `$lanes` lanes.
/// `$position` is a row's number and name. The cursor `c` is $1 to $4, the limit $5, and the
/// conditions $6 to $10.
macro_rules! scan {
    ($position:literal, $lanes:literal, $($rows:expr),+) => {
        concat!(
            "SELECT o.seq, ",
            $position,
            ", o.n, o.place, o.source, o.topic, o.key, o.last_error, o.quarantine_reason \
               FROM (SELECT $1::bigint AS number, $2::text AS name, $3::bigint AS seq, \
                            coalesce($4::timestamptz, '-infinity') AS at) AS c \
              CROSS JOIN generate_series(0, ",
            $lanes,
            " - 1) AS l (lane) CROSS JOIN LATERAL ( \
                SELECT o.*, row_number() OVER (ROWS UNBOUNDED PRECEDING) AS n, ",
            place!(),
            " AS place FROM (SELECT o.* FROM sendoff.outbox o WHERE ",
            $($rows,)+
            " LIMIT $5::bigint) AS o) AS o \
              WHERE o.n = $5 OR (($6::text IS NULL OR o.place = $6) \
                AND ($7::text IS NULL OR o.key = $7) AND starts_with(o.topic, $8::text) \
                AND ($9::text IS NULL OR o.quarantine_reason = $9) \
                AND (NOT $10::boolean OR o.last_error IS NOT NULL))"
        )
    };
}

/// Delayed and retrying rows after the time `$from`, up to `$to`. The default is the latest time
/// that a cursor can hold.
macro_rules! scan_timed {
    ($from:literal) => {
        scan_timed!($from, "'9999-12-30 22:00:00.999999+00'")
    };
    ($from:literal, $to:literal) => {
        scan!(
            "coalesce(o.retry_at, o.due_at), ''",
            64,
            is_waiting!("o"),
            " AND o.lane = l.lane AND (coalesce(o.retry_at, o.due_at), o.seq) > (",
            $from,
            ", c.seq) AND coalesce(o.retry_at, o.due_at) <= ",
            $to,
            " ORDER BY coalesce(o.retry_at, o.due_at), o.seq"
        )
    };
}

macro_rules! failed {
    () => {
        "o.retry_at IS NOT NULL OR o.quarantined_at IS NOT NULL ORDER BY o.lane, o.key, o.seq"
    };
}

pub(in crate::postgres) fn scan(index: Index) -> &'static str {
    match index {
        Index::Outbox => scan!("0, ''", 1, "o.seq > c.seq ORDER BY o.seq"),
        Index::Quarantine => {
            scan!("0, ''", 1, "o.quarantined_at IS NOT NULL AND o.seq > c.seq ORDER BY o.seq")
        }
        Index::Ready => scan!(
            "0, ''",
            64,
            is_ready!("o"),
            " AND (o.lane, o.seq) > (l.lane, c.seq) AND o.lane <= l.lane ORDER BY o.lane, o.seq"
        ),
        Index::Timed => scan_timed!("c.at"),
        Index::Overdue | Index::NonBlocking => scan_timed!("c.at", "now()"),
        Index::Future => scan_timed!("greatest(c.at, now())"),
        // A full step is discarded, so the index alone finds out whether it would be full.
        Index::Failed => concat!(
            "WITH last AS MATERIALIZED (SELECT o.seq FROM sendoff.outbox o WHERE ",
            failed!(),
            " OFFSET $5::bigint - 1 LIMIT 1) SELECT * FROM (",
            scan!("0, ''::text", 1, failed!()),
            ") AS step WHERE NOT EXISTS (SELECT FROM last) UNION ALL \
             SELECT seq, 0, '', $5, NULL, NULL, NULL, NULL, NULL, NULL FROM last"
        ),
        Index::Held => scan!(
            "o.lane, o.key",
            1,
            "o.held AND (o.lane, o.key, o.seq) > (c.number, c.name, c.seq) \
             ORDER BY o.lane, o.key, o.seq"
        ),
        Index::HeldByKey => scan!(
            "0, ''",
            1,
            "o.held AND o.lane = ('x' || substr(md5(c.name), 1, 8))::bit(32)::bigint % 64 \
             AND (o.key, o.seq) > (c.name, c.seq) AND o.key <= c.name ORDER BY o.key, o.seq"
        ),
        Index::Parked => scan!(
            "o.lane, o.parked",
            1,
            "o.parked IS NOT NULL AND (o.parked, o.lane, o.seq) > (c.name, c.number, c.seq) \
             ORDER BY o.parked, o.lane, o.seq"
        ),
    }
}

/// For the rows $1: the columns of [`super::FIND`], the reason, and the held rows, up to $2.
pub(in crate::postgres) const DESCRIBE: &str = concat!(
    "SELECT o.id, o.source, o.created_at, o.seq, o.topic, o.key, o.lane, \
            octet_length(o.body)::bigint, o.created_at, o.due_at, \
            CASE WHEN o.parked IS NULL THEN o.retry_at END, o.attempts, o.last_error, \
            (SELECT l.owner FROM sendoff.lane l WHERE l.lane = o.lane AND ",
    is_leased!(),
    "), ",
    place_and_holder!(),
    ", o.quarantine_reason, CASE WHEN ",
    blocks!("o"),
    " THEN (SELECT count(*) FROM ( \
                SELECT 1 FROM sendoff.outbox h \
                 WHERE h.held AND h.lane = o.lane AND h.key >= o.key AND h.key <= o.key \
                 ORDER BY h.key, h.seq LIMIT $2::bigint) AS h) ELSE 0 END \
       FROM unnest($1::bigint[]) AS u (seq) \
      CROSS JOIN LATERAL (SELECT * FROM sendoff.outbox o WHERE o.seq = u.seq LIMIT 1) AS o"
);

/// For row $1: the columns of [`crate::sql::browse::Browse::extras`], with headers up to $2.
pub(in crate::postgres) const EXTRAS: &str = concat!(
    "SELECT o.quarantined_at, o.parked, ",
    blocker_of_outer!("seq"),
    ", left(o.headers::text, $2::bigint::integer), f.failures, f.last_response \
       FROM sendoff.outbox o LEFT JOIN sendoff.failure f ON f.seq = o.seq WHERE o.seq = $1::bigint"
);

/// Reason, quarantined rows, held rows and lowest seq, counting $1 of each kind.
/// A held row counts for the first blocker of its key.
pub(in crate::postgres) const QUARANTINE_GROUPS: &str = concat!(
    "SELECT reason, sum(messages)::bigint, sum(held)::bigint, min(seq) FROM ( \
        SELECT coalesce(quarantine_reason, '') AS reason, count(*) AS messages, 0::bigint AS held, \
               min(seq) AS seq \
          FROM (SELECT quarantine_reason, seq FROM sendoff.outbox WHERE quarantined_at IS NOT NULL \
                 ORDER BY seq LIMIT $1::bigint) AS q GROUP BY quarantine_reason \
        UNION ALL \
        SELECT (SELECT b.quarantine_reason FROM sendoff.outbox b WHERE ",
    blocks!("b"),
    "              AND b.lane = h.lane AND b.key >= h.key AND b.key <= h.key \
                 ORDER BY b.key, b.seq LIMIT 1), 0, count(*), NULL \
          FROM (SELECT lane, key FROM sendoff.outbox WHERE held \
                 ORDER BY lane, key LIMIT $1::bigint) AS h GROUP BY h.lane, h.key \
     ) AS g GROUP BY reason HAVING sum(messages) > 0 ORDER BY reason",
);

/// The published counter beside each live relay, or beside nulls if there is none.
pub(in crate::postgres) const ACTIVITY: &str = "SELECT t.published, r.id, \
        (SELECT count(*) FROM sendoff.lane l WHERE l.owner = r.id AND l.lease_until > now()), \
        r.started_at, r.version, r.target \
      FROM (SELECT coalesce((SELECT published FROM sendoff.total), 0) \
                 + coalesce((SELECT sum(published) FROM sendoff.tally), 0)::bigint AS published) AS t \
      LEFT JOIN sendoff.relay r ON r.lease_until > now() ORDER BY r.id LIMIT 1000";
