//! Counts, stall detection and diagnostics.

use super::pause::{IS_PAUSED, parked};
use super::{BY_SEQ, BY_STATE, DUE_SINCE, NOW, list, up_to};

pub(in crate::mysql) const PUBLISHED: &str = "SELECT SUM(published) FROM sendoff_tally";

/// The seq of each lane's first ready row, as `first`.
const FIRST_READY: &str = "SELECT (SELECT r.seq FROM sendoff_outbox r FORCE INDEX (queue)
    WHERE r.state = 'ready' AND r.place = l.lane LIMIT 1) AS first FROM sendoff_lane l LIMIT 64";

const FAILURE: &str = "MIN(IF(attempts > 0, CONCAT('message ', id, ' keeps failing: ', last_error),
    CONCAT('the target has not taken message ', id, ': ', last_error)))";

fn count(state: &str, limit: u32) -> String {
    let limit = up_to(limit);
    format!("(SELECT COUNT(*) FROM (SELECT 1 FROM {BY_STATE} WHERE state = '{state}' {limit}) c)")
}

/// The time; the ready, held and quarantined rows; and when the oldest ready one was sent.
fn totals(limit: u32) -> String {
    format!(
        "SELECT @now, {}, {}, {},
                (SELECT MIN(o.created_at) FROM ({FIRST_READY}) h JOIN {BY_SEQ} ON o.seq = h.first)",
        count("ready", limit),
        count("held", limit),
        count("quarantined", limit)
    )
}

/// Returns [`totals`]; then, of the other due rows, the count and the oldest time; and a row's error.
pub(in crate::mysql) fn backlog(limit: u32) -> String {
    let columns = format!("{DUE_SINCE} AS since, o.id, o.last_error, o.attempts");
    format!(
        "SET @now = {NOW}; {};
         SELECT COUNT(*), MIN(since), COALESCE({FAILURE},
                (SELECT {FAILURE} FROM ({FIRST_READY}) h JOIN {BY_SEQ} ON o.seq = h.first))
           FROM ((SELECT {columns} FROM {BY_STATE} WHERE state = 'waiting' AND place <= @now
                   ORDER BY place, seq LIMIT {limit})
                 UNION ALL
                 SELECT {columns} FROM (
                    SELECT seq FROM sendoff_outbox_blocker FORCE INDEX (by_mark)
                     WHERE mark IS NULL OR mark >= 'target:' LIMIT {limit}) b
                   STRAIGHT_JOIN {BY_SEQ} ON o.seq = b.seq
                  WHERE o.state IN ('waiting', 'parked') AND o.retry_at > @now) due",
        totals(limit)
    )
}

/// Returns, from one snapshot and up to `limit` rows of each kind:
///
/// 1. [`totals`];
/// 2. the waiting rows, those that are due, those that are retrying, and the oldest due time;
/// 3. the paused and the postponed rows, and the oldest time of the latter;
/// 4. [`cluster`].
pub(in crate::mysql) fn stats(limit: u32) -> String {
    let (totals, limit) = (totals(limit), up_to(limit));
    let timed = |when: &str| {
        format!(
            "(SELECT o.retry_at IS NOT NULL OR o.place <= @now AS is_due,
                     IF(o.attempts > 0 OR o.last_error IS NOT NULL, o.retry_at, NULL) AS retry_at,
                     {DUE_SINCE} AS since
                FROM {BY_STATE} WHERE state = 'waiting' AND place {when} @now {limit})"
        )
    };
    let (overdue, future) = (timed("<="), timed(">"));
    format!(
        "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; START TRANSACTION READ ONLY;
         SET @now = {NOW}; {totals};
         SELECT COUNT(*), SUM(is_due), COUNT(retry_at), MIN(IF(is_due, since, NULL)) FROM (
            {overdue} UNION ALL {future}) w;
         SELECT SUM(paused), SUM(NOT paused), MIN(IF(paused, NULL, since)) FROM (
            SELECT {IS_PAUSED} AS paused, {DUE_SINCE} AS since FROM {}
             WHERE b.mark IS NOT NULL AND NOT o.held {limit}) p;
         {}",
        parked(),
        cluster()
    )
}

