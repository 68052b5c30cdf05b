//! The SQL of the PostgreSQL store, except the migrations.
//!
//! Names are always qualified, so the search path does not matter. The relay's plans must not
//! depend on statistics, because the outbox can grow from empty to a million rows long before it is
//! analyzed. So rows are reached through LATERAL subqueries that cannot be flattened (LIMIT,
//! OFFSET 0) or by `seq = ANY (array)`. Statements avoid joins that could be reordered and
//! conditions that another index could serve (hence `held IS NOT FALSE`).

use std::time::Duration;

use super::schema_name::SchemaName;

/// A row that blocks other rows of its key. Exactly the predicate of the holders index.
macro_rules! blocks {
    ($b:literal) => {
        concat!(
            "(coalesce(",
            $b,
            ".retry_at, ",
            $b,
            ".quarantined_at) IS NOT NULL AND ",
            $b,
            ".holds)"
        )
    };
}

/// Whether the outbox has subscribers. Those whose copies are not converted yet count too.
macro_rules! is_subscribed {
    () => {
        "((SELECT true FROM sendoff.outbox_subscriber s WHERE strpos(s.name, '.') = 0 ORDER BY s.name LIMIT 1) \
          IS NOT NULL OR sendoff.outbox_has_unconverted_copies())"
    };
}

/// Not delayed, retrying, held or quarantined. Exactly the ready index's predicate.
///
/// Read a lane with a row comparison and `ORDER BY lane, seq`, which only this index can serve.
/// With an equality and statistics of one hot lane, the planner scans the primary key for every
/// lane. Also select a one-row `generate_series`. The planner expects 1,000 rows from it, so the
/// LIMIT favours the ordered scan over a sort even if the statistics say that the table is empty.
macro_rules! is_ready {
    ($o:literal) => {
        concat!(
            $o,
            ".due_at IS NULL AND ",
            $o,
            ".retry_at IS NULL AND ",
            $o,
            ".quarantined_at IS NULL AND NOT ",
            $o,
            ".held"
        )
    };
}

/// Exactly the waiting index's predicate.
macro_rules! is_waiting {
    ($o:literal) => {
        concat!(
            "(",
            $o,
            ".due_at IS NOT NULL OR ",
            $o,
            ".retry_at IS NOT NULL) AND ",
            $o,
            ".quarantined_at IS NULL AND NOT ",
            $o,
            ".held"
        )
    };
}

/// A retrying row that blocks global order. Exactly the predicate of the `outbox_stop` index.
macro_rules! is_stop {
    ($o:literal) => {
        concat!(
            $o,
            ".retry_at IS NOT NULL AND ",
            $o,
            ".quarantined_at IS NULL AND NOT ",
            $o,
            ".held AND ",
            $o,
            ".holds"
        )
    };
}

/// Whether the key of row `o` has a held row with a seq below `$before`. With that bound inside the
/// subquery, the planner scans the primary key once one key has most of the rows.
macro_rules! is_behind_held {
    ($and:literal, $before:literal) => {
        concat!(
            "((SELECT b.seq FROM sendoff.outbox b \
                WHERE b.held AND b.lane = o.lane AND b.key >= o.key AND b.key <= o.key",
            $and,
            " ORDER BY b.key, b.seq LIMIT 1) < ",
            $before,
            ") IS TRUE"
        )
    };
}

/// Whether row `o` must wait for a row of its key with a seq below `$before`.
///
/// The two uncorrelated EXISTS run once per fetch, usually on an empty index. Rows are checked
/// individually only if one is true. Held rows also block, so that a new row cannot overtake the
/// rest while a long queue of held rows is released in steps.
macro_rules! is_blocked {
    ($before:literal) => {
        is_blocked!(
            $before,
            concat!("EXISTS (SELECT 1 FROM sendoff.outbox b WHERE ", blocks!("b"), ")"),
            "EXISTS (SELECT 1 FROM sendoff.outbox b WHERE b.held)"
        )
    };
    // For statements with narrower checks for any blocker and any held row.
    ($before:literal, $blocks:expr, $held:expr) => {
        concat!(
            "(o.key IS NOT NULL AND ((",
            $blocks,
            " AND EXISTS ( \
                  SELECT 1 FROM sendoff.outbox b WHERE ",
            blocks!("b"),
            " \
                     AND b.lane = o.lane AND b.key = o.key AND b.seq < ",
            $before,
            ")) OR (",
            $held,
            " AND ",
            is_behind_held!("", $before),
            // A row that is due for the first time waits for retrying rows, not the reverse.
            " AND (o.retry_at IS NULL OR ",
            is_behind_held!(" AND (b.due_at IS NULL OR b.retry_at IS NOT NULL)", $before),
            "))))"
        )
    };
}

