//! The locked state and clock behind all handles and transactions.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;

use super::barrier_tables::BarrierTables;
use super::state::State;
use crate::time::{Clock, Timestamp};

/// The state shared by handles and transactions.
pub(super) struct Shared {
    pub(super) outbox_id: String,
    pub(super) state: Mutex<State>,
    pub(super) clock: Clock,
    /// How far the store's time is ahead of the clock, in microseconds.
    pub(super) offset: AtomicI64,
    /// Notified when a transaction ends.
    pub(super) ended: Notify,
    /// Held by one transaction at a time.
    pub(super) barriers: Arc<tokio::sync::Mutex<BarrierTables>>,
}

impl Shared {
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        // Ignore poisoning, so that it does not mask a test's own panic. Every state change
        // completes before anything that could panic.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn now(&self) -> Timestamp {
        let (now, offset) = (self.clock.now(), self.offset.load(Ordering::Relaxed));
        Timestamp::from_microsecond(now.as_microsecond().saturating_add(offset)).unwrap_or(now)
    }
}

/// Truncates to whole microseconds, as the databases do.
pub(super) fn micros(time: Timestamp) -> Timestamp {
    Timestamp::from_microsecond(time.as_microsecond()).unwrap_or(time)
}

/// Adds `by` to `time`, saturating at the maximum timestamp.
pub(super) fn later(time: Timestamp, by: Duration) -> Timestamp {
    time.checked_add(by).map_or(Timestamp::MAX, micros)
}
