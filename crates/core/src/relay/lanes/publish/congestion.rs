//! Fits publishing to a slow link or a quota, which would otherwise time out and send duplicates.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// A lowered limit is lifted after this long without a timeout.
const FORGET_AFTER: Duration = Duration::from_secs(300);

/// The start and end of a target's latest slow publish.
///
/// A publish that is queued behind others has not had its turn, so its timeout restarts whenever an
/// earlier one is confirmed. There are only so many of those, which keeps the wait bounded.
#[derive(Debug, Clone, Default)]
pub(crate) struct Turns(Arc<Mutex<Option<(Instant, Instant)>>>);

impl Turns {
    fn lock(&self) -> MutexGuard<'_, Option<(Instant, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How much the timeout of a publish that started at `started_at` is extended.
    pub(super) fn waited(&self, started_at: Instant) -> Duration {
        let earlier = self.lock().filter(|(started, _)| *started <= started_at);
        earlier.map_or(Duration::ZERO, |(_, ended)| ended.saturating_duration_since(started_at))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Congestion {
    pub(super) turns: Turns,
    /// For publishes that share a link and all time out together: the lowered in-flight limit, and
    /// when it was lowered.
    limit: Option<(usize, Instant)>,
}

impl Congestion {
    pub(super) fn in_flight_max(&self, now: Instant) -> usize {
        self.limit.filter(|(_, at)| now < *at + FORGET_AFTER).map_or(usize::MAX, |(limit, _)| limit)
    }

    /// None of `in_flight` publishes was confirmed in time.
    pub(crate) fn timed_out(&mut self, in_flight: usize, now: Instant) {
        self.limit = Some((in_flight.div_ceil(2).max(1), now));
    }

    /// Records a publish that was confirmed beside `in_flight` others.
    pub(crate) fn confirmed(
        &mut self,
        (started_at, now): (Instant, Instant),
        in_flight: usize,
        timeout: Duration,
    ) {
        let took = now.saturating_duration_since(started_at);
        if took >= timeout / 8 {
            *self.turns.lock() = Some((started_at, now));
        }
        if let Some((limit, _)) = &mut self.limit {
            // As many as would finish in half of the timeout, at this pace.
            let fit = (timeout / 2).as_micros() * (in_flight as u128 + 1) / took.as_micros().max(1);
            *limit = usize::try_from(fit).unwrap_or(usize::MAX).max(*limit);
        }
    }
}
