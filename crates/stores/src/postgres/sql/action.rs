//! SQL for actions on unpublished messages, and for the history of failed attempts.

use super::{BY_INDEX, RELAY_IDLE, claim_setup};
use crate::postgres::schema_name::SchemaName;

/// Returns one row if it cancelled message $1 of source $2. Every driver reports that count.
pub(in crate::postgres) const CANCEL: &str = "SELECT 1 WHERE sendoff.cancel($1::text, $2::text)";
pub(in crate::postgres) const ABORT: &str =
    "SELECT 1 WHERE sendoff.outbox_abort($1::text, $2::text)";

/// Follows an action's `BEGIN`. The shared lease lock keeps leases from changing, so the server must
/// end the transaction if its client stalls.
pub(in crate::postgres) fn setup(schema: &SchemaName) -> String {
    format!("{BY_INDEX}; {}", claim_setup(schema, RELAY_IDLE))
}

/// Locks the lanes of rows $1 in lane order, as settlements do, and revokes their expired leases.
pub(in crate::postgres) const LOCK_LANES: &str = concat!(
    "WITH locked AS MATERIALIZED ( \
        SELECT l.lane, l.owner IS NOT NULL AND ",
    is_leased!(),
    " IS NOT TRUE AS expired FROM sendoff.lane l \
         WHERE l.lane = ANY (ARRAY(SELECT o.lane FROM sendoff.outbox o WHERE o.seq = ANY ($1::bigint[]))) \
         ORDER BY l.lane FOR NO KEY UPDATE \
     ), revoked AS ( \
        UPDATE sendoff.lane SET owner = NULL, lease_until = NULL, epoch = epoch + 1 \
         WHERE lane = ANY (ARRAY(SELECT lane FROM locked WHERE expired)) \
     ) \
     SELECT count(*) FROM locked"
);

/// What an action needs to know about rows $1. Run it after [`LOCK_LANES`].
pub(in crate::postgres) const ROWS: &str = "SELECT o.seq, o.source, o.id, \
        CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined' WHEN o.held THEN 'held' \
             WHEN o.parked IN (SELECT 'pause:' || p.kind || ':' || p.name FROM sendoff.pause p) THEN 'paused' \
             WHEN o.parked IS NOT NULL THEN 'postponed' \
             WHEN o.retry_at > clock_timestamp() THEN 'retrying' \
             WHEN o.retry_at IS NULL AND o.due_at > clock_timestamp() THEN 'due_later' \
             ELSE 'ready' END, \
        left(o.topic, 9) = '$sendoff.', \
        o.parked IS NULL AND o.lane IN (SELECT l.lane FROM sendoff.lane l WHERE l.owner IS NOT NULL) \
      FROM sendoff.outbox o WHERE o.seq = ANY ($1::bigint[])";

pub(in crate::postgres) const LOCK_ROWS: &str =
    "SELECT o.seq FROM sendoff.outbox o WHERE o.seq = ANY ($1::bigint[]) FOR UPDATE SKIP LOCKED";

/// Writes handover requests for rows $1 and notices for rows $2, which last $3 and $4 microseconds.
/// Deletes expired requests.
pub(in crate::postgres) const REQUEST: &str = "WITH expired AS ( \
        DELETE FROM sendoff.action_request WHERE seq = ANY (ARRAY( \
            SELECT seq FROM sendoff.action_request \
             WHERE expires_at <= now() AND seq <> ALL ($1::bigint[] || $2::bigint[]) \
             LIMIT 10000 FOR UPDATE SKIP LOCKED)) \
     ) \
     INSERT INTO sendoff.action_request AS r (seq, lane, key, mark, expires_at) \
     SELECT o.seq, o.lane, o.key, \
            CASE WHEN o.seq = ANY ($1) THEN 'action:' || (extract(epoch FROM now()) * 1000000)::bigint END, \
            now() + CASE WHEN o.seq = ANY ($1) THEN $3::bigint ELSE $4::bigint END * interval '1 microsecond' \
       FROM sendoff.outbox o WHERE o.seq = ANY ($1 || $2) \
     ON CONFLICT (seq) DO UPDATE SET expires_at = excluded.expires_at, \
        mark = CASE WHEN excluded.mark IS NOT NULL THEN coalesce(r.mark, excluded.mark) END";

