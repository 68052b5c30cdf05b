//! SQL for claims, which keep rows locked while they are published.

use std::time::Duration;

use super::lease::LEASE_LOCK;
use crate::postgres::schema_name::SchemaName;

/// Returns the SQL that follows a claim's `BEGIN`. The idle timeout lets the server end a
/// transaction whose client is gone. It overrides a default, so it must follow the other settings.
///
/// Every claim holds the lease lock ([`super::lease_lock`]) in shared mode, so that no relay
/// acquires a lane meanwhile.
pub(in crate::postgres) fn claim_setup(schema: &SchemaName, lasts: Duration) -> String {
    let millis = lasts.as_millis().clamp(1, 2_000_000_000);
    let lock = format!("SELECT pg_advisory_xact_lock_shared({})", schema.lock(LEASE_LOCK));
    format!("SET LOCAL idle_in_transaction_session_timeout = {millis}; {lock}")
}

/// Claims the oldest rows that are not paused. $1 after this seq, $2 row limit, $3 byte limit, $4
/// the target's name in pauses, $5 and $6 the seqs and keys to skip. Returns the columns of a fetch.
/// The header row has a current lease owner in the key column and the number of expired, unreleased
/// leases in the seq column. Its boolean tells of subscribers. Any of these prevents the claim.
///
/// Rows beyond the byte limit are not returned, but stay locked until the claim ends.
///
/// Topic patterns are converted to regular expressions token by token, since a topic may contain
/// any character. While a topic is paused, every claim scans all due rows to find the affected
/// keys. Otherwise that part is skipped, and without any pause nothing is compared.
pub(in crate::postgres) const CLAIM: &str = concat!(
    "WITH lanes AS MATERIALIZED ( \
        SELECT min(l.owner) FILTER (WHERE ",
    is_leased!(),
    ") AS owner, \
               count(*) FILTER (WHERE NOT ",
    is_leased!(),
    ") AS lapsed, ",
    is_subscribed!(),
    " AS subscribed \
          FROM sendoff.lane l WHERE l.owner IS NOT NULL \
     ), pause AS MATERIALIZED ( \
        SELECT count(*) = 0 AS none, bool_or(p.kind = 'target') AS everything, \
               '^(' || string_agg(( \
                    SELECT string_agg(CASE t.token WHEN '*' THEN '[^.]*' WHEN '>' THEN '.*' \
                        ELSE regexp_replace(t.token, '([][\\\\^$|?*+(){}])', '\\\\\\1', 'g') END, '\\.' \
                        ORDER BY t.place) \
                      FROM unnest(string_to_array(p.name, '.')) WITH ORDINALITY AS t (token, place) \
                    ), '|') FILTER (WHERE p.kind = 'topic') || ')$' AS topics \
          FROM sendoff.pause p WHERE p.kind <> 'target' OR p.name = $4::text \
     ), waiting AS MATERIALIZED ( \
        SELECT p.name AS key FROM sendoff.pause p WHERE p.kind = 'key' \
        UNION \
        SELECT o.key FROM sendoff.outbox o \
         WHERE (SELECT p.topics IS NOT NULL FROM pause p) \
           AND o.key IS NOT NULL AND o.quarantined_at IS NULL \
           AND (o.due_at IS NULL OR o.due_at <= now()) \
           AND o.topic ~ (SELECT p.topics FROM pause p) AND left(o.topic, 9) <> '$sendoff.' \
     ), claimed AS MATERIALIZED ( \
        SELECT o.seq, o.lane, o.attempts, o.key, o.id, o.source, o.topic, o.headers, o.body, o.due_at, \
               o.created_at, octet_length(o.body) + pg_column_size(o.headers) AS weight \
          FROM sendoff.outbox o \
         WHERE o.seq > $1::bigint AND o.quarantined_at IS NULL \
           AND (o.due_at IS NULL OR o.due_at <= now()) \
           AND (SELECT l.owner IS NULL AND l.lapsed = 0 AND NOT l.subscribed FROM lanes l) \
           AND ((SELECT p.none FROM pause p) OR left(o.topic, 9) = '$sendoff.' OR NOT ( \
                coalesce((SELECT p.everything FROM pause p), false) \
                OR coalesce(o.topic ~ (SELECT p.topics FROM pause p), false) \
                OR coalesce(o.key IN (SELECT w.key FROM waiting w), false))) \
           AND o.seq NOT IN (SELECT unnest($5::bigint[])) \
           AND (o.key IS NULL OR o.key NOT IN (SELECT unnest($6::text[]))) \
         ORDER BY o.seq LIMIT $2::bigint FOR UPDATE OF o SKIP LOCKED \
     ) \
     SELECT (-1)::smallint, l.lapsed, NULL::bigint, NULL::smallint, NULL::integer, l.subscribed, \
            l.owner, NULL::text, NULL::text, NULL::text, NULL::jsonb, NULL::bytea, NULL::timestamptz, \
            clock_timestamp() \
       FROM lanes l \
     UNION ALL \
     SELECT 0::smallint, r.seq, NULL::bigint, r.lane, r.attempts, false, \
            r.key, r.id, r.source, r.topic, r.headers, r.body, r.due_at, \
            greatest(r.due_at, r.created_at) \
       FROM (SELECT c.*, sum(c.weight) OVER w <= $3::bigint OR sum(c.weight) OVER w = c.weight AS fits \
               FROM claimed c WINDOW w AS (ORDER BY c.seq ROWS UNBOUNDED PRECEDING)) AS r \
      WHERE r.fits"
);

