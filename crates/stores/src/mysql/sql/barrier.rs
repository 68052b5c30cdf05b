//! Statements on barriers.
//!
//! Locking statements name the primary key, so that they lock no other barrier's rows or gaps.

use sendoff_core::barrier::{Page, Which};

use super::trigger::Keys;
use super::{IS_OF_KEY, NOW};
use crate::sql::barrier::batch::select_is_batch;
use crate::sql::barrier::header::header_columns;
use crate::sql::barrier::tasks::select_nested;

/// A member's `state` once it is resolved. Until then it is a generation of the barrier.
pub(in crate::mysql) const SUCCEEDED: i64 = -1;
pub(in crate::mysql) const FAILED: i64 = -2;

pub(in crate::mysql) const SAVEPOINT: &str = "SAVEPOINT sendoff_barrier";
pub(in crate::mysql) const RELEASE: &str = "RELEASE SAVEPOINT sendoff_barrier";
pub(in crate::mysql) const ROLLBACK: &str = "ROLLBACK TO SAVEPOINT sendoff_barrier";

pub(in crate::mysql) fn now() -> String {
    format!("SELECT {NOW}")
}

// The barrier's own rows.

/// Locks an id whether or not it exists. `SELECT ... FOR UPDATE` would lock the gap around a
/// missing id, and two transactions that create different barriers would deadlock.
pub(in crate::mysql) const LOCK: &str = "INSERT INTO sendoff_barrier_lock (lock_tenant, lock_id)
    VALUES (?, ?) ON DUPLICATE KEY UPDATE barrier = barrier";

/// Deletes the row that [`LOCK`] inserted. Its lock lasts until the transaction ends.
pub(in crate::mysql) const DELETE_UNUSED_LOCK: &str =
    "DELETE FROM sendoff_barrier_lock WHERE lock_tenant = ? AND lock_id = ? AND barrier IS NULL";

pub(in crate::mysql) const SET_CURRENT: &str =
    "INSERT INTO sendoff_barrier_lock (lock_tenant, lock_id, barrier) VALUES (?, ?, ?)
     ON DUPLICATE KEY UPDATE barrier = ?";

macro_rules! select_header {
    ($from:literal) => {
        concat!(
            "SELECT no, ",
            header_columns!(),
            ", generation, last_ack_at, tallies, writer = CONNECTION_ID() FROM ",
            $from
        )
    };
}

/// The latest committed header, whatever the transaction's snapshot.
pub(in crate::mysql) const LOCKED_HEADER: &str = select_header!(
    "sendoff_barrier_lock STRAIGHT_JOIN sendoff_barrier FORCE INDEX (PRIMARY) ON no = barrier
      WHERE lock_tenant = ? AND lock_id = ? FOR UPDATE"
);

pub(in crate::mysql) const HEADER: &str = select_header!(
    "sendoff_barrier FORCE INDEX (by_id) WHERE tenant = ? AND id = ? ORDER BY no DESC LIMIT 1"
);

pub(in crate::mysql) const INSERT: &str = concat!(
    "INSERT INTO sendoff_barrier (",
    header_columns!(),
    ") VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
);

pub(in crate::mysql) const INSERTED: &str = "SELECT LAST_INSERT_ID()";

pub(in crate::mysql) const INSERT_STATE: &str =
    "INSERT INTO sendoff_barrier_state (barrier, state_value) VALUES (?, ?)";

pub(in crate::mysql) const INSERT_SENTINEL: &str =
    "INSERT INTO sendoff_barrier_member (barrier, name, grp, state) VALUES (?, '', '', 0)";

pub(in crate::mysql) const SAVE_COUNTS: &str = "UPDATE sendoff_barrier
    SET generation = ?, last_ack_at = ?, tallies = ?, writer = CONNECTION_ID() WHERE no = ?";

/// A locking read sees the latest committed rows instead of the transaction's snapshot.
fn lock_clause(latest: bool) -> &'static str {
    if latest { "LOCK IN SHARE MODE" } else { "" }
}

pub(in crate::mysql) fn state_value(latest: bool) -> String {
    format!(
        "SELECT state_value FROM sendoff_barrier_state WHERE barrier = ? {}",
        lock_clause(latest)
    )
}

/// Never a locking read, which would block senders.
pub(in crate::mysql) fn in_outbox(keys: Keys) -> String {
    format!(
        "SELECT 1 FROM {} k STRAIGHT_JOIN sendoff_outbox o ON {IS_OF_KEY}
          WHERE k.source = ? AND k.id = ?
         UNION ALL SELECT 1 FROM sendoff_outbox_delivery FORCE INDEX (by_id) WHERE source = ? AND id = ?",
        keys.table()
    )
}

pub(in crate::mysql) const LIST: &str =
    "SELECT DISTINCT id FROM sendoff_barrier FORCE INDEX (by_id)
    WHERE tenant = ? AND id > ? ORDER BY id LIMIT ?";

