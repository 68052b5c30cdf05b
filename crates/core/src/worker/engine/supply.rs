//! What a worker knows of one subscriber's waiting deliveries, and of how fast its handlers take them.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::attempt::AttemptResult;
use super::buffer::STARTS_WITHIN;
use super::order::{Ending, Work, WorkOrder};
use super::slots::Run;
use crate::backoff::Backoff;
use crate::relay::Report;
use crate::store::delivery::Queue;
use crate::time::Timestamp;
use crate::worker::setup::Setup;

/// Quick handlers get deliveries claimed ahead, enough to keep them busy for this long.
pub(super) const AHEAD: Duration = Duration::from_millis(100);

/// The most deliveries that one subscriber claims ahead.
pub(super) const AHEAD_ROWS_MAX: usize = 500;

/// The delays between the attempts of a subscriber whose handlers cannot start.
const UNAVAILABLE: Backoff =
    Backoff { first: Duration::from_millis(200), max: Duration::from_secs(5) };

/// A handler that cannot start slows its whole subscriber down for about this long.
const UNAVAILABLE_PAUSE: Duration = Duration::from_secs(1);

/// A throttle that this worker begins is stored, and so shows in polls, within this time.
const STORED_WITHIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Supply {
    /// The queues that may have due deliveries, each with the time of its first one.
    pub(super) due: BTreeMap<String, Timestamp>,
    /// How far claims have read the subscriber's main queue.
    pub(super) position: Timestamp,
    /// How many deliveries since the last claim needed no handler.
    pub(super) skipped: usize,
    pub(super) order: WorkOrder,
    /// When a handler last ended, and a moving average of the handlers' durations.
    pace: Option<(Instant, Duration)>,
    outage: Option<Outage>,
    /// A handler in any worker has asked that no handler start before this time.
    throttled_until: Option<Instant>,
    /// When a handler in this worker last asked for that.
    throttled_at: Option<Instant>,
}

/// A period in which the subscriber's handlers cannot start.
struct Outage {
    failures: u32,
    failed_at: Instant,
    next_attempt: Instant,
}

impl Supply {
    /// How many calls this many handlers would start within [`AHEAD`].
    pub(super) fn ahead(&self, handlers: usize, now: Instant) -> usize {
        let pace = self.pace.filter(|(at, _)| now < *at + STARTS_WITHIN && self.outage.is_none());
        let each = pace.map_or(0, |(_, took)| AHEAD.as_micros() / took.as_micros().max(100));
        // Slow handlers finish at a steady rate, so claim ahead for a quarter of them.
        let ending = pace.filter(|(_, took)| *took < STARTS_WITHIN).map_or(0, |_| handlers / 4);
        (handlers * usize::try_from(each).unwrap_or(0)).max(ending)
    }

    /// The due queue to claim from, and the time of its first delivery.
    pub(super) fn next_queue(&self) -> Option<(String, Timestamp)> {
        let due = self.due.iter().map(|(name, at)| (Work::of(&Queue::parse(name).kind), *at, name));
        self.order.next(due).map(|(name, at)| (name.clone(), at))
    }

    pub(super) fn may_claim(&self, now: Instant) -> bool {
        !self.is_throttled(now) && self.outage.as_ref().is_none_or(|one| now >= one.next_attempt)
    }

    /// Notes a claim for this many free places, and returns how many deliveries it should ask for.
    pub(super) fn begin_claim(&mut self, places: usize) -> usize {
        // One handler is enough to learn whether an outage is over.
        let places = if self.has_outage() { 1 } else { places };
        places + std::mem::take(&mut self.skipped).min(AHEAD_ROWS_MAX)
    }

    /// Notes that a claimed delivery needs a handler. During an outage, only such a delivery delays the next claim.
    pub(super) fn needs_handler(&mut self, now: Instant) {
        if let Some(outage) = &mut self.outage {
            outage.next_attempt = now + UNAVAILABLE.wait_with_jitter(outage.failures);
        }
    }

    pub(super) fn has_outage(&self) -> bool {
        self.outage.is_some()
    }

    pub(super) fn is_throttled(&self, now: Instant) -> bool {
        self.throttled_until > Some(now)
    }

    pub(super) fn throttle(&mut self, until: Instant) {
        self.throttled_until = self.throttled_until.max(Some(until));
    }

    /// Forgets a throttle that this poll would show. An operator ends a throttle by retrying its deliveries.
    pub(super) fn forget_stored_throttle(&mut self, poll_began_at: Instant) {
        if self.throttled_at.is_none_or(|at| poll_began_at > at + STORED_WITHIN) {
            self.throttled_until = None;
        }
    }

    pub(super) fn handler_ended(
        &mut self,
        setup: &Setup,
        run: &Run,
        result: &AttemptResult,
        now: Instant,
    ) {
        self.order.ended(run.work(), ending(result), run.started_at, now);

        let took = now - run.started_at;
        // The old average is capped, or one long handler would slow down many short ones after it.
        let average =
            self.pace.map_or(took, |(_, average)| (average.min(AHEAD * 2) * 7 + took) / 8);
        self.pace = Some((now, average));
        // A run that began before the latest failure says nothing new about the outage.
        let is_news = self.outage.as_ref().is_none_or(|outage| run.started_at > outage.failed_at);
        let target = || format!("{0} (worker:{0})", setup.subscribers[run.subscriber].name);
        match result {
            AttemptResult::Throttled(_, wait) => {
                self.throttled_at = Some(now);
                self.throttle(now + *wait);
            }
            AttemptResult::Unavailable(error) | AttemptResult::Stuck(error) => {
                let outage = self.outage.get_or_insert_with(|| {
                    setup.progress.set_outage(&target(), Some(error));
                    setup.emit(&Report::TargetDown { target: target(), error: error.clone() });
                    Outage { failures: 0, failed_at: now, next_attempt: now }
                });
                (outage.failures, outage.failed_at) =
                    (outage.failures.saturating_add(is_news.into()), now);
                outage.next_attempt =
                    outage.next_attempt.max(now + UNAVAILABLE.wait_with_jitter(outage.failures));
            }
            AttemptResult::Cancelled | AttemptResult::Crashed => {}
            _ => {
                if self.outage.take_if(|_| is_news).is_some() {
                    setup.progress.set_outage(&target(), None);
                    setup.emit(&Report::TargetUp { target: target() });
                }
            }
        }
    }
}

fn ending(result: &AttemptResult) -> Ending {
    match result {
        AttemptResult::Applied | AttemptResult::Duplicate => Ending::Success,
        AttemptResult::Throttled(_, wait) => Ending::Pause(*wait),
        AttemptResult::Unavailable(_) | AttemptResult::Stuck(_) => Ending::Pause(UNAVAILABLE_PAUSE),
        _ => Ending::Failure,
    }
}
