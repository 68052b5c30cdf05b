//! Blockers, and the rows that are held behind them. Keys are compared by a 60-bit hash.

use sendoff_core::store::KeyCursor;

use super::{BY_SEQ, BY_STATE, Literal, NOW, list};

/// The hash of the key of `o`, as the outbox's `place` column computes it for held rows.
pub(super) const KEY_HASH: &str = "CAST(CONV(LEFT(SHA2(o.`key`, 256), 15), 16, 10) AS SIGNED)";

/// Blockers as `b`, with their messages as `f`. A stale entry's seq may have been issued again.
pub(super) const BLOCKERS: &str = "sendoff_outbox_blocker b FORCE INDEX (by_key)
    STRAIGHT_JOIN sendoff_outbox f FORCE INDEX (PRIMARY) ON f.seq = b.seq
        AND CAST(CONV(LEFT(SHA2(f.`key`, 256), 15), 16, 10) AS SIGNED) = b.key_hash";

/// The seq that everything waits for under `hold = all`.
pub(super) const FIRST_RETRYING_BLOCKER: &str = "SELECT b.seq
    FROM sendoff_outbox_blocker b FORCE INDEX (PRIMARY)
    STRAIGHT_JOIN sendoff_outbox f FORCE INDEX (PRIMARY) ON f.seq = b.seq
    WHERE f.state IN ('waiting', 'parked') AND f.retry_at IS NOT NULL ORDER BY b.seq LIMIT 1";

/// A column of the first blocker that `o` waits for. See [`sendoff_core::store::Content::Blocked`].
pub(super) fn blocker_of_outer(column: &str) -> String {
    // The index supplies the order.
    format!(
        "SELECT f.{column} FROM {BLOCKERS} WHERE b.key_hash = {KEY_HASH}
            AND (b.seq < o.seq OR (b.seq > o.seq AND o.due_at IS NOT NULL AND o.retry_at IS NULL))
          LIMIT 1"
    )
}

/// Makes rows blockers, with the mark that they are parked for.
pub(in crate::mysql) fn block(seqs: &[i64], mark: Option<&str>) -> String {
    let mark = mark.map_or_else(|| "NULL".to_owned(), |mark| Literal(mark).to_string());
    format!(
        "INSERT INTO sendoff_outbox_blocker (seq, key_hash, mark)
         SELECT o.seq, {KEY_HASH}, {mark} FROM {BY_SEQ}
          WHERE o.seq IN ({}) AND o.quarantined_at IS NULL
         ON DUPLICATE KEY UPDATE key_hash = {KEY_HASH}, mark = {mark}",
        list(seqs)
    )
}

/// The seqs and key hashes of the blockers among these rows, and whether each row still exists.
pub(in crate::mysql) fn blockers_among(seqs: impl Iterator<Item = i64>) -> String {
    format!(
        "SELECT b.seq, b.key_hash, o.seq FROM sendoff_outbox_blocker b FORCE INDEX (PRIMARY)
           LEFT JOIN {BY_SEQ} ON o.seq = b.seq WHERE b.seq IN ({})",
        list(seqs)
    )
}

pub(in crate::mysql) fn unblock(seqs: impl Iterator<Item = i64>) -> String {
    format!(
        "DELETE b FROM sendoff_outbox_blocker b FORCE INDEX (PRIMARY) WHERE seq IN ({})",
        list(seqs)
    )
}

/// The seqs with these keys among a lane's next `limit` ready rows. No index has them by key.
pub(in crate::mysql) fn followers(lane: u16, after: i64, keys: &[&str], limit: usize) -> String {
    format!(
        "SELECT seq FROM (SELECT seq, `key` FROM {BY_STATE}
            WHERE state = 'ready' AND place = {lane} AND seq > {after} ORDER BY seq LIMIT {limit}) o
          WHERE `key` IN ({}) AND NOT EXISTS (SELECT 1 FROM sendoff_outbox_subscriber)",
        list(keys.iter().map(Literal))
    )
}