/// The first `$limit` held rows of each key in `k` (lane, key) that are no longer blocked, in seq
/// order. `$but` and `$but_held` exclude blockers and held rows that are being deleted.
/// A row that is itself a blocker waits
/// only for earlier ones. A row that is due for the first time waits for any.
///
/// The key is matched by a range, because with an equality the primary key would also satisfy the
/// order and the planner could scan the whole table for one row. After a range, a bound on seq
/// cannot end the scan, so the lowest held row is checked first.
macro_rules! stuck_rows {
    ($but:literal, $limit:literal) => {
        stuck_rows!($but, "", $limit)
    };
    ($but:literal, $but_held:literal, $limit:literal) => {
        concat!(
            "SELECT k.lane, k.key, f.seq, f.n FROM k \
               LEFT JOIN LATERAL ( \
                 SELECT b.seq AS first FROM sendoff.outbox b \
                  WHERE b.lane = k.lane AND b.key = k.key AND ",
            blocks!("b"),
            $but,
            "     ORDER BY b.seq LIMIT 1) AS m ON true \
              CROSS JOIN LATERAL ( \
                SELECT h.seq, row_number() OVER () AS n FROM ( \
                    SELECT o.seq FROM sendoff.outbox o \
                     WHERE o.held AND o.lane = k.lane AND o.key >= k.key AND o.key <= k.key \
                       AND o.seq <= coalesce(m.first, 9223372036854775807) \
                       AND (m.first IS NULL OR m.first >= ( \
                            SELECT x.seq FROM sendoff.outbox x \
                             WHERE x.held AND x.lane = k.lane AND x.key >= k.key AND x.key <= k.key \
                             ORDER BY x.key, x.seq LIMIT 1)) \
                       AND o.quarantined_at IS NULL",
            $but_held,
            " AND (m.first IS NULL OR o.due_at IS NULL OR o.retry_at IS NOT NULL) \
                     ORDER BY o.key, o.seq LIMIT ",
            $limit,
            ") AS h) AS f"
        )
    };
}

/// The state of outbox row `o`, as `Place::as_str` names it. A row that was parked resumes with a retry
/// time, although it may never have failed.
macro_rules! place {
    () => {
        "CASE WHEN o.seq IS NULL THEN 'gone' WHEN o.quarantined_at IS NOT NULL THEN 'quarantined' \
              WHEN o.held THEN 'held' \
              WHEN o.parked IN (SELECT 'pause:' || p.kind || ':' || p.name FROM sendoff.pause p) \
              THEN 'paused' \
              WHEN o.parked IS NOT NULL THEN 'postponed' \
              WHEN o.retry_at IS NOT NULL AND o.attempts = 0 AND o.last_error IS NULL THEN 'ready' \
              WHEN o.retry_at IS NOT NULL THEN 'retrying' \
              WHEN o.due_at > now() THEN 'due_later' ELSE 'ready' END"
    };
}

/// A column of the first blocker that row `o` waits for.
macro_rules! blocker_of_outer {
    ($column:literal) => {
        concat!(
            "(SELECT b.",
            $column,
            " FROM sendoff.outbox b \
               WHERE b.lane = o.lane AND b.key >= o.key AND b.key <= o.key AND b.seq <> o.seq AND ",
            blocks!("b"),
            "    AND (b.seq < o.seq OR (o.due_at IS NOT NULL AND o.retry_at IS NULL)) \
               ORDER BY b.key, b.seq LIMIT 1)"
        )
    };
}

/// The state of outbox row `o` and, if it is held, the id of its blocker.
macro_rules! place_and_holder {
    () => {
        concat!(place!(), ", CASE WHEN o.held THEN ", blocker_of_outer!("id"), " END")
    };
}

/// An array of the seqs in `$rows` that no other session has locked. A later call gets the rest.
macro_rules! unlocked {
    ($rows:literal) => {
        concat!(
            "ARRAY(SELECT u.seq FROM sendoff.outbox u WHERE u.seq = ANY (ARRAY(SELECT seq FROM ",
            $rows,
            ")) FOR NO KEY UPDATE SKIP LOCKED)"
        )
    };
}

/// Like `SKIP LOCKED`, which needs the UPDATE privilege. It misses a lock that several transactions
/// share; the statement then times out.
macro_rules! is_unlocked {
    () => {
        "xmax <> ALL (ARRAY(SELECT l.transactionid FROM pg_catalog.pg_locks l \
                             WHERE l.transactionid IS NOT NULL))"
    };
}

