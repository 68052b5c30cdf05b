//! Bounded reads for the admin API.

/// A LIMIT bounds the work only of an ordered index scan, whatever the statistics say.
pub(in crate::postgres) const BY_INDEX: &str = "SET LOCAL jit = off; SET LOCAL enable_seqscan = off; \
     SET LOCAL enable_bitmapscan = off; SET LOCAL enable_sort = off; \
     SET LOCAL max_parallel_workers_per_gather = 0; SET LOCAL plan_cache_mode = force_generic_plan";

/// Scans at most $3 rows after seq $1 for $2 matches of reason $4, key $5 and topic $6. Returns the
/// columns of [`super::FIND`], the reason, the held rows (up to $7) and the position in the scan.
macro_rules! browse {
    ($scope:literal) => {
        concat!(
            "SELECT o.id, o.source, o.created_at, o.seq, o.topic, o.key, o.lane, \
                    octet_length(o.body)::bigint, o.created_at, o.due_at, \
                    CASE WHEN o.parked IS NULL THEN o.retry_at END, o.attempts, o.last_error, \
                    (SELECT l.owner FROM sendoff.lane l \
                      WHERE l.lane = o.lane AND ",
            is_leased!(),
            "), ",
            place_and_holder!(),
            ", o.quarantine_reason, \
                    CASE WHEN o.holds AND o.quarantined_at IS NOT NULL THEN (SELECT count(*) FROM ( \
                        SELECT 1 FROM sendoff.outbox h \
                         WHERE h.held AND h.lane = o.lane AND h.key >= o.key AND h.key <= o.key \
                         ORDER BY h.key, h.seq LIMIT $7::bigint) AS h) ELSE 0 END, p.n \
               FROM (SELECT s.seq, s.n FROM ( \
                        SELECT seq, quarantine_reason, key, topic, \
                               row_number() OVER (ORDER BY seq ROWS UNBOUNDED PRECEDING) AS n \
                          FROM sendoff.outbox WHERE seq > $1::bigint ",
            $scope,
            "            ORDER BY seq LIMIT $3::bigint) AS s \
                      WHERE s.n = $3 OR (($4::text IS NULL OR s.quarantine_reason = $4) \
                        AND ($5::text IS NULL OR s.key = $5) AND ($6::text IS NULL OR s.topic = $6)) \
                      ORDER BY s.seq LIMIT $2::bigint) AS p \
              CROSS JOIN LATERAL (SELECT * FROM sendoff.outbox o WHERE o.seq = p.seq LIMIT 1) AS o \
              ORDER BY p.seq"
        )
    };
}

pub(in crate::postgres) const BROWSE: &str = browse!("");
pub(in crate::postgres) const BROWSE_QUARANTINE: &str = browse!("AND quarantined_at IS NOT NULL");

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
