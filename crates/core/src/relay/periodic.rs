//! Schedules a recurring store call, less often if it is slow.

use std::time::Duration;

use tokio::time::Instant;

/// The timeout of a store call that delivery does not depend on, such as a count or a sweep.
pub(super) const CHORE_TIMEOUT: Duration = Duration::from_secs(5);

/// The call may use 1/20 of the time.
const SHARE: u32 = 20;

#[derive(Debug)]
pub(super) struct Periodic {
    every: Duration,
    interval: Duration,
    pub(super) due: Instant,
    last_took: Duration,
}

impl Periodic {
    pub(super) fn new(every: Duration, due: Instant) -> Self {
        Self { every, interval: every, due, last_took: Duration::ZERO }
    }

    pub(super) fn ended(&mut self, took: Duration, now: Instant) {
        // One slow call may be a lock or a frozen process, and must not delay the next for minutes.
        let usual = took.min(std::mem::replace(&mut self.last_took, took));
        // Nor may a short slowdown of the database, so the interval grows in steps.
        self.interval = (usual * SHARE).clamp(self.every, self.interval.saturating_mul(3));
        self.due = now + self.interval;
    }

    pub(super) fn is_slow(&self) -> bool {
        self.last_took * SHARE > self.every
    }
}