/// Requeues rows $1, makes $2 due, quarantines $3 and deletes $4. Returns the lanes and keys of the
/// last two.
pub(in crate::postgres) const APPLY: &str = concat!(
    "WITH requeued AS ( \
        UPDATE sendoff.outbox o SET ",
    requeued!(),
    " WHERE o.seq = ANY ($1::bigint[]) \
     ), hastened AS ( \
        UPDATE sendoff.outbox o \
           SET retry_at = CASE WHEN o.retry_at IS NOT NULL THEN now() END, parked = NULL, \
               due_at = CASE WHEN o.due_at > now() THEN now() ELSE o.due_at END \
         WHERE o.seq = ANY ($2::bigint[]) \
     ), quarantined AS ( \
        UPDATE sendoff.outbox o \
           SET quarantined_at = now(), quarantine_reason = 'operator', retry_at = NULL, parked = NULL, \
               held = false, holds = false \
         WHERE o.seq = ANY ($3::bigint[]) RETURNING o.lane, o.key \
     ), deleted AS ( \
        DELETE FROM sendoff.outbox o WHERE o.seq = ANY ($4::bigint[]) RETURNING o.lane, o.key \
     ) \
     SELECT * FROM (TABLE quarantined UNION ALL TABLE deleted) AS r WHERE r.key IS NOT NULL"
);

/// Up to $1 unexpired requests.
pub(in crate::postgres) const REQUESTS: &str = "SELECT r.seq, r.lane, r.key, r.expires_at, r.mark, \
        o.is_pending IS TRUE \
      FROM sendoff.action_request r LEFT JOIN LATERAL ( \
        SELECT o.parked IS NULL AS is_pending FROM sendoff.outbox o \
         WHERE r.mark IS NOT NULL AND o.seq = r.seq AND o.quarantined_at IS NULL OFFSET 0) AS o ON true \
     WHERE r.expires_at > now() AND (r.mark IS NULL OR o.is_pending IS NOT NULL) \
     ORDER BY r.expires_at DESC LIMIT $1::bigint";

/// The rows among $1 that are gone, or that a transaction may be cancelling. A lock is a write, so
/// it is tried only on rows that have ever been locked.
pub(in crate::postgres) const CANCELLED: &str = "SELECT u.seq FROM unnest($1::bigint[]) AS u (seq) \
     WHERE (SELECT CASE WHEN o.xmax = '0' THEN true ELSE ( \
                SELECT true FROM sendoff.outbox l WHERE l.seq = o.seq FOR KEY SHARE SKIP LOCKED) END \
              FROM sendoff.outbox o WHERE o.seq = u.seq) IS NOT TRUE";

/// Adds to rows' histories, and raises the attempts of those that are not locked. $1 seqs, $2
/// attempts, $3 errors, $4 responses, $5 how many entries to keep.
pub(in crate::postgres) const RECORD_FAILURES: &str = concat!(
    "WITH failed AS MATERIALIZED ( \
        SELECT f.*, f.attempts > o.attempts AS counts \
          FROM unnest($1::bigint[], $2::bigint[], $3::text[], $4::text[]) AS f (seq, attempts, error, response) \
         CROSS JOIN LATERAL (SELECT o.attempts FROM sendoff.outbox o WHERE o.seq = f.seq OFFSET 0) AS o \
     ), counted AS ( \
        UPDATE sendoff.outbox o SET attempts = f.attempts FROM failed f \
         WHERE f.counts AND o.seq = f.seq AND o.seq = ANY (",
    unlocked!("failed WHERE counts"),
    ") ) \
     INSERT INTO sendoff.failure AS h (seq, failures, last_response) \
     SELECT seq, jsonb_build_array(jsonb_build_object( \
                'at', (extract(epoch FROM clock_timestamp()) * 1000000)::bigint, 'error', error)), response \
       FROM failed \
     ON CONFLICT (seq) DO UPDATE SET failures = (excluded.failures || h.failures) - $5::integer, \
        last_response = excluded.last_response, check_at = excluded.check_at"
);

/// Checks up to $1 histories, and deletes those whose message is gone. Returns the number checked.
pub(in crate::postgres) const SWEEP_FAILURES: &str = "WITH due AS MATERIALIZED ( \
        SELECT h.seq, (SELECT true FROM sendoff.outbox o WHERE o.seq = h.seq) AS stays \
          FROM sendoff.failure h WHERE h.check_at <= now() \
         ORDER BY h.check_at LIMIT $1::bigint FOR UPDATE OF h SKIP LOCKED \
     ), kept AS ( \
        UPDATE sendoff.failure SET check_at = now() + interval '1 hour' \
         WHERE seq = ANY (ARRAY(SELECT seq FROM due WHERE stays)) \
     ), gone AS ( \
        DELETE FROM sendoff.failure WHERE seq = ANY (ARRAY(SELECT seq FROM due WHERE stays IS NULL)) \
     ) \
     SELECT count(*) FROM due";
