//! Graceful shutdown: keeps fetching for a bounded time after a stop.
//!
//! The drain limits fetching only. Publishes in flight when it ends keep their own deadlines.

use std::sync::Arc;

use tokio::time::Instant;

use crate::relay::Parts;
use crate::relay::lanes::order::Window;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Running,
    /// It was told to stop, and publishes what is due first.
    Draining,
    /// Nothing new starts. Publishes in flight are still settled.
    Stopping,
}

pub(crate) struct Shutdown {
    parts: Arc<Parts>,
    phase: Phase,
    signalled_at: Option<Instant>,
    /// The count of failed publishes at the signal.
    failures: u64,
}

impl Shutdown {
    pub(crate) fn new(parts: &Arc<Parts>) -> Self {
        Self { parts: Arc::clone(parts), phase: Phase::Running, signalled_at: None, failures: 0 }
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// Handles the stop signal.
    pub(crate) fn begin(&mut self, window: &mut Window) {
        (self.phase, self.signalled_at) = (Phase::Draining, Some(Instant::now()));
        self.failures = self.failures_now();
        if self.parts.settings.drain.is_zero() {
            self.end_drain(window);
        }
    }

    /// When the current phase ends at the latest.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let settings = &self.parts.settings;
        let lasts =
            if self.phase == Phase::Draining { settings.drain } else { settings.cancel_after };
        Some(self.signalled_at? + lasts)
    }

    /// Whether its time is up, or a publish has failed.
    pub(crate) fn is_drain_spent(&self, now: Instant) -> bool {
        self.deadline() <= Some(now) || self.failures_now() > self.failures
    }

    pub(crate) fn end_drain(&mut self, window: &mut Window) {
        if self.phase == Phase::Draining {
            self.phase = Phase::Stopping;
            window.evict_unsent(|_| true);
        }
    }

    fn failures_now(&self) -> u64 {
        let counters = self.parts.progress.tally();
        counters.failed + counters.unknown
    }
}
