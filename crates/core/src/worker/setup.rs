//! A worker's configuration and handles.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use tokio::sync::{Mutex, Notify, Semaphore};

use super::handlers::cancellations::Cancellations;
use super::handlers::handler::Around;
use super::handlers::write_turns::WriteTurns;
use super::intake_state::Intake;
use super::limits::{self, Limits};
use super::subscriber::Subscriber;
use crate::backend::Store;
use crate::error::{Error, Result};
use crate::message::TopicPattern;
use crate::outbox::Wake;
use crate::relay::{
    Policy, Progress, Readiness, RelaySettings, Report, ReportHook, Routes, Timings, emit,
};
use crate::store::delivery::{BatchMember, DeliveryRow, DeliveryStore, Subscribers, prefixed};
use crate::store::{LiveRelay, RelayId};
use crate::time::Clock;

pub(super) struct Setup {
    pub(super) id: RelayId,
    pub(super) store: Store,
    pub(super) deliveries: Arc<dyn DeliveryStore>,
    pub(super) subscribers: Vec<Subscriber>,
    pub(super) intakes: Vec<Arc<Intake>>,
    /// The number of a subscriber's deliveries at which its intake stops.
    pub(super) intake_backlog_max: u64,
    /// How many handlers may hold a transaction at once.
    pub(super) concurrency: usize,
    /// Limits the transactions that complete calls, so that a burst leaves the application some connections.
    pub(super) completions: Arc<Semaphore>,
    /// On a database with one write lock, the turns of the handlers that hold a transaction.
    pub(super) handler_turns: Option<Arc<WriteTurns>>,
    /// The turns of the transactions that complete calls. They count as another writer, so that a backlog of
    /// slow handlers does not hold up each of them.
    pub(super) completion_turns: Option<Arc<WriteTurns>>,
    pub(super) cancellations: Cancellations,
    pub(super) around: Option<Around>,
    pub(super) stop_timeout: Duration,
    pub(super) routes: Option<Routes>,
    pub(super) settings: RelaySettings,
    pub(super) wake: Wake,
    /// False in tests, which want no windows and no brokers.
    pub(super) has_timers: bool,
    /// False if schedules get only the ticks that someone asks for.
    pub(super) makes_ticks: bool,
    /// Tells the ticker that an attempt of a tick has ended, so the next tick may be made.
    pub(super) tick_ended: Notify,
    /// The fewest live workers that run any one of this worker's subscribers.
    pub(super) replicas: AtomicUsize,
    /// An idle worker holds this during each store call, so that one connection serves all its calls.
    pub(super) idle_turn: Arc<Mutex<()>>,
    pub(super) report: ReportHook,
    pub(super) clock: Clock,
    pub(super) readiness: Readiness,
    /// The readiness of the worker's relay. It is true while the worker runs no relay.
    pub(super) relay_readiness: Readiness,
    pub(super) progress: Progress,
    pub(super) timings: Timings,
}

impl Setup {
    pub(super) fn new(store: &Store) -> Result<Self> {
        Ok(Self {
            id: RelayId::of_worker(),
            store: store.clone(),
            deliveries: store.deliveries()?,
            subscribers: Vec::new(),
            intakes: Vec::new(),
            intake_backlog_max: 50_000,
            concurrency: 4,
            completions: Arc::new(Semaphore::new(0)),
            handler_turns: None,
            completion_turns: None,
            cancellations: Cancellations::default(),
            around: None,
            stop_timeout: Duration::from_secs(30),
            routes: None,
            settings: RelaySettings::default(),
            wake: Wake::new(),
            has_timers: true,
            makes_ticks: true,
            tick_ended: Notify::new(),
            replicas: AtomicUsize::new(1),
            idle_turn: Arc::default(),
            report: Arc::new(|report| tracing::warn!("{report:?}")),
            clock: Clock::system(),
            readiness: Readiness::default(),
            relay_readiness: Readiness::default(),
            progress: Progress::default(),
            timings: Timings::default(),
        })
    }

    /// On a database with one write lock, runs one transaction at a time and leaves pauses for the application.
    pub(super) fn share_write_lock(&mut self) {
        let Some(path) = self.deliveries.write_turns_file() else { return };
        if self.subscribers.iter().all(|one| one.handler.takes_write_turns()) {
            self.concurrency = 1;
            self.handler_turns = Some(WriteTurns::new(&path));
            self.completion_turns = Some(WriteTurns::new(&path));
        }
    }

