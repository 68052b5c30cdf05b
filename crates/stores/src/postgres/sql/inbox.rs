//! SQL for the inbox: admission, claims and quarantine.

/// Admits id $3 from source $2 for consumer $1, inserting a row only the first time. The explicit
/// conflict target keeps a user's own constraint from being mistaken for a duplicate.
pub(in crate::postgres) const ADMIT: &str = "INSERT INTO sendoff.inbox (consumer, source, id) \
     VALUES ($1::text, $2::text, $3::text) ON CONFLICT (consumer, source, id) DO NOTHING";

/// A held cursor's query runs at COMMIT. This one fails, which turns a handler's COMMIT into a
/// rollback. So the cursor never outlives its transaction, and is safe behind a pooler.
pub(in crate::postgres) const BEFORE_HANDLER: &str = "DECLARE inbox_handler CURSOR WITH HOLD FOR \
     SELECT pg_catalog.current_setting('a handler must not commit')";

/// Resets the store's session settings to their defaults for a handler's transaction.
pub(in crate::postgres) const STEP_SETTINGS: &str = "SET LOCAL search_path TO DEFAULT; \
     SET LOCAL statement_timeout TO DEFAULT; \
     SET LOCAL idle_in_transaction_session_timeout TO DEFAULT; \
     SELECT pg_catalog.set_config('transaction_timeout', NULL, true) \
      WHERE pg_catalog.current_setting('transaction_timeout', true) IS NOT NULL";

pub(in crate::postgres) const INBOX_RETENTION: &str =
    "SELECT (extract(epoch FROM r.keep_for) * 1000000)::bigint FROM sendoff.inbox_retention r";

/// $1: microseconds.
pub(in crate::postgres) const INBOX_RETENTION_WRITE: &str = "INSERT INTO sendoff.inbox_retention AS r (keep_for) \
     VALUES ($1::bigint * interval '1 microsecond') \
     ON CONFLICT (one) DO UPDATE SET keep_for = excluded.keep_for";

/// Deletes up to $1 expired admissions and $1 expired claims, oldest first. Deletes nothing if the
/// retention row is missing.
pub(in crate::postgres) const SWEEP_INBOX: &str = concat!(
    "WITH claims AS ( \
        DELETE FROM sendoff.inbox_claim WHERE ctid = ANY (ARRAY( \
            SELECT c.ctid FROM sendoff.inbox_claim c \
             WHERE c.at < now() - (SELECT r.keep_for FROM sendoff.inbox_retention r) \
               AND (c.expires_at IS NULL OR c.expires_at <= now()) \
               AND ",
    is_unlocked!(),
    "        ORDER BY c.at LIMIT $1::bigint)) RETURNING 1) \
     SELECT sendoff.inbox_prune(least($1::bigint, 2147483647)::integer) + (SELECT count(*) FROM claims)"
);

/// Claims id $2 for consumer $1 with token $3, for $4 microseconds. Affects one row if the claim
/// was free or expired, or if the clock has been set back by more than its duration.
pub(in crate::postgres) const INBOX_CLAIM: &str = "INSERT INTO sendoff.inbox_claim AS c (consumer, id, token, expires_at) \
     VALUES ($1::text, $2::text, $3::text, clock_timestamp() + $4::bigint * interval '1 microsecond') \
     ON CONFLICT (consumer, id) DO UPDATE \
        SET token = excluded.token, at = clock_timestamp(), expires_at = excluded.expires_at \
      WHERE c.expires_at <= clock_timestamp() OR c.at - (c.expires_at - c.at) > clock_timestamp()";

pub(in crate::postgres) const INBOX_CLAIM_EXTEND: &str = "UPDATE sendoff.inbox_claim \
        SET at = clock_timestamp(), \
            expires_at = clock_timestamp() + $4::bigint * interval '1 microsecond' \
      WHERE consumer = $1::text AND id = $2::text AND token = $3::text AND expires_at IS NOT NULL";

pub(in crate::postgres) const INBOX_CLAIM_RELEASE: &str = "DELETE FROM sendoff.inbox_claim \
      WHERE consumer = $1::text AND id = $2::text AND token = $3::text AND expires_at IS NOT NULL";

/// Marks id $2 as handled, regardless of who holds the claim.
pub(in crate::postgres) const INBOX_CLAIM_REMEMBER: &str = "INSERT INTO sendoff.inbox_claim (consumer, id, token) \
     VALUES ($1::text, $2::text, '') \
     ON CONFLICT (consumer, id) DO UPDATE \
        SET token = '', at = clock_timestamp(), expires_at = NULL";

pub(in crate::postgres) const INBOX_CLAIM_SEEN: &str = "SELECT EXISTS (SELECT 1 FROM sendoff.inbox_claim \
      WHERE consumer = $1::text AND id = $2::text AND expires_at IS NULL)";

pub(in crate::postgres) const INBOX_CLAIM_FORGET: &str = "DELETE FROM sendoff.inbox_claim \
      WHERE consumer = $1::text AND id = $2::text AND expires_at IS NULL";