/// The key, then the parameters of `CommandStore::commands`. No index has the key, but the lane rules
/// out most rows without reading them.
pub(in crate::mysql) const COMMANDS: &str =
    "SELECT seq, topic, body FROM sendoff_outbox FORCE INDEX (queue)
      WHERE state IN ('ready', 'waiting', 'held', 'parked') AND lane = CRC32(?) % 64
        AND `key` = ? AND LOCATE(CAST(? AS BINARY), topic) = 1 AND seq > ? AND created_at <= ?
        AND due_at IS NULL
      ORDER BY seq LIMIT ?";

pub(in crate::mysql) const COMMAND_KEYS: &str =
    "SELECT DISTINCT `key` FROM sendoff_outbox FORCE INDEX (queue)
      WHERE state IN ('ready', 'waiting', 'held', 'parked')
        AND LOCATE(CAST(? AS BINARY), topic) = 1 AND created_at <= ? AND due_at IS NULL";

pub(in crate::mysql) const NESTED: &str =
    select_nested!(" STRAIGHT_JOIN", "FORCE INDEX (by_expiry)", "p.expires_at >= c.expires_at");

// Members.

fn repeated(item: &str, count: usize) -> String {
    vec![item; count].join(", ")
}

pub(in crate::mysql) fn add(count: usize) -> String {
    let rows = repeated("(?, ?, ?, ?)", count);
    format!("INSERT IGNORE INTO sendoff_barrier_member (barrier, name, grp, state) VALUES {rows}")
}

/// Parameters: generation, barrier, names.
pub(in crate::mysql) fn find(count: usize) -> String {
    format!(
        "SELECT name, grp, resolved_at, outcome, channel, state >= 0 AND state < ?
           FROM sendoff_barrier_member FORCE INDEX (PRIMARY)
          WHERE barrier = ? AND name IN ({}) {}",
        repeated("?", count),
        lock_clause(true)
    )
}

/// Parameters: barrier, the channel to ignore.
pub(in crate::mysql) fn any_failed() -> String {
    format!(
        "SELECT 1 FROM sendoff_barrier_member FORCE INDEX (PRIMARY)
          WHERE barrier = ? AND state = {FAILED} AND channel <> ? LIMIT 1 {}",
        lock_clause(true)
    )
}

/// Overwrites existing members.
pub(in crate::mysql) fn overwrite(count: usize) -> String {
    format!(
        "INSERT INTO sendoff_barrier_member (barrier, name, grp, state, resolved_at, channel, outcome)
         VALUES {} ON DUPLICATE KEY UPDATE state = VALUES(state), resolved_at = VALUES(resolved_at),
                channel = VALUES(channel), outcome = VALUES(outcome)",
        repeated("(?, ?, ?, ?, ?, ?, ?)", count)
    )
}

/// Never a locking read, which would block senders.
pub(in crate::mysql) fn is_batch(keys: Keys) -> &'static str {
    match keys {
        Keys::Recorded => select_is_batch!("name", "sendoff_message_key", ""),
        Keys::Outbox => select_is_batch!("name", "sendoff_outbox", ""),
    }
}

pub(in crate::mysql) fn set_final(count: usize) -> String {
    format!(
        "UPDATE sendoff_barrier_member FORCE INDEX (PRIMARY) SET final_outcome = ?
          WHERE barrier = ? AND name IN ({}) AND final_outcome IS NULL",
        repeated("?", count)
    )
}

pub(in crate::mysql) fn set_last_failure(count: usize) -> String {
    format!(
        "UPDATE sendoff_barrier_member FORCE INDEX (PRIMARY) SET last_failure = ?
          WHERE barrier = ? AND name IN ({})",
        repeated("?", count)
    )
}

pub(in crate::mysql) fn repairable(count: usize) -> String {
    format!(
        "SELECT name FROM sendoff_barrier_member FORCE INDEX (PRIMARY)
          WHERE barrier = ? AND name IN ({}) AND state = {FAILED} AND channel = 'worker'
            AND final_outcome IS NULL FOR UPDATE",
        repeated("?", count)
    )
}

pub(in crate::mysql) const PENDING_FINAL: &str =
    "SELECT name, final_outcome FROM sendoff_barrier_member FORCE INDEX (PRIMARY)
      WHERE barrier = ? AND name > ? AND state = ? AND final_outcome IS NOT NULL ORDER BY name LIMIT 1000 FOR UPDATE";

/// Makes failed and missing members pending.
pub(in crate::mysql) fn reopen_all(generation: i64) -> String {
    format!(
        "UPDATE sendoff_barrier_member FORCE INDEX (PRIMARY)
            SET state = {generation}, resolved_at = NULL, channel = NULL, outcome = NULL
          WHERE barrier = ? AND name > '' AND state NOT IN ({SUCCEEDED}, {generation})"
    )
}

/// Parameters: barrier, lower bound, limit.
pub(in crate::mysql) fn names(pending_in: Option<i64>) -> String {
    let (index, filter) = match pending_in {
        Some(generation) => ("by_state", format!("AND state = {generation}")),
        None => ("PRIMARY", String::new()),
    };
    format!(
        "SELECT name FROM sendoff_barrier_member FORCE INDEX ({index})
          WHERE barrier = ? AND name > ? {filter} ORDER BY name LIMIT ?"
    )
}