    /// Checks the subscribers' limits against each other and against the store. A test's worker drops them.
    pub(super) fn settle_limits(&mut self) -> Result<()> {
        limits::check_shared(self.subscribers.iter().map(|subscriber| &subscriber.limits))?;

        if !self.has_timers {
            self.subscribers
                .iter_mut()
                .for_each(|subscriber| subscriber.limits = Limits::default());
        }

        let needs_grants =
            self.subscribers.iter().any(|subscriber| subscriber.limits.needs_grants());
        if needs_grants && self.deliveries.grants().is_none() {
            return Err(Error::invalid(
                "building a worker",
                "this store supports no limits or groups",
            ));
        }
        Ok(())
    }

    /// This worker's subscribers.
    pub(super) fn own(&self) -> Subscribers {
        let own = self.subscribers.iter().filter(|one| !one.is_for_give_ups());
        let topics = own.map(|one| (one.name.to_string(), self.registered_topics(one).to_vec()));

        let mut queues = Vec::new();
        for intake in &self.intakes {
            queues
                .extend(intake.queues.iter().map(|(_, mark)| (intake.name().into(), mark.clone())));
        }
        Subscribers { topics: topics.collect(), queues, ..Subscribers::default() }
    }

    /// The name and `group_by` header of each subscriber that has groups.
    pub(super) fn group_headers(&self) -> Vec<(String, String)> {
        let header_of = |subscriber: &Subscriber| {
            Some((subscriber.name.to_string(), subscriber.limits.group_by.clone()?))
        };
        self.subscribers.iter().filter_map(header_of).collect()
    }

    pub(super) fn registered_topics<'a>(
        &'a self,
        subscriber: &'a Subscriber,
    ) -> &'a [TopicPattern] {
        let intake = self.intakes.iter().find(|intake| intake.name() == subscriber.name.as_str());
        intake.map_or(&subscriber.topics, |intake| &intake.patterns)
    }

    pub(super) fn index_of(&self, name: &str) -> Option<usize> {
        self.subscribers.iter().position(|one| one.name.as_str() == name)
    }

    pub(super) fn subscriber(&self, name: &str) -> Option<&Subscriber> {
        self.index_of(name).map(|index| &self.subscribers[index])
    }

    pub(super) fn is_latest(&self, subscriber: &str) -> bool {
        self.subscriber(subscriber).is_some_and(|subscriber| subscriber.is_latest)
    }

    /// Whether the subscriber's keys wait for a retry, but not for a quarantined delivery.
    pub(super) fn continues_after_give_up(&self, subscriber: &str) -> bool {
        self.subscriber(subscriber).is_some_and(|subscriber| subscriber.continues_after_give_up)
    }

    /// The retry policy of a delivery. An override may name the topic with or without the subscriber's prefix.
    pub(super) fn policy(&self, subscriber: &str, topic: &str) -> Policy {
        let base = self.settings.policy();
        let base =
            self.index_of(subscriber).map_or(base, |index| self.subscribers[index].policy(base));
        if self.settings.overrides.is_empty() {
            return base;
        }
        let of = |topic: &str| self.settings.overrides.iter().find(|one| one.topics.matches(topic));
        let matching = of(&prefixed::name(subscriber, topic)).or_else(|| of(topic));
        matching.map_or(base, |one| one.change.over(&base))
    }

    /// Whether one more failure quarantines the delivery.
    pub(super) fn is_last_attempt(&self, row: &DeliveryRow) -> bool {
        let attempts_max = self.policy(&row.subscriber, &row.names.topic).attempts_max;
        let attempts_max = attempts_max.or(row.member.as_ref().map(|_| BatchMember::ATTEMPTS_MAX));
        attempts_max.is_some_and(|max| row.attempts.saturating_add(1) >= max)
    }

    pub(super) async fn live_relays(&self) -> Result<Vec<LiveRelay>> {
        Ok(self.store.outbox_admin().activity().await?.relays.unwrap_or_default())
    }

    pub(super) fn emit(&self, report: &Report) {
        emit(&self.report, report);
    }

    pub(super) fn store_failed(&self, error: Error) {
        self.progress.store_failures(1);
        self.emit(&Report::StoreFailed(error));
    }
}

impl fmt::Debug for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setup")
            .field("id", &self.id)
            .field("subscribers", &self.subscribers)
            .finish_non_exhaustive()
    }
}
