//! Pauses and parked rows.

use sendoff_core::store::{PauseScope, RelayId};

use super::{BY_SEQ, Literal, NEVER, NOW, list, up_to};

/// The kind, name, reason and time of each pause, oldest first.
pub(in crate::mysql) const PAUSES: &str =
    "SELECT kind, name, reason, created_at FROM sendoff_pause ORDER BY created_at, kind, name";

/// Whether the mark of the blocker `b` belongs to an active pause.
pub(super) const IS_PAUSED: &str =
    "b.mark IN (SELECT CONCAT('pause:', kind, ':', name) FROM sendoff_pause)";

/// Parked blockers as `b`, with their messages as `o`.
pub(super) fn parked() -> String {
    format!(
        "sendoff_outbox_blocker b FORCE INDEX (by_mark)
         STRAIGHT_JOIN {BY_SEQ} ON o.seq = b.seq AND o.retry_at = {NEVER}"
    )
}

pub(in crate::mysql) fn mark_after(mark: &[u8]) -> String {
    format!("SELECT MIN(mark) FROM sendoff_outbox_blocker WHERE mark > {}", Literal(mark))
}

/// The first rows with a mark in a relay's lanes.
pub(in crate::mysql) fn marked(mark: &[u8], relay: &RelayId, limit: usize) -> String {
    format!(
        "SELECT b.seq FROM {} STRAIGHT_JOIN sendoff_lane l ON l.lane = o.lane
          WHERE b.mark = {} AND l.owner = {} ORDER BY b.seq LIMIT {limit}",
        parked(),
        Literal(mark),
        Literal(relay.as_str())
    )
}

/// Two statements. The first one's count is the number of rows resumed.
pub(in crate::mysql) fn unpark(seqs: &[i64]) -> String {
    let seqs = list(seqs);
    format!(
        "UPDATE {BY_SEQ} SET retry_at = {NOW} WHERE seq IN ({seqs}) AND retry_at = {NEVER};
         UPDATE sendoff_outbox_blocker FORCE INDEX (PRIMARY) SET mark = NULL WHERE seq IN ({seqs})"
    )
}

/// Two statements. The first one's count is 1 if the pause is new.
pub(in crate::mysql) fn pause(scope: &PauseScope, reason: &str) -> String {
    let (kind, name, reason) = (Literal(scope.kind()), Literal(scope.name()), Literal(reason));
    format!(
        "INSERT IGNORE INTO sendoff_pause VALUES ({kind}, {name}, {reason}, {NOW});
         UPDATE sendoff_pause SET reason = {reason}
          WHERE kind = {kind} AND name = {name} AND LENGTH({reason}) > 0"
    )
}

pub(in crate::mysql) fn resume(scope: Option<&PauseScope>) -> String {
    let only = scope.map(|scope| {
        format!("WHERE kind = {} AND name = {}", Literal(scope.kind()), Literal(scope.name()))
    });
    format!("DELETE FROM sendoff_pause {}", only.unwrap_or_default())
}

/// The rows parked with a mark, and the rows held behind them, up to `limit` of each.
pub(in crate::mysql) fn counts(mark: &str, limit: u32) -> String {
    let limit = up_to(limit);
    let rows =
        format!("(SELECT b.key_hash FROM {} WHERE b.mark = {} {limit}) p", parked(), Literal(mark));
    format!(
        "SELECT (SELECT COUNT(*) FROM {rows}),
                (SELECT COUNT(*) FROM (SELECT 1 FROM (SELECT DISTINCT key_hash FROM {rows}) k
                   STRAIGHT_JOIN sendoff_outbox h FORCE INDEX (queue)
                     ON h.state = 'held' AND h.place = k.key_hash {limit}) c)"
    )
}
