//! The store's SQL, in one dialect for MySQL and MariaDB.
//!
//! The relay's statements are sent as text, several per round trip. They contain only numbers and
//! [`Literal`]s.
//!
//! Writes name their rows by primary key and force that index. A scan would wait for every
//! sender's uncommitted row, and so would a subquery in a `DELETE` or `SET`.

pub(super) mod action;
pub(super) mod admin;
pub(super) mod barrier;
pub(super) mod browse;
pub(super) mod claim;
pub(super) mod fetch;
pub(super) mod health;
pub(super) mod holds;
pub(super) mod inbox;
pub(super) mod items;
pub(super) mod lease;
pub(super) mod locks;
pub(super) mod pause;
pub(super) mod schema;
pub(super) mod sequence;
pub(super) mod server;
pub(super) mod settle;
pub(super) mod trigger;

use std::fmt;
use std::time::Duration;

/// Sends one message. The parameters are the id, source, topic, key, headers (a JSON object of
/// strings), body, and due time in microseconds since 1970. The last four may be NULL or left out.
pub const INSERT_SQL: &str = "INSERT INTO sendoff_outbox \
    (id, source, topic, `key`, headers, body, due_at) VALUES (?, ?, ?, ?, ?, ?, ?)";

/// The database's clock in microseconds since 1970, in any time zone.
pub(super) const NOW: &str = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";

/// The retry time of parked rows.
const NEVER: i64 = i64::MAX;

/// The outbox as `o`, for access by seq and through the index of states.
const BY_SEQ: &str = "sendoff_outbox o FORCE INDEX (PRIMARY)";
const BY_STATE: &str = "sendoff_outbox o FORCE INDEX (queue)";

/// Whether `o` is the message of the key `k`. After a counter was set back, the seq is not enough.
const IS_OF_KEY: &str = "o.seq = k.seq AND o.id = k.id AND o.source = k.source";

/// When `o` became due.
const DUE_SINCE: &str = "GREATEST(o.created_at, COALESCE(o.due_at, 0))";

/// Takes the lock that writes to deliveries share. It is a row, because a named lock would outlive the
/// transaction. The row's time tells stall checks when a write last succeeded.
pub(super) fn lock_deliveries() -> String {
    format!(
        "INSERT INTO sendoff_outbox_worker (id, seen_at, lease_us, version) VALUES ('', 0, 0, '') ON DUPLICATE KEY UPDATE seen_at = {NOW}"
    )
}

pub(super) const PACKET_BYTES_MAX: &str = "SELECT @@max_allowed_packet";

/// A `LIMIT` clause, or none for `u32::MAX`: a limit makes the server copy a derived table.
fn up_to(limit: u32) -> String {
    if limit == u32::MAX { String::new() } else { format!("LIMIT {limit}") }
}

/// [`INSERT_SQL`] for one or more messages.
pub(super) fn insert(messages: usize) -> String {
    INSERT_SQL.to_owned() + &", (?, ?, ?, ?, ?, ?, ?)".repeat(messages - 1)
}

/// Overrides every server default that the store depends on.
///
/// MariaDB would turn long `IN` lists into joins. MySQL would give up on their ranges and scan the
/// table, and would report a cached auto-increment value.
pub(super) fn session(lock_wait: Duration) -> String {
    format!(
        "SET NAMES utf8mb4;
         SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED;
         SET SESSION sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', time_zone = '+00:00',
             autocommit = 1, completion_type = 0, sql_safe_updates = 0, sql_big_selects = 1,
             sql_select_limit = 18446744073709551615, group_concat_max_len = 1048576
             /*M! , in_predicate_conversion_threshold = 0 */
             /*!80000 , range_optimizer_max_mem_size = 0, information_schema_stats_expiry = 0 */;
         {}",
        lock_waits(lock_wait)
    )
}

/// Limits the waits for table and row locks.
pub(super) fn lock_waits(lock_wait: Duration) -> String {
    format!("{}, lock_wait_timeout = {}", reset(lock_wait), seconds(lock_wait))
}

/// Two statements. `wait_timeout` is the only limit on idle transactions that both servers have.
pub(super) fn begin(idle_max: Duration, lock_wait: Duration) -> String {
    format!("{}; START TRANSACTION", timeouts(idle_max, lock_wait))
}

/// Restores the timeouts that [`begin`] changed.
pub(super) fn reset(lock_wait: Duration) -> String {
    timeouts(Duration::from_secs(8 * 3_600), lock_wait)
}

fn timeouts(idle_max: Duration, lock_wait: Duration) -> String {
    let (idle_max, lock_wait) = (seconds(idle_max), seconds(lock_wait));
    format!("SET SESSION wait_timeout = {idle_max}, innodb_lock_wait_timeout = {lock_wait}")
}

/// Rounds up to whole seconds, within the range that the server's timeouts accept.
pub(super) fn seconds(time: Duration) -> u128 {
    time.as_millis().div_ceil(1_000).clamp(1, 2_000_000)
}

/// Bytes as a hexadecimal literal, which needs no escaping in any mode or character set.
pub(super) struct Literal<T>(pub(super) T);

impl<T: AsRef<[u8]>> fmt::Display for Literal<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "x'{}'", hex::encode(&self.0))
    }
}

/// Items separated by commas, or `NULL` if there are none, for an `IN` list.
pub(super) fn list<T: fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    join(items, ",").unwrap_or_else(|| "NULL".to_owned())
}

/// Items with a separator between them, if there are any.
pub(super) fn join<T: fmt::Display>(
    items: impl IntoIterator<Item = T>,
    separator: &str,
) -> Option<String> {
    use fmt::Write;
    let mut items = items.into_iter();
    let mut text = items.next()?.to_string();
    for item in items {
        let _ = write!(text, "{separator}{item}");
    }
    Some(text)
}
