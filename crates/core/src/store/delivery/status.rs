//! Decides how each subscriber is doing, for pages, metrics and stall checks alike.

use std::collections::BTreeMap;
use std::time::Duration;

use super::activity::{Attempts, Period, Running};
use super::admin::Snapshot;
use super::exchange::Queues;
use super::row::{DeliveryFilter, DeliveryState};
use super::{DeliveryStore, queue};
use crate::error::Result;
use crate::message::TopicPattern;
use crate::store::pause::PauseScope;
use crate::store::stall::{Stall, StallCause};
use crate::time::Timestamp;

const FAILURES_IN_A_ROW: u64 = 3;
/// Longer than two heartbeats, so that other workers have reported their successes.
const FAILING_AFTER: Duration = Duration::from_secs(5);
const BEHIND_AFTER: Duration = Duration::from_secs(60);

/// How a subscriber is doing, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum SubscriberState {
    /// Its latest attempts have all failed, and their deliveries remain.
    Failing,
    /// No live worker runs it.
    NoWorker,
    /// A delivery has waited a minute for its handler.
    Behind,
    /// It was removed, and has deliveries left.
    Removed,
    /// An operator has paused it.
    Paused,
    /// None of the above.
    Ok,
}

impl SubscriberState {
    /// Every state.
    pub const ALL: &[Self] =
        &[Self::Failing, Self::NoWorker, Self::Behind, Self::Removed, Self::Paused, Self::Ok];

    /// The stable name used in metrics and JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::NoWorker => "no_worker",
            Self::Behind => "behind",
            Self::Removed => "removed",
            Self::Paused => "paused",
            Self::Ok => "ok",
        }
    }
}

/// One subscriber, over all workers. Its counts include its give-up deliveries.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct SubscriberStatus {
    /// Its name.
    pub name: String,
    /// It has none once it is removed.
    pub topics: Vec<TopicPattern>,
    /// The live workers that run it, by id.
    pub workers: BTreeMap<String, Running>,
    /// The deliveries that have not started, including held and paused ones.
    pub waiting: u64,
    /// Those that wait for another attempt.
    pub retrying: u64,
    /// Those that wait for an operator.
    pub quarantined: u64,
    /// The age of its oldest waiting or retrying delivery.
    pub oldest_wait: Duration,
    /// The longest wait for a handler. A backoff, a pause, or a predecessor that has failed or is
    /// still running, is not one. A handler that runs past its timeout is.
    pub lag: Duration,
    /// The id of its message that keeps failing, if there is just one.
    pub failing_id: Option<String>,
    /// All its attempts.
    pub total: Attempts,
    /// Those of about the last minute.
    pub recent: Attempts,
    /// The successes per second in that time.
    pub rate: f64,
    failures_in_a_row: u64,
    failing_for: Duration,
    is_paused: bool,
}

impl SubscriberStatus {
    /// Reads the registered subscribers, and any others that have deliveries, in order of name.
    ///
    /// # Errors
    /// Database errors.
    pub async fn read(store: &dyn DeliveryStore, count_max: u32) -> Result<Vec<Self>> {
        let snapshot = store.snapshot(count_max).await?;
        let mut all = BTreeMap::<_, Self>::new();
        for (name, topics) in snapshot.subscribers.iter() {
            all.entry(name).or_default().topics = topics.to_vec();
        }
        for ((name, state), count) in &snapshot.counts {
            let one = all.entry(queue::owner(name)).or_default();
            *match state {
                DeliveryState::Waiting | DeliveryState::Parked => &mut one.waiting,
                DeliveryState::Retrying => &mut one.retrying,
                DeliveryState::Quarantined => &mut one.quarantined,
            } += count;
        }
        let queues = if all.is_empty() { Queues::default() } else { store.queues().await? };
        let all = all.into_iter().map(|(name, one)| one.complete(name, &snapshot, &queues));
        let mut all = Vec::from_iter(all);
        for one in all.iter_mut().filter(|one| one.is_one_message()) {
            let (subscriber, state) = (Some(one.name.clone()), Some(DeliveryState::Retrying));
            let filter = DeliveryFilter { subscriber, state, ..DeliveryFilter::first(1) };
            one.failing_id = store.list(&filter).await?.pop().map(|row| row.names.id);
        }
        Ok(all)
    }