/// Whether lane `l` is leased. Its `lease_until` may have been written ahead, so the lease also
/// ends with the owner's heartbeat. A relay that is leaving has no heartbeat.
macro_rules! is_leased {
    () => {
        "(l.lease_until > now() AND l.owner <> ALL (ARRAY( \
            SELECT h.id FROM sendoff.relay h WHERE h.lease_until <= now())))"
    };
}

/// The assignments that requeue row `o`. With a retry time it blocks later rows of its key and is
/// fetched regardless of the low watermark. A row that an operator quarantined before it was due is
/// delayed again instead. Any other has been due, even if the clock was set back since.
macro_rules! requeued {
    () => {
        "quarantined_at = NULL, quarantine_reason = NULL, attempts = 0, \
         retry_at = CASE WHEN o.due_at > now() AND o.quarantine_reason = 'operator' THEN NULL ELSE now() END, \
         holds = o.holds OR o.quarantine_reason IS NOT DISTINCT FROM 'operator'"
    };
}

#[macro_use]
pub(super) mod ownership;

pub(super) mod action;
mod admin;
mod backlog;
mod barrier;
pub(super) mod browse;
mod counts;
pub(super) mod delivery;
mod doctor;
pub(super) mod emit;
mod inbox;
mod insert;
mod lease;
mod retention;
#[macro_use]
mod fetch;
#[macro_use]
mod fetch_global;
#[macro_use]
mod fetch_roots;
mod pause;
pub(super) mod printed;
#[macro_use]
pub(super) mod publication;
mod roles;
mod schema;
pub(super) mod sequence;
#[macro_use]
mod settle;
mod stall;
mod step;
// Declared after the modules whose macros it uses.
mod claim;
mod tail;
pub(super) mod wal;
pub(super) mod wal_waits;

pub(super) use admin::{COUNT_STUCK, DISCARD, FIND, HOLDERS, QUARANTINED, REQUEUE, REQUEUE_LISTED};
pub(super) use backlog::BACKLOG;
pub(super) use barrier::*;
pub(super) use browse::{ACTIVITY, BY_INDEX, QUARANTINE_GROUPS};
pub(super) use claim::{CLAIM, CLAIM_MARK, FENCE_LAPSED, FIRST_DUE, claim_setup};
pub(super) use counts::{STATS, STATS_CAPPED};
pub(super) use doctor::{
    EXAMINE_LOST_PARTITIONS, EXAMINE_PROBLEM_IDS, EXAMINE_PUBLICATIONS, EXAMINE_PUBLISHERS,
    EXAMINE_RELAYS, EXAMINE_RIGHTS, EXAMINE_SERVER, EXAMINE_STANDBYS, EXAMINE_TABLES,
    EXAMINE_TRANSACTIONS, EXAMINE_WAKE_ON_SEND,
};
pub(super) use fetch::{
    ANY_WORK, ASSIGN_ALL_LANES, ASSIGN_LANES, FETCH_HELD, FETCH_QUICK, FETCH_READY,
    FETCH_READY_SMALL, FETCH_WAITING, LAST_SEQ, OPEN_SENDERS, STILL_OPEN,
};
pub(super) use fetch_global::FETCH_GLOBAL;
pub(super) use fetch_roots::{
    FETCH_ROOTS, FETCH_ROOTS_READY, HAS_ROOTS_INDEX, ROOTS_INDEX, ROOTS_INDEXER,
};
pub(super) use inbox::{
    ADMIT, BEFORE_HANDLER, INBOX_CLAIM, INBOX_CLAIM_EXTEND, INBOX_CLAIM_FORGET,
    INBOX_CLAIM_RELEASE, INBOX_CLAIM_REMEMBER, INBOX_CLAIM_SEEN, INBOX_DISCARD,
    INBOX_FIRST_IN_LINE, INBOX_PUT_IN_LINE, INBOX_QUARANTINE, INBOX_QUARANTINED, INBOX_REQUEUE,
    INBOX_REQUEUED, INBOX_RETENTION, INBOX_RETENTION_WRITE, INBOX_SETTLE, LOAD_CHECKPOINT,
    SAVE_CHECKPOINT, STEP_SETTINGS, SWEEP_INBOX,
};
pub(super) use insert::INSERT_MANY;
pub use insert::INSERT_SQL;
#[cfg(feature = "diesel-async-0_9")]
pub(super) use insert::{INSERT_MANY_PLAIN, INSERT_PLAIN};
#[cfg(feature = "sea-orm-2")]
pub(super) use insert::{INSERT_ROWS_MAX, insert_rows};
pub(super) use lease::{
    HEARTBEATS, LEASE, LEASE_LOCK, RELEASE_ORPHANED_HOLDS, RENEW_HEARTBEAT, SHORTEN_LEASES,
    SWEEP_COUNTERS, SWEEP_KEYS, SWEEP_RELAYS, end_frozen, lease_lock,
};
pub(super) use pause::{HAS_PAUSES, PAUSE, PAUSE_STATUSES, RESUME, RESUME_PARKED};
pub(super) use retention::{
    RESEND, RETAINED, RETAINED_NEWEST, RETENTION, RETENTION_WRITE, ROTATE_PARTITIONS, SWEEP_RESENT,
};
pub(super) use roles::{
    ACKER, CANCELLER, CONSUMER, COORDINATOR, EMITTER, GUARD_BARRIERS, HOST, OPERATOR, OUR_OBJECTS,
    RELAY, RESET_RELAY, RESET_ROLE, ROLES_RIGHTS, UNGUARD_BARRIERS, UNGUARDED_WRITERS, WRITER,
};
pub(super) use schema::{
    SCHEMA_CHANGED, SCHEMA_EXISTS, SCHEMA_MISSING, SCHEMA_RECORD, SCHEMA_USABLE, SCHEMA_VERSION,
    migration_lock,
};
pub(super) use settle::{
    HOLD, HOLD_FOLLOWERS, PROMOTE, RELEASE, SETTLE, SETTLE_PUBLISHED, SETTLE_PUBLISHED_RETAINING,
    SETTLE_RETAINING,
};
pub(super) use stall::{
    DELIVERY_HOLDERS, DELIVERY_LOCKERS, LOCKED_DELIVERIES, STALL_ACCESS, STALL_LOCKS,
    STALL_PROGRESS, STALL_SCHEMA, STALL_SETTINGS, advisory_locks, lock_timeout,
};
pub(super) use step::{
    BEGIN_SNAPSHOT, ITEM, ITEMS, ITEMS_ALL, ITEMS_DELETE, ITEMS_PUT, ITEMS_SWEEP,
    SUBSCRIBER_ITEMS_DELETE, SUBSCRIBERS_TENANT, item_lock,
};
pub(super) use tail::{BODIES, RECENT};