pub(in crate::postgres) const SAVE_CHECKPOINT: &str = "INSERT INTO sendoff.inbox_claim (consumer, id, token, expires_at) \
     VALUES ($1::text, $2::text, $3::text, clock_timestamp() + $4::bigint * interval '1 microsecond') \
     ON CONFLICT (consumer, id) DO UPDATE \
        SET token = excluded.token, at = clock_timestamp(), expires_at = excluded.expires_at";

pub(in crate::postgres) const LOAD_CHECKPOINT: &str = "SELECT token FROM sendoff.inbox_claim \
      WHERE consumer = $1::text AND id = $2::text AND expires_at > clock_timestamp()";

/// Quarantines a delivery. An entry with different content is replaced only if $11.
pub(in crate::postgres) const INBOX_QUARANTINE: &str = "INSERT INTO sendoff.inbox_quarantine AS q \
        (consumer, source, id, topic, key, headers, body, reason, error, attempts) \
     VALUES ($1::text, $2::text, $3::text, $4::text, $5::text, $6::jsonb, $7::bytea, $8::text, $9::text, \
             $10::integer) \
     ON CONFLICT (consumer, source, id) DO UPDATE \
        SET topic = excluded.topic, key = excluded.key, headers = excluded.headers, body = excluded.body, \
            reason = excluded.reason, error = excluded.error, attempts = excluded.attempts, \
            quarantined_at = clock_timestamp(), requeued_at = NULL \
      WHERE $11::boolean OR (q.topic, q.key, q.headers, q.body) \
            IS NOT DISTINCT FROM (excluded.topic, excluded.key, excluded.headers, excluded.body)";

/// Up to $4 entries after number $1, optionally filtered by consumer $2 and id $3.
pub(in crate::postgres) const INBOX_QUARANTINED: &str = "SELECT q.n, q.consumer, q.id, q.source, q.topic, q.key, q.headers, \
        octet_length(q.body)::bigint, q.reason, q.error, q.attempts, q.quarantined_at, q.requeued_at \
      FROM sendoff.inbox_quarantine q \
     WHERE q.n > $1::bigint AND ($2::text IS NULL OR q.consumer = $2) \
       AND ($3::text IS NULL OR q.id = $3) \
     ORDER BY q.n LIMIT $4::bigint";

/// Filters by consumer $1, id $2, source $3 and reason $4; null matches any.
pub(in crate::postgres) const INBOX_REQUEUE: &str = "UPDATE sendoff.inbox_quarantine q SET requeued_at = clock_timestamp() \
      WHERE q.requeued_at IS NULL \
        AND ($1::text IS NULL OR q.consumer = $1) AND ($2::text IS NULL OR q.id = $2) \
        AND ($3::text IS NULL OR q.source = $3) AND ($4::text IS NULL OR q.reason = $4)";

/// Takes the same filters as `INBOX_REQUEUE`. A held entry matches only by its id.
pub(in crate::postgres) const INBOX_DISCARD: &str = "DELETE FROM sendoff.inbox_quarantine q \
      WHERE ($1::text IS NULL OR q.consumer = $1) AND (q.id = $2::text OR ($2 IS NULL AND q.reason <> 'held')) \
        AND ($3::text IS NULL OR q.source = $3) AND ($4::text IS NULL OR q.reason = $4)";

pub(in crate::postgres) const INBOX_REQUEUED: &str = "SELECT q.n, q.source, q.id, q.topic, q.key, q.headers, q.body \
      FROM sendoff.inbox_quarantine q \
     WHERE q.consumer = $1::text AND q.requeued_at IS NOT NULL AND q.n > $3::bigint \
       AND (SELECT true FROM sendoff.inbox_quarantine b \
             WHERE b.consumer = q.consumer AND b.line = q.line AND b.n < q.n \
               AND (b.requeued_at IS NULL OR b.n <= $3::bigint) \
             ORDER BY b.n LIMIT 1) IS NULL \
     ORDER BY q.n LIMIT $2::bigint";

/// Puts the entry of consumer $1, source $2 and id $3 into line $4. With $5, it only waits there.
pub(in crate::postgres) const INBOX_PUT_IN_LINE: &str = "UPDATE sendoff.inbox_quarantine q \
        SET line = $4::bigint, reason = CASE WHEN $5::boolean THEN 'held' ELSE q.reason END, \
            requeued_at = CASE WHEN $5 THEN clock_timestamp() ELSE q.requeued_at END \
      WHERE q.consumer = $1::text AND q.source = $2::text AND q.id = $3::text";

/// The first entry of consumer $1 in the lines from $2 to $3.
pub(in crate::postgres) const INBOX_FIRST_IN_LINE: &str = "SELECT q.n, q.reason = 'held' FROM sendoff.inbox_quarantine q \
      WHERE q.consumer = $1::text AND q.line >= $2::bigint AND q.line <= $3::bigint ORDER BY q.line, q.n LIMIT 1";

pub(in crate::postgres) const INBOX_SETTLE: &str =
    "DELETE FROM sendoff.inbox_quarantine WHERE n = $1::bigint AND requeued_at IS NOT NULL";
