//! Keeps a publish from timing out while the target works through the ones queued ahead of it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// A publish is slow if it takes this part of its timeout. Publishes that start closer together
/// than that may arrive in any order.
const TIMEOUT_PART: u32 = 8;

/// Restarts the timeout of a publish whenever an earlier, slow one is confirmed. There are only so
/// many of those, which keeps the wait bounded.
///
/// The relay has one per target. A publisher with a timeout of its own needs one too. Clones share
/// their state.
#[derive(Debug, Clone, Default)]
pub struct QueueDelay(Arc<Mutex<Option<Slow>>>);

/// The latest slow publish.
#[derive(Debug, Clone, Copy)]
struct Slow {
    /// Publishes that started at this time or later may be queued behind it.
    ahead_of: Instant,
    confirmed_at: Instant,
}

impl QueueDelay {
    fn lock(&self) -> MutexGuard<'_, Option<Slow>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a confirmation.
    pub fn confirmed(&self, started_at: Instant, confirmed_at: Instant, timeout: Duration) {
        let part = timeout / TIMEOUT_PART;
        if confirmed_at.saturating_duration_since(started_at) >= part {
            let ahead_of = started_at.checked_sub(part).unwrap_or(started_at);
            *self.lock() = Some(Slow { ahead_of, confirmed_at });
        }
    }

    /// The time to add to the timeout of a publish that started at `started_at`.
    #[must_use]
    pub fn of(&self, started_at: Instant) -> Duration {
        let ahead = self.lock().filter(|slow| slow.ahead_of <= started_at);
        ahead.map_or(Duration::ZERO, |slow| slow.confirmed_at.saturating_duration_since(started_at))
    }
}