/// Each schema has its own wake-up channel.
pub(super) fn listen(schema: &SchemaName) -> String {
    format!("LISTEN {}", schema.channel())
}

pub(super) fn notify(schema: &SchemaName) -> String {
    format!("NOTIFY {}", schema.channel())
}

/// Sends the payload $2 on the channel of the schema $1, unless a stuck listener is filling the server's queue.
pub(super) const NOTIFY_IF_ROOM: &str = "SELECT pg_notify($1::text || '_outbox', $2::text), \
        set_config('synchronous_commit', 'off', true) WHERE pg_notification_queue_usage() < 0.01";

/// The trigger of `wake_on_send` notifies only without a lock timeout. The statement timeout still bounds each wait.
pub(super) const ALLOW_WAKE: &str = "SET LOCAL lock_timeout = 0";

/// Like [`ALLOW_WAKE`], for the end of a handler's transaction, whose commit may also wait for deferred constraints.
/// So it needs `wake_on_send` to be on, and leaves a timeout that the handler or its role has chosen.
pub(super) fn allow_wake_after_handler(schema: &SchemaName, own_timeout: Duration) -> String {
    schema.sql_of(format!(
        "SELECT pg_catalog.set_config('lock_timeout', NULL, true) FROM pg_catalog.pg_trigger t \
          WHERE t.tgrelid = pg_catalog.to_regclass('sendoff.outbox') AND t.tgname = 'outbox_wake' \
            AND pg_catalog.current_setting('lock_timeout')::interval = interval '{} ms'",
        own_timeout.as_millis()
    ))
}

/// Returns a row if the database lacks the schema. It needs no privilege.
pub(super) const LACKS_SCHEMA: &str = "SELECT WHERE to_regnamespace('sendoff') IS NULL";

pub(super) const HEARTBEAT: &str = "SELECT 1";

pub(super) const RESET_ALL: &str = "RESET ALL";

pub(super) const BEGIN: &str = "BEGIN";
pub(super) const COMMIT: &str = "COMMIT";
pub(super) const ROLLBACK: &str = "ROLLBACK";
/// The two times are equal only in a transaction's first command.
pub(super) const IS_IN_TRANSACTION: &str =
    "SELECT statement_timestamp() <> transaction_timestamp()";
/// For pooled connections, whose default isolation level cannot be set.
pub(super) const BEGIN_COMMITTED: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";

