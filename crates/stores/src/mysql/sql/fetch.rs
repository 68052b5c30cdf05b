//! Fetches. They read a snapshot and take no locks.

use std::time::Duration;

use sendoff_core::store::LaneCursor;

use super::holds::{FIRST_RETRYING_BLOCKER, blocker_of_outer};
use super::{BY_SEQ, BY_STATE, DUE_SINCE, NOW, begin, join, list};

/// The last allocated seq, including uncommitted and rolled back ones.
const ALLOCATED: &str = "COALESCE((SELECT CAST(auto_increment AS SIGNED) - 1
    FROM information_schema.tables
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox'), 0)";

/// A relay that is at most this many seqs behind reads to the end of the table.
const TAIL_SEQS_MAX: i64 = 16_384;

/// How far [`passed`] looks back. An old snapshot keeps deleted rows in the index, and each search reads them.
const STALL_SEQS_MAX: i64 = 1_000_000;

/// The columns of a listed row.
const ENTRY: &str = "o.seq, o.lane, o.size";

fn numbers(lanes: &[LaneCursor]) -> String {
    list(lanes.iter().map(|lane| lane.lane))
}

fn lowest(lanes: &[LaneCursor]) -> i64 {
    lanes.iter().map(|lane| lane.after).min().unwrap_or(i64::MAX)
}

fn is_near(lanes: &[LaneCursor]) -> String {
    format!("@allocated <= {}", lowest(lanes).saturating_add(TAIL_SEQS_MAX))
}

/// Opens the snapshot. Returns the time, the last allocated seq, whether blockers exist, and with
/// `is_line` the seq at which the line ends.
pub(in crate::mysql) fn open(is_global: bool, idle_max: Duration, lock_wait: Duration) -> String {
    format!(
        "SET @allocated = {ALLOCATED}, @now = {NOW};
         SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; {} READ ONLY, WITH CONSISTENT SNAPSHOT;
         SELECT @now, @allocated, EXISTS (SELECT 1 FROM sendoff_outbox_blocker), ({}),
                EXISTS (SELECT 1 FROM sendoff_outbox_subscriber)",
        begin(idle_max, lock_wait),
        if is_global { FIRST_RETRYING_BLOCKER } else { "NULL" },
    )
}

/// The ready rows of these lanes up to `end`, by primary key.
fn in_seq_order(lanes: &[LaneCursor], end: &str) -> String {
    let after =
        |number| lanes.iter().find(|one| one.lane.0 == number).map_or(i64::MAX, |l| l.after);
    format!(
        "{BY_SEQ} WHERE seq > {} AND seq <= {end} AND state = 'ready'
            AND seq > CAST(ELT(lane + 1, {}) AS SIGNED)",
        lowest(lanes),
        list((0..64).map(|lane| format!("'{}'", after(lane))))
    )
}

/// Returns the seq at which the scan ends, and then the first `limit` unknown ready rows.
pub(in crate::mysql) fn scan(lanes: &[LaneCursor], known: &[i64], limit: usize) -> String {
    let span = i64::try_from(2 * limit + known.len()).unwrap_or(i64::MAX);
    let end =
        format!("IF({}, {}, {})", is_near(lanes), i64::MAX, lowest(lanes).saturating_add(span));
    format!(
        "SELECT {end}; SELECT {ENTRY} FROM {} AND seq + 0 NOT IN ({}) ORDER BY seq LIMIT {limit}",
        in_seq_order(lanes, &end),
        list(known.iter().chain(&[0]))
    )
}

/// Returns the waiting rows that are due, and then the next due time.
pub(in crate::mysql) fn waiting(lanes: &[LaneCursor], is_global: bool, limit: usize) -> String {
    let rows = format!("{BY_STATE} WHERE state = 'waiting' AND lane IN ({})", numbers(lanes));
    let order = if is_global { "seq" } else { "place, seq" };
    format!(
        "SELECT {ENTRY} FROM {rows} AND place <= @now ORDER BY {order} LIMIT {limit};
         SELECT place FROM {rows} AND place > @now ORDER BY place LIMIT 1"
    )
}

/// One row with each lane's highest ready seq.
pub(in crate::mysql) fn lane_ends(lanes: &[LaneCursor]) -> String {
    let end = |lane: &LaneCursor| {
        format!("(SELECT MAX(seq) FROM {BY_STATE} WHERE state = 'ready' AND place = {})", lane.lane)
    };
    format!("SELECT {}", list(lanes.iter().map(end)))
}

