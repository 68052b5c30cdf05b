//! Fits publishing to a slow link or a quota, which would otherwise time out and send duplicates.

use std::time::Duration;

use tokio::time::Instant;

use crate::publisher::QueueDelay;

/// A lowered limit is lifted after this long without a timeout.
const FORGET_AFTER: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(crate) struct Congestion {
    pub(super) queue_delay: QueueDelay,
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
        self.queue_delay.confirmed(started_at, now, timeout);
        if let Some((limit, _)) = &mut self.limit {
            let took = now.saturating_duration_since(started_at);
            // As many as would finish in half of the timeout, at this pace.
            let fit = (timeout / 2).as_micros() * (in_flight as u128 + 1) / took.as_micros().max(1);
            *limit = usize::try_from(fit).unwrap_or(usize::MAX).max(*limit);
        }
    }
}
