//! The store's SQL statements.
//!
//! A statement that uses a partial index names it and repeats its condition verbatim. If the two
//! diverge, SQLite then refuses to prepare the statement instead of scanning the table.

/// SQLite's clock, in microseconds since the Unix epoch, with millisecond resolution.
///
/// SQLite holds Julian days as whole milliseconds, so rounding recovers the exact value.
macro_rules! now {
    () => {
        "CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000"
    };
}

/// Ready rows: the condition of the index `sendoff_outbox_ready`.
macro_rules! is_ready {
    () => {
        "due_at IS NULL AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held"
    };
}

/// Waiting rows: the condition of the index `sendoff_outbox_waiting`.
macro_rules! is_waiting {
    () => {
        "(due_at IS NOT NULL OR retry_at IS NOT NULL) AND quarantined_at IS NULL AND NOT held"
    };
}

/// Blockers: the condition of the index `sendoff_outbox_holders`.
macro_rules! is_blocker {
    () => {
        "(retry_at IS NOT NULL OR quarantined_at IS NOT NULL) AND holds"
    };
}

pub(super) mod backlog;

/// Selects the lowest blocker of the outer query's `sendoff_outbox` row. For the contract, see
/// [`sendoff_core::store::Content::Blocked`].
macro_rules! blocker_of_outer {
    ($column:literal) => {
        concat!(
            "SELECT b.",
            $column,
            " FROM sendoff_outbox b INDEXED BY sendoff_outbox_holders
              WHERE b.key = sendoff_outbox.key
                AND (b.retry_at IS NOT NULL OR b.quarantined_at IS NOT NULL) AND b.holds
                AND (b.seq < sendoff_outbox.seq
                     OR (sendoff_outbox.due_at IS NOT NULL AND sendoff_outbox.retry_at IS NULL
                         AND b.seq <> sendoff_outbox.seq))
              ORDER BY b.seq LIMIT 1"
        )
    };
}

/// Whether the outer query's `sendoff_outbox` row is paused. NULL unless it is parked.
macro_rules! is_paused {
    () => {
        "(SELECT m.mark IN (SELECT 'pause:' || s.kind || ':' || s.name FROM sendoff_pause s)
               FROM sendoff_parked m WHERE m.seq = sendoff_outbox.seq
                AND retry_at = 9223372036854775807)"
    };
}

/// When the lease of a `sendoff_lane` row ends. Its expiry may have been written ahead, so the
/// owner's heartbeat ends it too. A relay that has left has no heartbeat.
macro_rules! lease_end {
    () => {
        "min(lease_until, coalesce(
            (SELECT h.lease_until FROM sendoff_relay h WHERE h.id = owner), lease_until))"
    };
}

pub(super) mod action;
pub(super) mod barrier;
pub(super) mod columns;
pub(super) mod global_order;
pub(super) mod roots;
pub(super) mod sequence;
pub(super) mod statistics;