/// The seq of the first due row above $1, up to $2.
pub(in crate::postgres) const FIRST_DUE: &str = "SELECT o.seq FROM sendoff.outbox o \
     WHERE o.seq > $1::bigint AND o.seq <= $2::bigint AND o.quarantined_at IS NULL \
       AND (o.due_at IS NULL OR o.due_at <= now()) ORDER BY o.seq LIMIT 1";

/// Revokes expired leases and bumps their epochs, which fences the former owners. It needs the lease
/// lock, because a renewal may write only the heartbeat.
pub(in crate::postgres) const FENCE_LAPSED: &str = concat!(
    "UPDATE sendoff.lane \
     SET owner = NULL, lease_until = NULL, epoch = epoch + 1 \
     WHERE lane = ANY (ARRAY( \
        SELECT l.lane FROM sendoff.lane l WHERE l.owner IS NOT NULL AND NOT ",
    is_leased!(),
    " \
         ORDER BY l.lane FOR NO KEY UPDATE)) \
       AND owner IS NOT NULL"
);

/// Marks claimed rows. $1 published seqs, $2 relay, $3 its target; $4 failed seqs, $5 whether each
/// uses an attempt, $6 errors; $7 seqs to quarantine, $8 reasons, $9 errors. Returns the numbers of
/// deleted and updated rows.
///
/// One statement covers both retention modes, since the claim ends with it and cannot be retried.
/// The transaction began much earlier, so retained rows get the statement's timestamp.
pub(in crate::postgres) const CLAIM_MARK: &str = concat!(
    "WITH gone AS ( \
        DELETE FROM sendoff.outbox WHERE seq = ANY ($1::bigint[]) RETURNING * \
     ), ",
    retain!(
        "statement_timestamp()",
        "$3::text",
        " AND (SELECT r.keeps FROM sendoff.retention r) IS TRUE"
    ),
    ", counted AS ( \
        INSERT INTO sendoff.tally (published) SELECT count(*) FROM gone HAVING count(*) > 0 \
     ), failed AS ( \
        UPDATE sendoff.outbox o \
           SET attempts = o.attempts + CASE WHEN v.counts THEN 1 ELSE 0 END, last_error = v.error \
          FROM unnest($4::bigint[], $5::boolean[], $6::text[]) AS v (seq, counts, error) \
         WHERE o.seq = ANY ($4) AND o.seq = v.seq RETURNING 1 \
     ), aside AS ( \
        UPDATE sendoff.outbox o \
           SET quarantined_at = statement_timestamp(), quarantine_reason = v.reason, \
               last_error = v.error, retry_at = NULL, parked = NULL, held = false, holds = false \
          FROM unnest($7::bigint[], $8::text[], $9::text[]) AS v (seq, reason, error) \
         WHERE o.seq = ANY ($7) AND o.seq = v.seq RETURNING 1 \
     ) \
     SELECT (SELECT count(*) FROM gone), \
            (SELECT count(*) FROM failed) + (SELECT count(*) FROM aside)"
);
