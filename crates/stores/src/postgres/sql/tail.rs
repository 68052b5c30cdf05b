//! SQL for recently sent messages.

/// The $1 most recently sent messages, with the columns of [`super::FIND`]. Skips old ones whose
/// horizon a sweep has extended, which may lie days ahead in the index.
/// Details of a deleted message come from its retained copy, if any.
pub(in crate::postgres) const RECENT: &str = concat!(
    "SELECT m.id, m.source, m.sent_at, m.seq, coalesce(o.topic, k.topic), coalesce(o.key, k.key), \
            o.lane, coalesce(octet_length(o.body), k.body_bytes)::bigint, o.created_at, o.due_at, \
            CASE WHEN o.parked IS NULL THEN o.retry_at END, coalesce(o.attempts, k.attempts), \
            o.last_error, l.owner, ",
    place_and_holder!(),
    " \
       FROM (SELECT m.* FROM sendoff.message_key m WHERE m.kept_at IS NULL \
                AND coalesce(m.kept_at, m.sent_at) < now() + interval '1 hour' \
              ORDER BY coalesce(m.kept_at, m.sent_at) DESC LIMIT $1::bigint) AS m \
       LEFT JOIN LATERAL ( \
            SELECT o.* FROM sendoff.outbox o \
             WHERE o.seq = m.seq AND o.id = m.id AND o.source = m.source LIMIT 1) AS o ON true \
       LEFT JOIN LATERAL ( \
            SELECT k.topic, k.key, octet_length(k.body) AS body_bytes, k.attempts \
              FROM sendoff.kept k \
             WHERE o.seq IS NULL AND k.id = m.id AND k.source = m.source \
             ORDER BY k.published_at DESC LIMIT 1) AS k ON true \
       LEFT JOIN sendoff.lane l ON l.lane = o.lane AND ",
    is_leased!(),
    " \
      ORDER BY m.seq",
);

/// The first $2 bytes of the bodies of the rows $1.
pub(in crate::postgres) const BODIES: &str = "SELECT o.seq, substr(o.body, 1, $2::integer) \
      FROM sendoff.outbox o WHERE o.seq = ANY ($1::bigint[])";