/// The columns of a fetch. Bodies and headers up to 4 KiB are included. For larger ones only the
/// size is read, from the record header, and [`CONTENT`] reads them once they are known to fit.
/// `?1` says whether any blocker exists.
macro_rules! fetch_columns {
    () => {
        concat!(
            "seq, id, source, topic, key, due_at, retry_at, attempts,
             octet_length(headers) AS headers_bytes,
             octet_length(body) AS body_bytes,
             CASE WHEN octet_length(headers) <= 4096 THEN headers END AS headers_inline,
             CASE WHEN octet_length(body) <= 4096 THEN body END AS body_inline,
             CASE WHEN ?1 AND key IS NOT NULL THEN EXISTS (",
            blocker_of_outer!("seq"),
            ") ELSE 0 END AS blocked, holds,
              created_at"
        )
    };
}

mod admin;
mod browse;
pub(super) mod claim;
mod inbox;
mod pause;
mod retention;
mod stall;
mod step;
mod sweep;
pub(super) use admin::*;
pub(super) use browse::*;
pub(super) use inbox::*;
pub(super) use pause::*;
pub(super) use retention::*;
pub(super) use stall::*;
pub(super) use step::*;
pub(super) use sweep::*;

/// Inserts a message in the caller's transaction, from any language or driver.
///
/// The parameters are id, source, topic, key (text or NULL), headers (a JSON object of strings as
/// text, `{}` for none), body (blob) and due time (microseconds since the Unix epoch, or NULL).
/// An omitted column takes its default. Reusing a source and id fails with a unique violation,
/// even with `OR IGNORE` or `OR REPLACE`.
pub const INSERT_SQL: &str = "INSERT INTO sendoff_outbox \
    (id, source, topic, key, headers, body, due_at) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)";

/// Wraps each of several writes that share a transaction.
pub(super) const SAVEPOINT: &str = "SAVEPOINT sendoff_write";
pub(super) const SAVEPOINT_UNDO: &str = "ROLLBACK TO sendoff_write";
pub(super) const SAVEPOINT_END: &str = "RELEASE sendoff_write";

pub(super) const NOW: &str = concat!("SELECT ", now!());

// Schema.

pub(super) const MIGRATIONS: [&str; 13] = [
    include_str!("migrations/0001_outbox.sql"),
    include_str!("migrations/0002_barrier.sql"),
    concat!(
        include_str!("migrations/0003_keep.sql"),
        include_str!("migrations/0003_pause.sql"),
        include_str!("migrations/0003_policy.sql"),
    ),
    concat!(include_str!("migrations/0004_inbox.sql"), include_str!("migrations/0004_host.sql"),),
    include_str!("migrations/0005_triggers.sql"),
    include_str!("migrations/0006_actions.sql"),
    include_str!("migrations/0007_progress.sql"),
    include_str!("migrations/0008_lease.sql"),
    include_str!("migrations/0009_deliveries.sql"),
    concat!(
        include_str!("migrations/0010_batches.sql"),
        "\n",
        include_str!("migrations/0010_schedules.sql")
    ),
    concat!(
        include_str!("migrations/0011_schedules.sql"),
        "\n",
        include_str!("migrations/0011_batches.sql")
    ),
    concat!(
        include_str!("migrations/0012_deliveries.sql"),
        "\n",
        include_str!("migrations/0012_limits.sql"),
        "\n",
        include_str!("migrations/0012_batches.sql")
    ),
    concat!(
        include_str!("migrations/0013_fence.sql"),
        "\n",
        include_str!("migrations/0013_identity.sql"),
        "\n",
        include_str!("migrations/0013_quarantine.sql"),
        "\n",
        include_str!("migrations/0013_inbox.sql")
    ),
];

pub(super) const VERSION_TABLE: &str = "CREATE TABLE IF NOT EXISTS sendoff_schema_version (
    version INTEGER PRIMARY KEY,
    applied_at INTEGER NOT NULL,
    checksum TEXT NOT NULL
)";

pub(super) const VERSION: &str = "SELECT coalesce(max(version), 0) FROM sendoff_schema_version";

/// Every applied version with the checksum of its migration.
pub(super) const VERSIONS: &str =
    "SELECT version, checksum FROM sendoff_schema_version ORDER BY version";

pub(super) const VERSION_WRITE: &str = concat!(
    "INSERT OR IGNORE INTO sendoff_schema_version (version, applied_at, checksum) VALUES (?1, ",
    now!(),
    ", ?2)"
);

pub(super) const OBJECTS: &str =
    r"SELECT name FROM sqlite_schema WHERE name LIKE 'sendoff\_%' ESCAPE '\'";