/// Which of these rows have a blocker.
pub(in crate::mysql) fn blocked(seqs: &[i64]) -> String {
    format!(
        "SELECT seq FROM {BY_SEQ} WHERE seq IN ({}) AND quarantined_at IS NULL AND ({}) IS NOT NULL",
        list(seqs),
        blocker_of_outer("seq")
    )
}

pub(in crate::mysql) fn set_held(seqs: &[i64], held: bool) -> String {
    format!("UPDATE {BY_SEQ} SET held = {held} WHERE seq IN ({}) AND held <> {held}", list(seqs))
}

/// Makes held rows due now, as the blockers of their keys.
pub(in crate::mysql) fn promote(seqs: &[i64]) -> String {
    format!(
        "UPDATE {BY_SEQ} SET held = FALSE, retry_at = {NOW} WHERE seq IN ({}) AND held; {}",
        list(seqs),
        block(seqs, None)
    )
}

/// Each of these key hashes, with its first blocker or NULL.
pub(in crate::mysql) fn first_blockers(hashes: &[i64]) -> String {
    let first = |hash| format!("(SELECT b.seq FROM {BLOCKERS} WHERE b.key_hash = {hash} LIMIT 1)");
    format!("SELECT {}", list(hashes.iter().map(first)))
}

/// A key's next held rows and blockers: seq, lane, size, and whether the row is a blocker. One
/// that is also held is listed twice, as a blocker first.
pub(in crate::mysql) fn next_of_key(cursor: &KeyCursor) -> String {
    let KeyCursor { after, rows_max, .. } = cursor;
    let hash = KEY_HASH.replace("o.`key`", &Literal(&*cursor.key).to_string());
    format!(
        "(SELECT o.seq, o.lane, o.size, 0 AS blocks FROM {BY_STATE}
           WHERE state = 'held' AND place = {hash} AND seq > {after} ORDER BY seq LIMIT {rows_max})
         UNION ALL
         (SELECT f.seq, f.lane, f.size, 1 FROM {BLOCKERS} WHERE b.key_hash = {hash} AND b.seq > {after}
           ORDER BY b.seq LIMIT {rows_max})
         ORDER BY seq, blocks DESC"
    )
}

/// The held rows of a key that nothing blocks: those up to its first blocker, which may be held
/// itself. A row that has just fallen due waits for any blocker.
fn unblocked(hash: i64, first_blocker: Option<i64>) -> String {
    let bound = first_blocker
        .map(|first| format!("AND seq <= {first} AND (due_at IS NULL OR retry_at IS NOT NULL)"));
    format!("{BY_STATE} WHERE state = 'held' AND place = {hash} {}", bound.unwrap_or_default())
}

pub(in crate::mysql) fn list_unblocked(hash: i64, first: Option<i64>, limit: usize) -> String {
    format!("SELECT seq, lane FROM {} ORDER BY seq LIMIT {limit}", unblocked(hash, first))
}

pub(in crate::mysql) fn count_unblocked(hash: i64, first: Option<i64>) -> String {
    format!("SELECT COUNT(*) FROM {}", unblocked(hash, first))
}

pub(in crate::mysql) fn lower_floor(lane: u16, seq: i64) -> String {
    format!(
        "UPDATE sendoff_lane SET low_watermark = LEAST(low_watermark, {seq}) WHERE lane = {lane}"
    )
}

/// From the next `limit` held rows: each key hash, its lane, its rows, and whether it lacks a
/// blocker before its first row.
pub(in crate::mysql) fn held_keys(after: i64, limit: usize) -> String {
    format!(
        "SELECT k.place, k.lane, k.n,
                (SELECT b.seq FROM {BLOCKERS} WHERE b.key_hash = k.place AND b.seq < k.seq LIMIT 1)
           FROM (SELECT place, MIN(lane) AS lane, COUNT(*) AS n, MIN(seq) AS seq FROM (
                    SELECT place, lane, seq FROM {BY_STATE} WHERE state = 'held' AND place > {after}
                     ORDER BY place, seq LIMIT {limit}) h GROUP BY place) k ORDER BY k.place"
    )
}