/// The published messages, lanes, leased lanes, live relays, whether a pause is active, and the
/// microseconds since the last publish.
pub(in crate::mysql) fn cluster() -> String {
    format!(
        "SELECT ({PUBLISHED}), COUNT(*), SUM(l.owner IS NOT NULL AND {}),
                (SELECT COUNT(*) FROM sendoff_relay r WHERE r.lease_until > {NOW}),
                EXISTS (SELECT 1 FROM sendoff_pause),
                {NOW} - (SELECT MAX(published_at) FROM sendoff_tally) FROM sendoff_lane l",
        super::lease::is_leased()
    )
}

pub(in crate::mysql) const IS_READ_ONLY: &str = "SELECT @@read_only NOT IN ('0', 'OFF')";

/// The ready rows at the lanes' heads that are older than a few seconds.
pub(in crate::mysql) fn overdue() -> String {
    format!(
        "SELECT o.seq FROM ({FIRST_READY}) h JOIN {BY_SEQ} ON o.seq = h.first
          WHERE o.created_at < {NOW} - 2000000"
    )
}

/// The lowest seq among the first due rows: ready, waiting, or parked for a target.
pub(in crate::mysql) fn first_due() -> String {
    format!(
        "SELECT MIN(first) FROM (({FIRST_READY})
             UNION ALL (SELECT o.seq FROM {BY_STATE} WHERE state = 'waiting' AND place <= {NOW} ORDER BY place, seq LIMIT 256)
             UNION ALL SELECT o.seq FROM (
                SELECT seq FROM sendoff_outbox_blocker FORCE INDEX (by_mark) WHERE mark IS NULL OR mark >= 'target:' LIMIT 256) b
                STRAIGHT_JOIN {BY_SEQ} ON o.seq = b.seq WHERE o.state IN ('waiting', 'parked')) due"
    )
}

/// Of these rows, returns those that are not locked, and then those that still exist.
pub(in crate::mysql) fn unlocked(seqs: &[i64]) -> String {
    let rows = format!("SELECT seq FROM {BY_SEQ} WHERE seq IN ({})", list(seqs));
    format!("{rows} FOR UPDATE SKIP LOCKED; {rows}")
}

/// Returns the time; the settings by name; and the TLS cipher.
pub(in crate::mysql) fn server() -> String {
    format!(
        "SELECT {NOW};
         SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'read_only', 'log_bin',
             'sync_binlog', 'binlog_format', 'innodb_flush_log_at_trx_commit', 'innodb_doublewrite',
             'max_allowed_packet');
         SHOW SESSION STATUS LIKE 'Ssl_cipher'"
    )
}

/// Sends a message that is never due, and returns whether the trigger recorded its id. Roll it back.
pub(in crate::mysql) const TEST_SEND: &str = "SET @id = UUID();
    INSERT INTO sendoff_outbox (id, source, topic, due_at)
    VALUES (@id, 'doctor', 'test', 253402207200000000);
    SELECT COUNT(*) FROM sendoff_message_key WHERE id = CAST(@id AS BINARY) AND source = 'doctor'";

pub(in crate::mysql) const OTHER_ENGINES: &str = "SELECT table_name FROM information_schema.tables
    WHERE table_schema = DATABASE() AND table_name LIKE 'sendoff%' AND engine <> 'InnoDB'";

/// The connection ids of transactions older than this. It needs the PROCESS privilege. Start times
/// are in the system's time zone.
pub(in crate::mysql) fn old_transactions(seconds: u64) -> String {
    format!(
        "SELECT trx_mysql_thread_id FROM information_schema.innodb_trx
          WHERE TIMESTAMPDIFF(SECOND, trx_started, CONVERT_TZ(NOW(), '+00:00', 'SYSTEM')) >= {seconds}
          ORDER BY trx_started LIMIT 5"
    )
}