/// The objects that the migrations create, in display order.
pub(super) const OBJECTS_NEEDED: [&str; 81] = [
    "sendoff_schema_version",
    "sendoff_outbox",
    "sendoff_outbox_ready",
    "sendoff_outbox_waiting",
    "sendoff_outbox_blockers",
    "sendoff_outbox_holders",
    "sendoff_outbox_stop",
    "sendoff_outbox_held",
    "sendoff_outbox_quarantine",
    "sendoff_message_key",
    "sendoff_outbox_pair",
    "sendoff_outbox_message_key",
    "sendoff_lane",
    "sendoff_relay",
    "sendoff_total",
    "sendoff_barrier",
    "sendoff_barrier_id",
    "sendoff_barrier_end",
    "sendoff_barrier_gone",
    "sendoff_barrier_open",
    "sendoff_barrier_group",
    "sendoff_barrier_member",
    "sendoff_barrier_member_pending",
    "sendoff_barrier_member_failed",
    "sendoff_barrier_member_missing",
    "sendoff_barrier_evidence",
    "sendoff_barrier_evidence_of",
    "sendoff_retention",
    "sendoff_kept",
    "sendoff_kept_time",
    "sendoff_kept_id",
    "sendoff_resent",
    "sendoff_parked",
    "sendoff_parked_mark",
    "sendoff_pause",
    "sendoff_inbox",
    "sendoff_inbox_handled",
    "sendoff_inbox_retention",
    "sendoff_inbox_claim",
    "sendoff_inbox_claim_at",
    "sendoff_inbox_quarantine",
    "sendoff_inbox_quarantine_requeued",
    "sendoff_item",
    "sendoff_item_expiry",
    "sendoff_outbox_due_at",
    "sendoff_inbox_prune",
    "sendoff_action_request",
    "sendoff_action_request_expiry",
    "sendoff_outbox_subscriber",
    "sendoff_outbox_worker",
    "sendoff_outbox_fanned_out",
    "sendoff_outbox_schedule",
    "sendoff_outbox_delivery",
    "sendoff_outbox_delivery_ready",
    "sendoff_outbox_delivery_line",
    "sendoff_outbox_delivery_claim",
    "sendoff_outbox_delivery_state",
    "sendoff_outbox_delivery_id",
    "sendoff_outbox_delivery_key",
    "sendoff_outbox_delivery_subscriber",
    "sendoff_outbox_outcome",
    "sendoff_outbox_outcome_id",
    "sendoff_outbox_outcome_key",
    "sendoff_outbox_outcome_topic",
    "sendoff_outbox_outcome_subscriber",
    "sendoff_outbox_outcome_retention",
    "sendoff_outbox_activity",
    "sendoff_barrier_result",
    "sendoff_outbox_cancel",
    "sendoff_outbox_command",
    "sendoff_outbox_outcome_outcome",
    "sendoff_outbox_result",
    "sendoff_outbox_result_id",
    "sendoff_outbox_result_kept_at",
    "sendoff_outbox_abort",
    "sendoff_outbox_abort_settled_at",
    "sendoff_outbox_delivery_group",
    "sendoff_outbox_limit",
    "sendoff_outbox_limit_changed_at",
    "sendoff_outbox_identity",
    "sendoff_inbox_quarantine_line",
];

// Fetches.

pub(super) const HAS_BLOCKERS: &str = concat!(
    "SELECT EXISTS (SELECT 1 FROM sendoff_outbox INDEXED BY sendoff_outbox_holders WHERE ",
    is_blocker!(),
    ")"
);

pub(super) const READY: &str = concat!(
    "SELECT ",
    fetch_columns!(),
    " FROM sendoff_outbox INDEXED BY sendoff_outbox_ready WHERE ",
    is_ready!(),
    " AND seq > ?2 ORDER BY seq"
);

pub(super) const READY_SEQS: &str = concat!(
    "SELECT seq FROM sendoff_outbox INDEXED BY sendoff_outbox_ready WHERE ",
    is_ready!(),
    " AND seq > ?1 AND seq <= ?2 ORDER BY seq"
);

pub(super) const READY_ONE: &str =
    concat!("SELECT ", fetch_columns!(), " FROM sendoff_outbox WHERE seq = ?2");

/// The held rows of the key `?2` above the seq `?3`, and its blockers, in seq order. `?1` must be
/// false. The last column says whether the row is a blocker.
pub(super) const HELD: &str = concat!(
    "SELECT ",
    fetch_columns!(),
    ", ",
    is_blocker!(),
    " FROM sendoff_outbox INDEXED BY sendoff_outbox_held WHERE key = ?2 AND seq > ?3 AND held
     UNION ALL SELECT ",
    fetch_columns!(),
    ", 1 FROM sendoff_outbox INDEXED BY sendoff_outbox_holders
     WHERE key = ?2 AND seq > ?3 AND NOT held AND ",
    is_blocker!(),
    " ORDER BY 1"
);

/// Waiting rows in due order. Includes rows not yet due, the first of which times the next fetch.
pub(super) const WAITING: &str = concat!(
    "SELECT ",
    fetch_columns!(),
    ", coalesce(retry_at, due_at) AS wait_until
      FROM sendoff_outbox INDEXED BY sendoff_outbox_waiting WHERE ",
    is_waiting!(),
    " ORDER BY coalesce(retry_at, due_at), seq"
);

pub(super) const CONTENT: &str = "SELECT headers, body FROM sendoff_outbox WHERE seq = ?1";

