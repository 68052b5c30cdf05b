//! Moves a busy key's backlog out of the way of other keys.
//!
//! Rows are fetched in seq order, so a long queue of one key hides the rows behind it. Such a key's
//! next row becomes a blocker: the store holds the rest, and they are streamed (`order::stream`).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::relay::Parts;
use crate::relay::lanes::config::Fill;
use crate::relay::lanes::order::Window;
use crate::relay::lanes::tables::Tables;
use crate::store::Outcome;

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// Keys that together publish this many rows a second drain about as fast as they could be held.
const FAST_ROWS_PER_SECOND: u128 = 5_000;
/// One hiccup of the target spoils up to two checks, and must not cause a backlog to be rewritten.
const SLOW_CHECKS_MIN: u32 = 3;
/// A key is busy if it has this part of the buffered rows, and a few at least.
const BUSY_PART: usize = 128;
const BUSY_ROWS_MIN: usize = 4;

/// Shown as the blocker's last error.
const REASON: &str = "not a failure: the key's backlog is held so that other keys can go first";

pub(super) struct BusyKeys {
    checked_at: Instant,
    /// The busy keys of the last check, with the rows that each had published.
    seen: HashMap<Arc<str>, u64>,
    /// Consecutive checks that found them slow, not counting those without any progress.
    slow_checks: u32,
    /// Keys whose next row becomes a blocker.
    chosen: HashSet<Arc<str>>,
}

impl BusyKeys {
    pub(super) fn new(now: Instant) -> Self {
        Self { checked_at: now, seen: HashMap::new(), slow_checks: 0, chosen: HashSet::new() }
    }

    /// Chooses the keys that have kept rows unread since the last check. It needs no deadline,
    /// because it matters only when such a key publishes, which wakes the loop.
    pub(super) fn watch(&mut self, parts: &Parts, tables: &Tables, now: Instant) {
        let (Tables { lanes, window, sinks }, room) = (tables, tables.room(parts, now));
        let elapsed = now - self.checked_at;
        if elapsed < CHECK_EVERY {
            return;
        }
        self.checked_at = now;
        let before = std::mem::take(&mut self.seen);
        let slow_checks = std::mem::take(&mut self.slow_checks);
        self.chosen.clear();
        let is_full = !room.is_below(Fill::ThreeQuarters) || window.bytes() >= room.free_bytes();
        let cap = parts.lane_cap(lanes.len());
        if !parts.can_hold_backlog() || (!is_full && window.rows() < cap && before.is_empty()) {
            return;
        }
        let rows_min = (window.rows() / BUSY_PART).max(BUSY_ROWS_MIN);
        let keys = window.long_queues(rows_min).filter(|(key, head, _)| {
            // A full lane is read again only once it is half empty, and a check can come at any time.
            let full = if before.contains_key(*key) { cap / 4 } else { cap };
            (is_full || window.queued_in(head.lane) >= full)
                && !sinks[head.sink].breaker().is_open()
        });
        self.seen = keys.map(|(key, _, published)| (Arc::clone(key), published)).collect();
        let still = self.seen.iter().filter_map(|(key, published)| {
            Some((key, published.saturating_sub(*before.get(key)?)))
        });
        let published: u64 = still.clone().map(|(_, published)| published).sum();
        let is_slow = u128::from(published) * 1_000 < FAST_ROWS_PER_SECOND * elapsed.as_millis();
        if is_slow && still.clone().next().is_some() {
            self.slow_checks = slow_checks.saturating_add(u32::from(published > 0));
        }
        if self.slow_checks >= SLOW_CHECKS_MIN {
            self.chosen = still.map(|(key, _)| Arc::clone(key)).collect();
        }
    }

    /// Makes a row that was about to be published its key's blocker, if the key was chosen. All
    /// earlier rows are confirmed by then, so none can be overtaken. Returns whether it did.
    pub(super) fn hold(&mut self, seq: i64, window: &mut Window) -> bool {
        if self.chosen.is_empty() {
            return false;
        }
        // Delayed rows are ordered by their due times, which a stream would ignore.
        let entry = window.get(seq).filter(|entry| {
            let is_delayed = entry.message.as_ref().is_some_and(|one| one.due_at().is_some());
            !is_delayed && !entry.holds_others() && entry.unknown == 0
        });
        let Some((attempts, key)) =
            entry.and_then(|entry| Some((entry.attempts, self.chosen.take(entry.key.as_ref()?)?)))
        else {
            return false;
        };
        tracing::info!(
            event = "busy_key",
            seq,
            "holding a key's backlog so that others can go first"
        );
        window.expect_stream(&key);
        let error = REASON.to_owned();
        let outcome = Outcome::Retry { after: Duration::ZERO, error, attempts, holds: true };
        window.decide(seq, outcome.into());
        true
    }
}