pub(in crate::mysql) const RESOLVED_SINCE: &str =
    "SELECT count(*) FROM sendoff_barrier_member WHERE barrier = ? AND resolved_at > ?";

/// Parameters: barrier, name, limit.
pub(in crate::mysql) fn page(page: &Page, generation: i64, latest: bool) -> String {
    let (is_one_state, filter) = match page.which {
        _ if page.only.is_some() => (false, "name = ?".to_owned()),
        Which::Resolved => (false, "name > ? AND state < 0".to_owned()),
        Which::Failed => (true, format!("name > ? AND state = {FAILED}")),
        Which::Pending => (true, format!("name > ? AND state = {generation}")),
        Which::Missing => (false, format!("name > ? AND state >= 0 AND state < {generation}")),
    };
    let index = if is_one_state && !latest { "by_state" } else { "PRIMARY" };
    format!(
        "SELECT name, resolved_at, outcome, channel FROM sendoff_barrier_member FORCE INDEX ({index})
          WHERE barrier = ? AND {filter} ORDER BY name LIMIT ? {}",
        lock_clause(latest)
    )
}

// Evidence.

pub(in crate::mysql) fn add_evidence(count: usize) -> String {
    format!(
        "INSERT INTO sendoff_barrier_evidence (barrier, at, kind, member, near, ok, channel) VALUES {}",
        repeated("(?, ?, ?, ?, ?, ?, ?)", count)
    )
}

/// Parameters: barrier, the number of rows to keep.
pub(in crate::mysql) const TRIM_EVIDENCE: &str = "DELETE evidence
    FROM (SELECT seq FROM sendoff_barrier_evidence FORCE INDEX (by_barrier)
           WHERE barrier = ? ORDER BY seq DESC LIMIT 1000 OFFSET ?) AS old
    STRAIGHT_JOIN sendoff_barrier_evidence AS evidence FORCE INDEX (PRIMARY) USING (seq)";

pub(in crate::mysql) const EVIDENCE: &str = "SELECT at, kind, member, near, ok, channel
    FROM sendoff_barrier_evidence WHERE barrier = ? ORDER BY seq";

// Probes.

/// Each server ignores the other's executable comment.
pub(in crate::mysql) fn probe_session(seconds: u64) -> String {
    format!(
        "SET SESSION /*!80000 max_execution_time = {seconds}000 */
                     /*M! max_statement_time = {seconds} */;
         SET SESSION TRANSACTION READ ONLY"
    )
}

// The sweep.

/// Expired barriers whose continuation has left the outbox. Parameters: its source, limit.
pub(in crate::mysql) fn expired(keys: Keys) -> String {
    format!(
        "SELECT no, tenant, id FROM sendoff_barrier b FORCE INDEX (by_expiry)
          WHERE expires_at <= {NOW}
            AND (SELECT 1 FROM {} k STRAIGHT_JOIN sendoff_outbox o ON {IS_OF_KEY}
                  WHERE k.source = ? AND k.id = b.continuation_id) IS NULL
            AND (SELECT 1 FROM sendoff_outbox_delivery d FORCE INDEX (by_id) WHERE d.id = b.continuation_id LIMIT 1) IS NULL
          ORDER BY expires_at LIMIT ?",
        keys.table()
    )
}

pub(in crate::mysql) const LOCK_EXISTING: &str =
    "SELECT 1 FROM sendoff_barrier_lock WHERE lock_tenant = ? AND lock_id = ? FOR UPDATE";

pub(in crate::mysql) fn still_expired() -> String {
    format!("SELECT 1 FROM sendoff_barrier WHERE no = ? AND expires_at <= {NOW} FOR UPDATE")
}

pub(in crate::mysql) const SWEEP_MEMBERS: &str =
    "DELETE FROM sendoff_barrier_member WHERE barrier = ? AND name > '' ORDER BY name LIMIT ?";

pub(in crate::mysql) const SWEEP_REST: [&str; 4] = [
    "DELETE FROM sendoff_barrier_member WHERE barrier = ? + 1 AND name = ''",
    "DELETE FROM sendoff_barrier_evidence WHERE barrier = ?",
    "DELETE FROM sendoff_barrier_state WHERE barrier = ?",
    "DELETE FROM sendoff_barrier WHERE no = ?",
];

pub(in crate::mysql) const SWEEP_LOCK: &str =
    "DELETE FROM sendoff_barrier_lock WHERE lock_tenant = ? AND lock_id = ? AND barrier = ?";

/// Open, sealed barriers after a number, and whether each has no pending member.
pub(in crate::mysql) fn open() -> String {
    format!(
        "SELECT no, (SELECT 1 FROM sendoff_barrier_member m FORCE INDEX (by_state)
             WHERE m.barrier = b.no AND m.state = b.generation AND m.name > '' LIMIT 1) IS NULL,
                tenant, id
       FROM sendoff_barrier b FORCE INDEX (by_state)
      WHERE state = 'open' AND no > ? AND sealed AND expires_at > {NOW} ORDER BY no LIMIT ?"
    )
}