pub(super) const SEQ_LAST: &str =
    "SELECT coalesce((SELECT seq FROM sqlite_sequence WHERE name = 'sendoff_outbox'), 0)";

pub(super) const DATA_VERSION: &str = "PRAGMA data_version";

// Leases.

pub(super) const RELAY_WRITE: &str = "INSERT INTO sendoff_relay
    (id, lease_until, started_at, host, boot_id, pid, pid_started, version, target, lease_us)
    VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?2 - ?3)
    ON CONFLICT (id) DO UPDATE SET lease_until = ?2, lease_us = ?2 - ?3, target = ?9";

/// Cuts each heartbeat to its own duration from `?1`, in case the clock was set back.
pub(super) const RELAYS_SHORTEN: &str =
    "UPDATE sendoff_relay SET lease_until = ?1 + lease_us WHERE lease_until > ?1 + lease_us";

/// The lane's lease ends with its owner's heartbeat or, if the owner has left, at `?1`. Nothing is
/// written while the heartbeat still runs at `?2`.
pub(super) const LANE_SHORTEN: &str = "UPDATE sendoff_lane SET lease_until = min(lease_until,
        coalesce((SELECT r.lease_until FROM sendoff_relay r WHERE r.id = owner), ?1))
      WHERE NOT EXISTS (SELECT 1 FROM sendoff_relay r WHERE r.id = owner AND r.lease_until > ?2)";

/// Takes back what was written ahead for relay `?1`.
pub(super) const LANE_END_WITH_HEARTBEAT: &str =
    concat!("UPDATE sendoff_lane SET lease_until = ", lease_end!(), " WHERE owner = ?1");

pub(super) const RELAY_DELETE: &str = "DELETE FROM sendoff_relay WHERE id = ?1";

pub(super) const RELAYS_LAPSED_DELETE: &str = "DELETE FROM sendoff_relay WHERE lease_until <= ?1";

pub(super) const RELAYS_OF_THIS_MACHINE: &str = "SELECT id, pid, pid_started FROM sendoff_relay
    WHERE host = ?1 AND boot_id = ?2 AND id <> ?3";

pub(super) const HEARTBEATS: &str = "SELECT id, target, lease_until FROM sendoff_relay WHERE lease_until > ?1 ORDER BY id LIMIT 1000";

pub(super) const RELAYS_COUNT: &str = "SELECT count(*) FROM sendoff_relay WHERE lease_until > ?1";

pub(super) const LANE: &str =
    "SELECT owner, epoch, lease_until, floor FROM sendoff_lane WHERE lane = 0";

pub(super) const LANE_RELEASE: &str = "UPDATE sendoff_lane SET owner = NULL, floor = ?3
    WHERE lane = 0 AND owner = ?1 AND epoch = ?2";

/// Stores the low watermark `?3` and the expiry `?5`, unless the stored ones will do.
pub(super) const LANE_EXTEND: &str = "UPDATE sendoff_lane SET floor = ?3, lease_until = ?5
    WHERE lane = 0 AND owner = ?1 AND epoch = ?2
      AND (floor <> ?3 OR lease_until NOT BETWEEN ?4 AND ?5)";

pub(super) const LANE_RENEW: &str = "UPDATE sendoff_lane SET lease_until = ?3
    WHERE lane = 0 AND owner = ?1 AND lease_until NOT BETWEEN ?2 AND ?3";

pub(super) const LANE_TAKE: &str = "UPDATE sendoff_lane
    SET owner = ?1, epoch = epoch + 1, lease_until = ?2 WHERE lane = 0";

// Settlements.

pub(super) const LANE_HELD_BY: &str =
    "SELECT epoch FROM sendoff_lane WHERE lane = 0 AND owner = ?1";

/// Deletes row ?1, unless its id differs from ?2. A restore may give a seq to another message.
pub(super) const PUBLISHED: &str =
    "DELETE FROM sendoff_outbox WHERE seq = ?1 AND (?2 IS NULL OR CAST(id AS TEXT) = ?2)";

pub(super) const PUBLISHED_COUNT: &str = concat!(
    "UPDATE sendoff_total SET published = published + ?1, published_at = ",
    now!(),
    " WHERE one = 1 AND ?1 > 0"
);

