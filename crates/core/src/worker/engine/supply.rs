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
use crate::store::delivery::{Queue, QueueKind};
use crate::time::Timestamp;
use crate::worker::setup::Setup;
use crate::worker::subscriber::Subscriber;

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
    /// A delivery may have become due since the latest survey began.
    has_news: bool,
    /// A place may have become free since then, or another group due.
    is_woken: bool,
    /// Until when no survey could find a delivery that may start, and whether [`Self::wake`] ends that wait.
    grant_wait: Option<(Instant, bool)>,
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
    pub(super) fn new(subscriber: &Subscriber) -> Self {
        Self { order: WorkOrder::new(subscriber.limits.interval()), ..Self::default() }
    }

    /// How many calls this many handlers would start within [`AHEAD`].
    pub(super) fn ahead(&self, handlers: usize, now: Instant) -> usize {
        let pace = self.pace.filter(|(at, _)| now < *at + STARTS_WITHIN && self.outage.is_none());
        let each = pace.map_or(0, |(_, took)| AHEAD.as_micros() / took.as_micros().max(100));
        // Slow handlers finish at a steady rate, so claim ahead for a quarter of them.
        let ending = pace.filter(|(_, took)| *took < STARTS_WITHIN).map_or(0, |_| handlers / 4);
        (handlers * usize::try_from(each).unwrap_or(0)).max(ending)
    }

    /// Whether only retries are due, although the backlog goes first. A key's next message is not due while the
    /// one before it runs, so a retry that is claimed ahead would take its place.
    pub(super) fn defers_retries(&self) -> bool {
        self.order.first() == Work::Backlog
            && !self.due.keys().any(|name| Queue::parse(name).kind.is_backlog())
    }

    /// The due queue to claim from, and the time of its first delivery.
    pub(super) fn next_queue(&self) -> Option<(String, Timestamp)> {
        let due = self.due.iter().map(|(name, at)| (Queue::parse(name).kind, *at, name));
        self.order.next(due).map(|(name, at)| (name.clone(), at))
    }

    pub(super) fn may_claim(&self, now: Instant) -> bool {
        !self.is_throttled(now)
            && self.outage.as_ref().is_none_or(|one| now >= one.next_attempt)
            && self.grant_due_at(now).is_none()
    }

    /// Notes that a queue may have a due delivery from this time on. Returns whether that was known.
    pub(super) fn expect(&mut self, queue: &str, from: Timestamp) -> bool {
        self.has_news = true;
        self.due.insert(queue.to_owned(), from).is_some()
    }

    /// Returns whether it was woken since the last survey began.
    pub(super) fn begin_survey(&mut self) -> bool {
        self.has_news = false;
        std::mem::take(&mut self.is_woken)
    }

    /// Notes what a survey has found in a queue: the time of its first due delivery, if it has one.
    pub(super) fn surveyed(&mut self, queue: &str, due_at: Option<Timestamp>) {
        let Some(due_at) = due_at else {
            self.due.retain(|other, _| self.has_news || other != queue);
            return;
        };

        if let Some(expected) = self.due.get_mut(queue) {
            *expected = due_at;
        }
        if Queue::parse(queue).kind == QueueKind::Main {
            self.position = due_at;
        }
    }

    pub(super) fn await_grant(&mut self, until: Instant, can_be_woken: bool) {
        let is_over = can_be_woken && self.is_woken;
        self.grant_wait = (!is_over).then_some((until, can_be_woken));
    }

    /// When its wait for a grant ends, unless that is over.
    pub(super) fn grant_due_at(&self, now: Instant) -> Option<Instant> {
        self.grant_wait.map(|(until, _)| until).filter(|until| now < *until)
    }

    pub(super) fn end_wait_for_grant(&mut self) {
        self.grant_wait = None;
    }

    /// Notes that a place may be free, or that another group may be due.
    pub(super) fn wake(&mut self) {
        self.has_news = true;
        self.is_woken = true;
        self.grant_wait.take_if(|(_, can_be_woken)| *can_be_woken);
    }

    /// How many deliveries a claim for this many free places should ask for.
    pub(super) fn claim_size(&self, places: usize) -> usize {
        // One handler is enough to learn whether an outage is over.
        let places = if self.has_outage() { 1 } else { places };
        places + self.skipped.min(AHEAD_ROWS_MAX)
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
