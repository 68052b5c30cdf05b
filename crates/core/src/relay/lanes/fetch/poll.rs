//! Schedules fetches: batched under load, quick while messages flow, and regular when idle.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::call::Completed;
use crate::relay::bounds::bound;
use crate::relay::lanes::config::Fill;
use crate::relay::lanes::sink::Room;
use crate::relay::pace::Pace;
use crate::relay::{Load, Parts};
use crate::store::FetchResult;

/// A fetch of this many rows gains nothing from more.
const BATCH_ROWS: usize = 500;
/// How long a fetch waits for a quarter of the window to be free. After a slow one it waits longer.
const TOP_UP_AFTER: Duration = Duration::from_millis(100);

pub(super) struct Schedule {
    parts: Arc<Parts>,
    is_wanted: bool,
    /// A wake-up arrived since the last fetch started.
    is_woken: bool,
    pace: Pace,
    load: Load,
    /// Zero with a backlog.
    linger: Duration,
    /// Wake-ups and quick polls wait for this.
    gather_until: Instant,
    /// When a fetch last returned rows.
    found_at: Option<Instant>,
    next_poll: Instant,
    next_waiting: Instant,
    next_top_up: Instant,
}

/// Why a fetch starts.
pub(super) struct Poll {
    /// The poll interval has passed, or a waiting row is due.
    pub(super) is_regular: bool,
    pub(super) was_woken: bool,
}

impl Schedule {
    pub(super) fn new(parts: &Arc<Parts>, now: Instant) -> Self {
        Self {
            parts: Arc::clone(parts),
            is_wanted: true,
            is_woken: false,
            pace: Pace::default(),
            load: Load::default(),
            linger: Duration::ZERO,
            gather_until: now,
            found_at: None,
            next_poll: now,
            next_waiting: now,
            next_top_up: now,
        }
    }

    pub(super) fn wake(&mut self) {
        self.is_woken = true;
    }

    pub(super) fn want(&mut self) {
        self.is_wanted = true;
    }

    pub(super) fn want_waiting(&mut self, at: Instant) {
        self.next_waiting = self.next_waiting.min(at);
    }

    pub(super) fn linger(&self) -> Duration {
        self.linger
    }

    pub(super) fn is_quiet_for(&self, time: Duration, now: Instant) -> bool {
        !(self.is_wanted || self.is_woken) && self.found_at.is_none_or(|at| now >= at + time)
    }

    pub(super) fn due(&self, is_wanted: bool, room: Room<'_>) -> Instant {
        let due = match self.next_poll.min(self.next_waiting) {
            _ if is_wanted || self.is_wanted => room.now,
            poll if self.is_woken => poll.min(self.gather_until),
            poll => poll,
        };
        if room.is_below(Fill::ThreeQuarters) { due } else { due.max(self.next_top_up) }
    }

    pub(super) fn begin(&mut self, now: Instant) -> Poll {
        let is_regular = now >= self.next_waiting;
        self.is_wanted = false;
        self.next_poll = now + self.parts.poll_interval();
        if is_regular {
            self.next_waiting = self.next_poll;
        }
        Poll { is_regular, was_woken: std::mem::take(&mut self.is_woken) }
    }

    /// Records a fetch's result, and sets how long the next one gathers.
    pub(super) fn fetched(
        &mut self,
        done: &Completed,
        response: &FetchResult,
        is_cut: bool,
        now: Instant,
    ) {
        let (rows, started) = (response.rows.len(), done.during.start);
        self.load.record(rows, started);
        // A store that wakes the relay for the rest may fill only part of the request.
        let is_behind = is_cut || rows >= bound(BATCH_ROWS).min(done.request.rows_max / 4);
        // Empty and full fetches do other amounts of work, so their durations do not compare.
        if rows > 0 && !is_behind {
            self.load.record_read(done.took(), done.during.end);
        }

        self.linger = if is_behind { Duration::ZERO } else { self.load.linger(started) };
        if rows > 0 || response.truncated {
            (self.gather_until, self.found_at) = (started + self.linger, Some(now));
        }
        response.next_due_in.inspect(|after| self.want_waiting(now + *after));
    }

    /// Brings the next poll forward if messages have recently arrived without a wake-up.
    pub(super) fn adapt(&mut self, found_new: bool, took: Duration, now: Instant) {
        self.next_top_up = now + (took * 20).clamp(TOP_UP_AFTER, TOP_UP_AFTER * 10);
        if found_new {
            self.pace.found(now);
        }
        if self.parts.store.allows_quick_polls() {
            let delay = self.pace.delay(now, took, self.parts.settings.poll);
            self.next_poll = self.next_poll.min(self.gather_until.max(now + delay));
        }
    }
}