pub(super) const RETRY: &str = "UPDATE sendoff_outbox
    SET retry_at = ?2, attempts = ?3, last_error = ?4, held = 0, holds = ?5
    WHERE seq = ?1";

pub(super) const QUARANTINE: &str = "UPDATE sendoff_outbox
    SET quarantined_at = coalesce(quarantined_at, ?2),
        quarantine_reason = coalesce(quarantine_reason, ?3),
        last_error = ?4, retry_at = NULL, held = 0, holds = ?5
    WHERE seq = ?1";

/// Holds a row only if its blocker still exists, since nothing else would release it.
pub(super) const HOLD: &str = concat!(
    "UPDATE sendoff_outbox SET held = 1
      WHERE seq = ?1 AND key IS NOT NULL AND quarantined_at IS NULL AND EXISTS (",
    blocker_of_outer!("seq"),
    ")"
);

pub(super) const HAS_SUBSCRIBERS: &str = "SELECT 1 FROM sendoff_outbox_subscriber";

/// The next ready rows with their keys (as blobs), to find a failed row's followers among them.
pub(super) const FOLLOWERS: &str = concat!(
    "SELECT seq, CAST(key AS BLOB) FROM sendoff_outbox INDEXED BY sendoff_outbox_ready WHERE ",
    is_ready!(),
    " AND seq > ?1 ORDER BY seq LIMIT ?2"
);

pub(super) const HOLD_FOLLOWER: &str = "UPDATE sendoff_outbox SET held = 1 WHERE seq = ?1";

/// The lowest blocker of the key `?1`, given as a blob.
pub(super) const BLOCKER_FIRST: &str = concat!(
    "SELECT min(seq) FROM sendoff_outbox INDEXED BY sendoff_outbox_holders
      WHERE key = CAST(?1 AS TEXT) AND ",
    is_blocker!()
);

/// The held rows of the key `?1` that nothing blocks. `?2` is its lowest blocker, or NULL. A row
/// waits for lower blockers, so these are the rows up to `?2`, which may itself be held. A delayed
/// row on its first attempt waits for any blocker.
macro_rules! is_stuck {
    () => {
        "key = CAST(?1 AS TEXT) AND held AND seq <= coalesce(?2, 9223372036854775807)
           AND (?2 IS NULL OR due_at IS NULL OR retry_at IS NOT NULL)"
    };
}

pub(super) const STUCK_COUNT: &str = concat!(
    "SELECT count(*) FROM sendoff_outbox INDEXED BY sendoff_outbox_held WHERE ",
    is_stuck!()
);

/// Releases all unblocked held rows of a key.
pub(super) const RELEASE: &str = concat!(
    "UPDATE sendoff_outbox INDEXED BY sendoff_outbox_held SET held = 0 WHERE ",
    is_stuck!()
);

/// Makes the first unblocked held row of a key its blocker, with the retry time `?3`.
pub(super) const PROMOTE: &str = concat!(
    "UPDATE sendoff_outbox SET held = 0, retry_at = ?3, holds = 1 WHERE seq = (
        SELECT seq FROM sendoff_outbox INDEXED BY sendoff_outbox_held WHERE ",
    is_stuck!(),
    " ORDER BY seq LIMIT 1)"
);

pub(super) const FLOOR_DOWN: &str = "UPDATE sendoff_lane SET floor = min(floor, ?1) WHERE lane = 0";

pub(super) const HAS_HELD: &str = "SELECT EXISTS (
    SELECT 1 FROM sendoff_outbox INDEXED BY sendoff_outbox_held WHERE held)";

pub(super) const KEY_HAS_HELD: &str = "SELECT EXISTS (
    SELECT 1 FROM sendoff_outbox INDEXED BY sendoff_outbox_held WHERE key = ?1 AND held)";

/// The next key in order that has held rows, as a blob.
pub(super) const HELD_KEY_AFTER: &str =
    "SELECT CAST(key AS BLOB) FROM sendoff_outbox INDEXED BY sendoff_outbox_held
      WHERE held AND key > CAST(?1 AS TEXT) ORDER BY key LIMIT 1";

/// The first key in order that has held rows, as a blob.
pub(super) const HELD_KEY_FIRST: &str =
    "SELECT CAST(key AS BLOB) FROM sendoff_outbox INDEXED BY sendoff_outbox_held
      WHERE held AND key IS NOT NULL ORDER BY key LIMIT 1";