/// A connection's first query: [`SERVER`] and the backend's process id, then the schema version if
/// requested. Its settings are local, since the connection may belong to a pooler.
pub(super) fn first_query(settings: &[(&str, String)], with_schema: bool) -> String {
    let (locals, schema) = (set_local(settings), if with_schema { SCHEMA_VERSION } else { "" });
    format!(
        "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; {locals}; {SERVER}, pg_backend_pid(); {schema}"
    )
}

/// Sets up a connection that no other client shares. That recurs whenever it changes its purpose, so it is one statement.
pub(super) fn session(settings: &[(&str, String)]) -> String {
    let isolation = [("default_transaction_isolation", "read committed".to_owned())];
    let calls = settings
        .iter()
        .chain(&isolation)
        .map(|(name, value)| format!("pg_catalog.set_config('{name}', '{value}', false)"));

    format!("SELECT {}", Vec::from_iter(calls).join(", "))
}

/// Like [`session`], for a new connection. Its default may be serializable, in which a standby runs no query.
pub(super) fn new_session(settings: &[(&str, String)]) -> String {
    format!("SET TRANSACTION ISOLATION LEVEL READ COMMITTED; {}", session(settings))
}

/// Turns off the timeouts that only newer servers have. [`bounds`] limits our calls instead.
pub(super) fn newer_timeouts(version: u32) -> impl Iterator<Item = (&'static str, String)> {
    let known = [("idle_session_timeout", 140_000), ("transaction_timeout", 170_000)].into_iter();
    known.filter(move |(_, since)| version >= *since).map(|(name, _)| (name, "0".to_owned()))
}

/// The commands that deallocate what the driver has prepared in this transaction, or NULL.
pub(super) const DEALLOCATIONS: &str = "SELECT string_agg('DEALLOCATE ' || name, '; ') \
      FROM pg_catalog.pg_prepared_statements \
     WHERE name ~ '^s[0-9]+$' AND prepare_time >= transaction_timestamp()";

/// One row: version, encoding, commit durability, standby, read-only, and start time.
pub(super) const SERVER: &str = "SELECT current_setting('server_version_num'), \
     current_setting('server_encoding'), current_setting('synchronous_commit'), pg_is_in_recovery(), \
     current_setting('transaction_read_only'), extract(epoch FROM pg_postmaster_start_time())";

/// A relay's transactions are pipelined, so an idle one has lost its client while locking lanes
/// that other relays need.
const RELAY_IDLE: Duration = Duration::from_secs(2);

/// Applies settings to one transaction. Unlike a `SELECT`, this leaves a handler free to choose its isolation level.
pub(super) fn set_local(settings: &[(&str, String)]) -> String {
    let settings: Vec<String> =
        settings.iter().map(|(name, value)| format!("SET LOCAL {name} = {value}")).collect();
    settings.join("; ")
}

/// Returns the settings for relay statements.
pub(super) fn relay_settings(timeout: Duration) -> Vec<(&'static str, String)> {
    let mut settings = bounds(timeout, RELAY_IDLE.min(timeout));
    settings.extend(
        [
            ("plan_cache_mode", "force_generic_plan"),
            ("max_parallel_workers_per_gather", "0"),
            ("enable_seqscan", "off"),
            ("enable_bitmapscan", "off"),
        ]
        .map(|(name, value)| (name, value.to_owned())),
    );
    settings
}

/// Returns the settings for admin statements.
pub(super) fn admin_settings(timeout: Duration) -> Vec<(&'static str, String)> {
    bounds(timeout, timeout)
}

/// Returns the settings for statements on external tables, which keep the user's search path.
pub(super) fn external_settings(timeout: Duration) -> Vec<(&'static str, String)> {
    let mut settings = bounds(timeout, timeout);
    settings.retain(|(name, _)| *name != "search_path");
    settings
}

/// Sets timeouts, so that the server ends work that the client has abandoned, and a fixed search
/// path, so that SQL operators in other schemas cannot shadow the built-in ones.
fn bounds(timeout: Duration, idle: Duration) -> Vec<(&'static str, String)> {
    let millis = timeout.as_millis().to_string();
    vec![
        ("statement_timeout", millis.clone()),
        ("lock_timeout", millis),
        ("idle_in_transaction_session_timeout", idle.as_millis().to_string()),
        ("search_path", "pg_catalog, pg_temp".to_owned()),
        ("client_min_messages", "warning".to_owned()),
        ("standard_conforming_strings", "on".to_owned()),
        // Small tables without statistics look costly, and compiling then takes far longer than the query.
        ("jit", "off".to_owned()),
    ]
}
