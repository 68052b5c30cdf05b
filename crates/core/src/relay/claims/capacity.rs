//! Limits a claim's publishes in flight to one target, and sizes the next claim's limit.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::relay::limit::Limit;

pub(super) struct Capacity {
    /// The limit at the start of the claim.
    pub(super) limit: usize,
    /// What may be added to it, without exceeding twice as much or the target's own limit.
    extra: usize,
    permits: Semaphore,
    usage: Mutex<Usage>,
}

/// How a target coped with this claim.
#[derive(Default)]
struct Usage {
    in_flight_peak: usize,
    answered_early: usize,
    added: usize,
    confirmed: usize,
    /// From the quickest confirmation to the slowest.
    took: Option<Range<Duration>>,
    timed_out: usize,
}

impl Capacity {
    pub(super) fn new(fitting: usize, max: usize) -> Self {
        let limit = fitting.min(max).clamp(1, usize::from(u16::MAX));
        let extra = max.saturating_sub(limit).min(limit);
        Self { limit, extra, permits: Semaphore::new(limit), usage: Mutex::default() }
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn acquire(&self, messages: usize) -> Option<SemaphorePermit<'_>> {
        let permits = self.permits.acquire_many(u32::try_from(messages).ok()?).await.ok();
        let Usage { in_flight_peak: peak, added, .. } = &mut *self.usage();
        *peak = (self.limit + *added - self.permits.available_permits()).max(*peak);
        permits
    }

    /// A target that answers its whole limit early in the claim has room for twice as much.
    pub(super) fn answered_early(&self, messages: usize) {
        let mut usage = self.usage();
        usage.answered_early += messages;
        if usage.added == 0 && usage.answered_early >= self.limit {
            usage.added = self.extra;
            self.permits.add_permits(self.extra);
        }
    }

    pub(super) fn confirmed(&self, messages: usize, took: Duration) {
        let mut usage = self.usage();
        usage.confirmed += messages;
        let range = usage.took.get_or_insert(took..took);
        *range = range.start.min(took)..range.end.max(took);
    }

    pub(super) fn timed_out(&self, messages: usize) {
        self.usage().timed_out += messages;
    }

    pub(super) fn adapt(&self, limit: &mut Limit, timeout: Duration) {
        let Usage { in_flight_peak, confirmed, took, timed_out, .. } =
            std::mem::take(&mut *self.usage());
        // A few timeouts may be their messages' fault.
        if timed_out > in_flight_peak.div_ceil(8) {
            limit.timed_out(in_flight_peak);
        } else if let Some(took) = took {
            // A claim starts with nothing in flight, so only the time beyond the quickest is queueing.
            let (queued, budget) = (took.end - took.start, timeout.saturating_sub(took.start) / 2);
            limit.fit(in_flight_peak.min(confirmed), queued, budget);
        }
    }
}
