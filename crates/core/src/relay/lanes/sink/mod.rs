//! The health of each sink, and its share of the window. A sink is a target, or the store itself
//! for internal tasks.

pub(crate) mod breaker;
mod rejecting;
mod room;
mod share;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use self::breaker::{Allows, Breaker};
use self::rejecting::Rejections;
pub(super) use self::room::Room;
use crate::publisher::{PublishError, Publisher, PublisherLimits};
use crate::relay::report::Report;
use crate::relay::suspects::Suspects;
use crate::relay::{Parts, guard};

/// How long a target may be down, full or without a confirmation before the relay acts on that.
const GRACE: Duration = Duration::from_secs(1);

pub(crate) struct Sink {
    parts: Arc<Parts>,
    index: usize,
    breaker: Breaker,
    rejections: Rejections,
    /// By seq. Outlives the window's entries, because the store records only attempts.
    suspects: Suspects<i64>,
    /// When its share filled up. For a slow target, cleared only once it is nearly empty.
    full_since: Option<Instant>,
    /// Its queued rows have been parked for the current outage.
    is_emptied: bool,
    /// Fetches are skipping a full lane or topic root.
    has_unread: bool,
}

impl Sink {
    pub(crate) fn all(parts: &Arc<Parts>) -> Vec<Self> {
        let sink = |index| Self {
            parts: Arc::clone(parts),
            index,
            breaker: Breaker::default(),
            rejections: Rejections::default(),
            suspects: if parts.is_strict() { Suspects::in_order() } else { Suspects::default() },
            full_since: None,
            is_emptied: false,
            has_unread: false,
        };
        (0..=parts.targets()).map(sink).collect()
    }

    pub(crate) fn index(&self) -> usize {
        self.index
    }

    pub(crate) fn breaker(&self) -> &Breaker {
        &self.breaker
    }

    pub(crate) fn suspects(&self) -> &Suspects<i64> {
        &self.suspects
    }

    pub(crate) fn suspects_mut(&mut self) -> &mut Suspects<i64> {
        &mut self.suspects
    }

    /// `None` for internal tasks.
    pub(crate) fn publisher(&self) -> Option<&Arc<dyn Publisher>> {
        self.parts.routes.list().get(self.index).map(|target| &target.publisher)
    }

    /// `None` if the publisher panicked.
    pub(crate) fn limits(&self) -> Option<PublisherLimits> {
        self.publisher()
            .map_or_else(|| Some(PublisherLimits::default()), |one| guard::limits(&**one))
    }

    /// The publish timeout of topics without an override.
    pub(crate) fn timeout(&self) -> Duration {
        self.parts.policies.of_target(Some(self.index)).publish_timeout
    }

    pub(crate) fn timeout_of(&self, topic: &str) -> Duration {
        self.parts.policies.policy_at(topic, Some(self.index)).publish_timeout
    }

    pub(crate) fn backoff(&self, failures: u32) -> Duration {
        self.parts.policies.of_target(Some(self.index)).backoff.wait_with_jitter(failures)
    }

    pub(crate) fn address(&self) -> &str {
        self.publisher().map_or_else(|| self.parts.store.address(), |publisher| publisher.address())
    }

    /// Its name in reports.
    pub(crate) fn shown(&self) -> String {
        self.publisher()
            .map_or_else(|| self.address().to_owned(), |_| self.parts.routes.shown(self.index))
    }

    pub(crate) fn confirmed(&mut self, seq: i64, started_at: Instant, now: Instant) {
        self.suspects.confirmed(seq, started_at, now);
        if self.breaker.confirmed(started_at) {
            self.rejections.outage_ended();
            let target = self.shown();
            self.parts.progress.set_outage(&target, None);
            self.parts.emit(&Report::TargetUp { target });
        }
    }

    pub(crate) fn went_down(&mut self, error: &PublishError, now: Instant) {
        if self.breaker.failed(now, error.class().requested_delay(), fastrand::f64()) {
            let target = self.shown();
            self.parts.progress.set_outage(&target, Some(error));
            self.parts.emit(&Report::TargetDown { target, error: error.clone() });
        }
    }

    pub(crate) fn probe_now(&mut self, now: Instant) {
        self.breaker.probe_now(now);
    }

    pub(crate) fn has_just_confirmed(&self, now: Instant) -> bool {
        !self.breaker.is_open() && self.suspects.confirmed_at().is_some_and(|at| now < at + GRACE)
    }

    fn has_been_down(&self, time: Duration, now: Instant) -> bool {
        self.breaker.opened_at().is_some_and(|at| now >= at + time)
    }

    /// When the next grace period or circuit breaker delay ends.
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        let delay = match self.breaker.allows(now) {
            Allows::NoneBefore(until) => Some(until),
            Allows::All | Allows::One => None,
        };
        let starts = [self.full_since, self.breaker.opened_at()].into_iter().flatten();
        starts.map(|at| at + GRACE).filter(|end| self.has_share() && now < *end).chain(delay).min()
    }
}
