//! Access to the system clocks. No other module reads them.
//!
//! Times that processes must agree on (leases, due times, retry times) come from the database's
//! clock. This module provides the rest: a monotonic clock that keeps running during suspend, for
//! the time since a lease was renewed, and a wall clock for display.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub use jiff::Timestamp;

/// A clock that tests can control.
#[derive(Debug, Clone)]
pub struct Clock(Source);

#[derive(Debug, Clone)]
enum Source {
    System,
    Manual(Arc<AtomicU64>),
    Tokio(tokio::time::Instant),
}

impl Clock {
    /// Returns the system clock.
    #[must_use]
    pub fn system() -> Self {
        Self(Source::System)
    }

    /// Returns a clock that moves only on [`Clock::advance`]. It starts at 2030-01-01.
    #[must_use]
    pub fn manual() -> Self {
        Self(Source::Manual(Arc::new(AtomicU64::new(0))))
    }

    /// A clock that follows Tokio's, for tests with paused time. It starts at 2030-01-01.
    ///
    /// Do not use it in production: it may not count time while the machine is suspended.
    #[must_use]
    pub fn tokio() -> Self {
        Self(Source::Tokio(tokio::time::Instant::now()))
    }

    /// Advances a manual clock. Other clocks are unaffected.
    pub fn advance(&self, by: Duration) {
        if let Source::Manual(micros) = &self.0 {
            micros.fetch_add(whole_micros(by), Ordering::SeqCst);
        }
    }

    /// Monotonic time that keeps counting while the machine is suspended. Leases rely on it.
    ///
    /// It counts from boot on Linux. Elsewhere, only compare readings of the same process.
    #[must_use]
    pub fn since_boot(&self) -> Duration {
        match &self.0 {
            Source::System => crate::platform::lease_time(),
            Source::Manual(micros) => Duration::from_micros(micros.load(Ordering::SeqCst)),
            Source::Tokio(start) => start.elapsed(),
        }
    }

    /// Returns the wall-clock time, for display.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "the one place that reads the wall clock")]
    pub fn now(&self) -> Timestamp {
        match &self.0 {
            Source::System => Timestamp::now(),
            Source::Manual(_) | Source::Tokio(_) => {
                const START_MICROS: i64 = 1_893_456_000_000_000;
                let turned = i64::try_from(self.since_boot().as_micros()).unwrap_or(0);
                Timestamp::from_microsecond(START_MICROS + turned).unwrap_or(Timestamp::UNIX_EPOCH)
            }
        }
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self::system()
    }
}

/// A duration in whole microseconds, the resolution of the stores.
#[must_use]
pub fn whole_micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Adds to a time, up to the latest that can be represented.
pub(crate) fn later(time: Timestamp, by: Duration) -> Timestamp {
    time.checked_add(by).unwrap_or(Timestamp::MAX)
}

/// The time from `start` to `end`, or zero if `end` is earlier.
pub(crate) fn between(start: Timestamp, end: Timestamp) -> Duration {
    end.duration_since(start).try_into().unwrap_or_default()
}
