//! Claims, for row-lock mode.

use std::fmt::Display;

use super::fetch::read_twice;
use super::lease::is_leased;
use super::pause::PAUSES;
use super::{BY_SEQ, NOW, list};

/// Returns the owned lanes' owners and whether each lease is current; the pauses; and the time.
/// The shared lock keeps relays from leasing lanes during the claim.
pub(in crate::mysql) fn open() -> String {
    format!(
        "SELECT l.owner, {} FROM sendoff_lane l ORDER BY l.lane LOCK IN SHARE MODE;
         {PAUSES}; SELECT {NOW}",
        is_leased()
    )
}

fn is_claimable(now: impl Display) -> String {
    format!("quarantined_at IS NULL AND (due_at IS NULL OR due_at <= {now})")
}

/// The seq, topic and key of the next rows. Unlike a locking scan this reads one snapshot, so it
/// cannot skip an uncommitted row and then find one that was sent after its commit.
pub(in crate::mysql) fn candidates(after: i64, now: i64, limit: usize) -> String {
    format!(
        "SELECT seq, topic, `key` FROM {BY_SEQ} WHERE seq > {after} AND {}
          ORDER BY seq LIMIT {limit}",
        is_claimable(now)
    )
}

/// The first due row in the range: among committed rows, and then among all.
pub(in crate::mysql) fn first_due(after: i64, up_to: i64) -> String {
    let range = format!("seq > {after} AND seq <= {up_to}");
    read_twice(&format!("{BY_SEQ} WHERE {range} AND {} ORDER BY seq", is_claimable(NOW)), 1)
}

/// Locks the first of these rows that are free, and returns their seqs and sizes.
pub(in crate::mysql) fn lock(seqs: impl Iterator<Item = i64>, now: i64, limit: usize) -> String {
    format!(
        "SELECT seq, size FROM {BY_SEQ} WHERE seq IN ({}) AND {}
          ORDER BY seq LIMIT {limit} FOR UPDATE SKIP LOCKED",
        list(seqs),
        is_claimable(now)
    )
}