    fn complete(mut self, name: &str, snapshot: &Snapshot, queues: &Queues) -> Self {
        let age =
            |at: Timestamp| Duration::try_from(snapshot.now.duration_since(at)).unwrap_or_default();
        self.name = name.to_owned();
        self.is_paused = queues.pauses.contains(&PauseScope::Target(name.to_owned()));
        self.workers.extend(
            snapshot
                .workers
                .iter()
                .filter_map(|(id, all)| Some((id.clone(), all.get(name)?.clone()))),
        );

        let own_age =
            |(of, at): (&String, &Timestamp)| (queue::owner(of) == name).then(|| age(*at));
        let oldest =
            |all: &BTreeMap<_, _>| all.iter().filter_map(own_age).max().unwrap_or_default();
        self.oldest_wait = oldest(&snapshot.waiting_since);
        if !self.is_paused {
            // Only the first of a key is in a queue, so the backlog of a busy key does not show there.
            let running =
                self.workers.values().filter_map(|one| Some(one.oldest.first()?.age_ms)).max();
            let in_line = oldest(&snapshot.lagging_since)
                .saturating_sub(Duration::from_millis(running.unwrap_or(0)));
            let overdue =
                self.workers.values().flat_map(|one| &one.oldest).map(|one| one.overdue_ms);
            let overdue = Duration::from_millis(overdue.max().unwrap_or(0));
            let ready =
                queues.ready.iter().filter(|(queue, ..)| !queue::is_paused(queue, &queues.pauses));
            self.lag = ready
                .filter_map(|(queue, at, _)| own_age((queue, at)))
                .fold(in_line.max(overdue), Duration::max);
        }

        let mut span = Period::SHORT;
        for (_, period) in snapshot.periods.iter().filter(|(of, _)| of == name) {
            if period.start == Timestamp::UNIX_EPOCH {
                (self.total, self.failures_in_a_row) = (period.attempts, period.failures_in_a_row);
                self.failing_for = period.failing_since.map(age).unwrap_or_default();
            } else {
                self.recent.add(&period.attempts);
                span = span.max(age(period.start));
            }
        }
        self.rate = self.recent.handled as f64 / span.as_secs_f64();
        self
    }

    /// The deliveries whose handlers were running at their workers' last heartbeats.
    #[must_use]
    pub fn running(&self) -> u64 {
        self.workers.values().map(|one| one.deliveries).sum()
    }

    /// Its state.
    #[must_use]
    pub fn state(&self) -> SubscriberState {
        let mut running = self.workers.values().flat_map(|one| &one.oldest);
        let has_failures = self.retrying > 0
            || self.quarantined >= FAILURES_IN_A_ROW
            || running.any(|one| one.attempt > 1);
        if self.topics.is_empty() {
            SubscriberState::Removed
        } else if self.is_paused {
            SubscriberState::Paused
        } else if self.workers.is_empty() {
            SubscriberState::NoWorker
        } else if has_failures
            && self.failures_in_a_row >= FAILURES_IN_A_ROW
            && self.failing_for >= FAILING_AFTER
        {
            SubscriberState::Failing
        } else if self.lag >= BEHIND_AFTER {
            SubscriberState::Behind
        } else {
            SubscriberState::Ok
        }
    }

    /// Alert rules do not page for one bad message.
    fn is_one_message(&self) -> bool {
        self.state() == SubscriberState::Failing
            && self.retrying <= 1
            && self.quarantined < FAILURES_IN_A_ROW
            && self.waiting <= 10
    }

    /// What is wrong with it, and what to do about that.
    #[must_use]
    pub fn problem(&self) -> Option<Stall> {
        let name = &self.name;
        let (detail, advice) = match self.state() {
            SubscriberState::Failing => {
                let advice = "fix the cause of its errors, then retry or discard its messages";
                ("keeps failing", advice.to_owned())
            }
            SubscriberState::NoWorker => {
                let advice = format!(
                    "start the application that runs it; if it is gone for good, run \
                     `sendoff subscribers remove {name}`"
                );
                ("has no worker", advice)
            }
            SubscriberState::Behind => {
                let advice = "look for handlers that hang; otherwise raise its concurrency, or \
                              start more workers";
                ("is behind", advice.to_owned())
            }
            SubscriberState::Removed => {
                let advice = format!("run `sendoff messages discard --subscriber {name}`");
                ("was removed, and has messages left", advice)
            }
            SubscriberState::Paused | SubscriberState::Ok => return None,
        };
        let cause =
            if self.is_one_message() { StallCause::Publish } else { StallCause::Subscriber };
        Some(Stall {
            advice,
            subscriber: Some(name.clone()),
            ..Stall::new(cause, format!("subscriber {name} {detail}"))
        })
    }

    /// How long it has had deliveries and could not handle any.
    #[must_use]
    pub fn stalled_for(&self) -> Duration {
        match self.state() {
            SubscriberState::Failing => self.failing_for,
            SubscriberState::NoWorker => self.lag,
            _ => Duration::ZERO,
        }
    }
}