/// The next `limit` ready rows of each lane, unordered.
pub(in crate::mysql) fn lane_heads(
    lanes: impl Iterator<Item = LaneCursor>,
    limit: usize,
) -> String {
    let head = |LaneCursor { lane, after }| {
        format!(
            "(SELECT {ENTRY} FROM {BY_STATE} WHERE state = 'ready' AND place = {lane} \
              AND seq > {after} ORDER BY seq LIMIT {limit})"
        )
    };
    join(lanes.map(head), " UNION ALL ").unwrap_or_default()
}

/// Whole rows in seq order, each with whether it is a blocker and whether it is blocked.
pub(in crate::mysql) fn load(seqs: impl Iterator<Item = i64>, has_blockers: bool) -> String {
    let blockers = if has_blockers {
        let own = "SELECT b.seq FROM sendoff_outbox_blocker b WHERE b.seq = o.seq";
        format!(", ({own}), ({})", blocker_of_outer("seq"))
    } else {
        String::new()
    };
    format!(
        "SELECT seq, lane, attempts, {DUE_SINCE}, id, source, topic, `key`, headers, body, due_at
                {blockers}
           FROM {BY_SEQ} WHERE seq IN ({}) ORDER BY seq",
        list(seqs)
    )
}

/// The rows that a listing by [`scan`] covers.
pub(in crate::mysql) fn scanned(lanes: &[LaneCursor], end: i64) -> String {
    in_seq_order(lanes, &end.to_string())
}

/// The rows that a listing by lane covers: each lane up to a seq, or to its end.
pub(in crate::mysql) fn covered(lanes: impl Iterator<Item = (LaneCursor, Option<i64>)>) -> String {
    let range = |(LaneCursor { lane, after }, last)| match last {
        Some(last) => format!("(place = {lane} AND seq > {after} AND seq <= {last})"),
        // An equality stops at the lane's end. A range would go on through the next lanes' deleted
        // rows until it found a live one.
        None => format!("(place = {lane} AND seq + 0 > {after})"),
    };
    let ranges = join(lanes.map(range), " OR ").unwrap_or_else(|| "FALSE".to_owned());
    format!("{BY_STATE} WHERE state = 'ready' AND ({ranges})")
}

/// The lowest seq among `rows` that is not `listed`, by a dirty read.
pub(in crate::mysql) fn first_unlisted(rows: &str, listed: impl Iterator<Item = i64>) -> String {
    format!(
        "SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED;
         SELECT MIN(seq + 0) FROM {rows} AND seq + 0 NOT IN ({})",
        list(listed.chain([0])),
    )
}

/// Each lane and its lowest ready seq up to `after` that is not `known`.
pub(in crate::mysql) fn passed(lanes: &[LaneCursor], known: &[i64]) -> String {
    let range = |from: &LaneCursor| {
        let after = from.after.saturating_sub(STALL_SEQS_MAX);
        (LaneCursor { lane: from.lane, after }, Some(from.after))
    };
    format!(
        "SELECT lane, MIN(seq + 0) FROM {} AND seq + 0 NOT IN ({}) GROUP BY lane",
        covered(lanes.iter().map(range)),
        list(known.iter().chain(&[0]))
    )
}

/// The rows with these seqs.
pub(in crate::mysql) fn with_seqs(seqs: &[u64]) -> String {
    format!("{BY_SEQ} WHERE seq IN ({})", list(seqs.iter().chain(&[0])))
}

/// The seqs of `rows`: first the committed ones, and then all, by a dirty read.
pub(in crate::mysql) fn read_twice(rows: &str, limit: usize) -> String {
    let read = format!("SELECT seq FROM {rows} LIMIT {limit}");
    format!("{read}; SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED; {read}")
}

/// Whether a relay certainly has nothing to do within this many microseconds.
pub(in crate::mysql) fn is_idle(lanes: &[LaneCursor], within: i64) -> String {
    let highest = lanes.iter().map(|lane| lane.after).filter(|after| *after < i64::MAX).max();
    let (is_near, numbers) = (is_near(lanes), numbers(lanes));
    format!(
        "SET @allocated = {ALLOCATED}, @soon = {NOW} + {within};
         SELECT {is_near} AND @allocated >= {}
            AND NOT EXISTS (SELECT 1 FROM sendoff_pause)
            AND NOT EXISTS (SELECT 1 FROM sendoff_action_request WHERE expires_at > {NOW})
            AND NOT EXISTS (SELECT 1 FROM sendoff_outbox_blocker WHERE mark IS NOT NULL)
            AND NOT EXISTS (SELECT 1 FROM {BY_STATE}
                WHERE state = 'waiting' AND place <= @soon AND lane IN ({numbers}))
            AND NOT EXISTS (SELECT 1 FROM {BY_SEQ}
                WHERE {is_near} AND seq > {} AND state = 'ready' AND lane IN ({numbers}))",
        highest.unwrap_or(0),
        lowest(lanes),
    )
}
