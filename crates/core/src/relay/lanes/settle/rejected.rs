//! Results from batches that the store rejected because of a locked or constrained row.
//!
//! A rejected batch is halved until the row is alone. That row is then *stuck*, and retried at
//! intervals. Later results may overtake it: this is safe because a result that blocks its key
//! keeps doing so in the window until it is settled.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use crate::lane::Lane;
use crate::relay::lanes::order::Decided;

/// The interval between failed retries of stuck rows, however many there are.
const RETRY_EVERY: Duration = Duration::from_millis(500);
/// A row that is stuck for this long is reported, and no longer delays a handover or a stop.
const GRACE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Rejected {
    /// Rejected as part of a batch. Most of them are fine.
    suspects: VecDeque<Decided>,
    stuck: VecDeque<Decided>,
    /// When each row was first rejected on its own.
    since: HashMap<i64, Instant>,
    /// The size of the next batch: halved on rejection, doubled on success.
    rows: usize,
    next_retry: Option<Instant>,
    reported: bool,
}

impl Rejected {
    pub(super) fn is_empty(&self) -> bool {
        self.suspects.is_empty() && self.stuck.is_empty()
    }

    /// When the next batch is due.
    pub(super) fn due(&self, now: Instant) -> Option<Instant> {
        let retry = self.next_retry.filter(|_| self.suspects.is_empty());
        (!self.is_empty()).then(|| retry.unwrap_or(now))
    }

    /// The queue to take the next batch from, and that batch's size.
    pub(super) fn next_batch(&mut self) -> (&mut VecDeque<Decided>, usize) {
        if !self.suspects.is_empty() {
            return (&mut self.suspects, self.rows);
        }
        // After a wait, probe with a single row.
        (&mut self.stuck, if self.next_retry.is_some() { 1 } else { self.rows })
    }

    /// Records that a batch from [`Self::next_batch`] was written.
    pub(super) fn accepted(&mut self, rows: usize) {
        self.rows = rows * 2;
    }

    /// Queues a rejected batch. Returns whether to report the error.
    pub(super) fn push(&mut self, batch: Vec<Decided>, now: Instant) -> bool {
        self.rows = batch.len().div_ceil(2);
        let [only] = batch.as_slice() else {
            for decided in batch.into_iter().rev() {
                self.suspects.push_front(decided);
            }
            return false;
        };
        let since = *self.since.entry(only.result.seq).or_insert(now);
        self.stuck.extend(batch);
        self.next_retry = Some(now + RETRY_EVERY);
        now - since >= GRACE && !std::mem::replace(&mut self.reported, true)
    }

    /// Removes the long-stuck results of the selected lanes.
    pub(super) fn abandon(&mut self, now: Instant, of: impl Fn(Lane) -> bool) -> VecDeque<Decided> {
        let is_over = |one: &Decided| {
            of(one.result.lane)
                && self.since.get(&one.result.seq).is_some_and(|since| now - *since >= GRACE)
        };
        let (abandoned, stuck) = std::mem::take(&mut self.stuck).into_iter().partition(is_over);
        self.stuck = stuck;
        abandoned
    }

    /// Forgets a settled or abandoned row.
    pub(super) fn forget(&mut self, seq: i64) {
        if !self.since.is_empty() && self.since.remove(&seq).is_some() {
            // The same transaction probably held the other stuck rows.
            self.next_retry = None;
            self.reported &= !self.since.is_empty();
        }
    }
}
