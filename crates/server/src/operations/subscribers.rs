//! Subscribers as operators see them.

use std::cmp::Reverse;
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::store::RelayId;
use sendoff_core::store::delivery::{IntakeStatus, ScheduleStatus, SubscriberStatus, Subscribers};
use sendoff_core::text::grouped;
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, ErrorKind as Kind, Result, worker};
use serde::Serialize;
use utoipa::ToSchema;

use super::display::{duration_text, rate_text};
use super::errors::{self, ErrorKind};
use super::limits::Limits;

/// One subscriber, over all workers.
#[derive(Debug, Serialize, ToSchema)]
pub struct Subscriber {
    pub name: String,
    pub topics: Vec<String>,
    /// Null unless it runs on a schedule.
    pub schedule: Option<Schedule>,
    /// Null unless a live worker reads its messages from a broker.
    pub broker: Option<Broker>,
    /// Null unless a live worker gives it a limit or groups.
    pub limits: Option<Limits>,
    /// `blocked`, `stuck`, `failing`, `no_worker`, `not_reading`, `dropping`, `full`, `behind`,
    /// `key_blocked`, `removed`, `throttled`, `paused`, `partly_paused`, `limited` or `ok`.
    pub state: &'static str,
    /// The state in words, with the blocking session or the pause. Null if it is `ok`.
    pub detail: Option<String>,
    /// When the pause that one of its handlers asked for ends.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub throttled_until: Option<Timestamp>,
    /// What to do about that state.
    pub advice: Option<String>,
    /// The last error of the message that blocks a key, or else of its oldest failed delivery.
    pub error: Option<String>,
    pub workers: u64,
    pub running: u64,
    /// Deliveries that have not started, including held and paused ones.
    pub waiting: u64,
    pub retrying: u64,
    pub quarantined: u64,
    /// The age of the oldest waiting or retrying delivery.
    pub oldest_wait_ms: u64,
    /// In the last minute. Null if a stored count is invalid.
    pub handled_per_s: Option<f64>,
    /// The share of the last minute's attempts that failed, from 0 to 1.
    pub failure_share: Option<f64>,
    /// The mean time of those attempts.
    pub handler_ms: Option<f64>,
}

impl From<&SubscriberStatus> for Subscriber {
    fn from(one: &SubscriberStatus) -> Self {
        Self {
            name: one.name.clone(),
            topics: one.topics.iter().map(ToString::to_string).collect(),
            schedule: one.schedule.as_ref().map(Schedule::from),
            broker: one.intake.as_ref().map(Broker::from),
            limits: one.limits.as_ref().map(Limits::from),
            state: one.state().as_str(),
            detail: one.detail(),
            throttled_until: one.throttled_until,
            advice: one.problem().map(|problem| problem.advice),
            error: one.error.clone(),
            workers: one.workers.len() as u64,
            running: one.running(),
            waiting: one.waiting,
            retrying: one.retrying,
            quarantined: one.quarantined,
            oldest_wait_ms: one.oldest_wait.as_millis().try_into().unwrap_or(u64::MAX),
            handled_per_s: one.recent.known().map(|_| one.rate),
            failure_share: one.recent.failure_share(),
            handler_ms: one.recent.mean_ms(),
        }
    }
}

impl Subscriber {
    /// Its state, for people.
    pub fn label(&self) -> String {
        self.state.replace('_', " ")
    }

    /// Its oldest wait, rate, failure share and handler time, for people.
    pub fn figures(&self) -> [Option<String>; 4] {
        let percent = |share: f64| {
            if share > 0.0 && share < 0.01 {
                "<1%".to_owned()
            } else {
                format!("{:.0}%", share * 100.0)
            }
        };
        [
            (self.oldest_wait_ms > 0)
                .then(|| duration_text(Duration::from_millis(self.oldest_wait_ms))),
            self.handled_per_s.map(|rate| rate_text(rate) + "/s"),
            self.failure_share.map(percent),
            self.handler_ms
                .and_then(|ms| Duration::try_from_secs_f64(ms / 1e3).ok())
                .map(duration_text),
        ]
    }
}

/// Where a subscriber reads its messages.
#[derive(Debug, Serialize, ToSchema)]
pub struct Broker {
    /// The URL, without credentials.
    pub address: String,
    /// The messages that wait at the broker. Null while that is unknown.
    pub lag: Option<u64>,
    /// The messages that were dropped because no subscriber of the queue takes their topic.
    pub ignored: u64,
    /// The messages that were dropped because their source and id had been stored before.
    pub duplicates: u64,
    /// The other subscribers that read the same queue.
    pub shared_with: Vec<String>,
    /// The messages that the broker deleted before they were stored, since the live workers started.
    pub deleted: u64,
    /// If false, the broker does not reveal deletions, and `deleted` means nothing.
    pub is_deleted_known: bool,
    /// Why some or all messages do not arrive.
    pub error: Option<String>,
    /// Reading has stopped at the limit of the subscriber's backlog.
    pub is_full: bool,
}

impl Broker {
    /// The number of deleted messages, if that is known.
    pub fn deleted_text(&self) -> Option<String> {
        self.is_deleted_known.then(|| grouped(self.deleted))
    }
}

impl From<&IntakeStatus> for Broker {
    fn from(intake: &IntakeStatus) -> Self {
        Self {
            address: intake.broker.clone(),
            lag: intake.lag,
            ignored: intake.ignored,
            duplicates: intake.duplicates,
            shared_with: intake.shared_with.clone(),
            deleted: intake.deleted,
            is_deleted_known: intake.known_deleted().is_some(),
            error: intake.error.clone(),
            is_full: intake.is_full,
        }
    }
}

/// When a subscriber runs.
#[derive(Debug, Serialize, ToSchema)]
pub struct Schedule {
    /// The cron expression and its zone, or the interval.
    pub definition: String,
    /// The time of the latest tick, which may still be waiting. Null before the first.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_at: Option<Timestamp>,
    #[schema(value_type = String, format = DateTime)]
    pub next_at: Timestamp,
    /// How long a due tick has waited to start.
    pub overdue_ms: u64,
    /// `succeeded`, `failed` or `quarantined`. Null before the first run has ended.
    pub last_result: Option<&'static str>,
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_result_at: Option<Timestamp>,
    /// The error of the last run, if it failed.
    pub last_error: Option<String>,
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_success_at: Option<Timestamp>,
}

impl From<&ScheduleStatus> for Schedule {
    fn from(one: &ScheduleStatus) -> Self {
        let (last_result, last_result_at) = one.results.last().unzip();

        Self {
            definition: one.definition.clone(),
            last_at: one.last_at,
            next_at: one.next_at,
            overdue_ms: one.overdue.as_millis().try_into().unwrap_or(u64::MAX),
            last_result,
            last_result_at,
            last_error: one.results.error.clone(),
            last_success_at: one.results.succeeded_at,
        }
    }
}

impl Schedule {
    /// How long it is overdue, for people. Every tick takes a moment to start, which is left out.
    pub fn overdue_text(&self) -> Option<String> {
        (self.overdue_ms >= 1_000).then(|| duration_text(Duration::from_millis(self.overdue_ms)))
    }
}

/// A tick that an operator asked for.
#[derive(Debug, Serialize, ToSchema)]
pub struct QueuedTick {
    /// The id of its message.
    pub id: String,
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    /// The start of the period that it covers.
    #[schema(value_type = String, format = DateTime)]
    pub since: Timestamp,
}

/// A subscriber with its running deliveries and its errors.
#[derive(Debug, Serialize, ToSchema)]
pub struct SubscriberDetails {
    pub subscriber: Subscriber,
    /// The host of each worker.
    pub hosts: Vec<String>,
    /// Each worker's 20 oldest at its last heartbeat, oldest first.
    #[schema(inline)]
    pub running: Vec<RunningDelivery>,
    /// Of its 100 oldest retrying deliveries, and as many quarantined ones.
    #[schema(inline)]
    pub errors: Vec<ErrorKind>,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct RunningDelivery {
    pub id: String,
    pub topic: String,
    pub attempt: u32,
    pub host: String,
    pub worker: String,
    pub age_ms: u64,
}

/// Every subscriber, with any lock that blocks it.
pub async fn read(store: &Store, count_max: u32) -> Result<Vec<SubscriberStatus>> {
    let mut all = SubscriberStatus::read(&*store.deliveries()?, count_max).await?;
    SubscriberStatus::add_locks(&mut all, &*store.outbox()).await?;
    Ok(all)
}

/// Every subscriber; none if the store does not support them, or this role may not read them.
pub async fn if_readable(store: &Store, count_max: u32) -> Result<Vec<SubscriberStatus>> {
    if store.deliveries().is_err() {
        return Ok(Vec::new());
    }
    match read(store, count_max).await {
        Err(error) if error.kind() == Kind::Denied => Ok(Vec::new()),
        all => all,
    }
}

pub fn named<'a>(all: &'a [SubscriberStatus], name: &str) -> Result<&'a SubscriberStatus> {
    all.iter()
        .find(|one| one.name == name)
        .ok_or_else(|| Subscribers::not_found("looking for a subscriber"))
}

/// Queues a tick of a schedule for the present instant.
pub async fn run_now(store: &Store, name: &str) -> Result<QueuedTick> {
    // PostgreSQL rejects a NUL in text, which would look like a failure of the store.
    if name.contains('\0') {
        return Err(Error::invalid("running a schedule", "its name contains a NUL character"));
    }
    let tick = worker::run_now(store, name).await?;
    Ok(QueuedTick { id: tick.id(name), at: tick.at, since: tick.since })
}

pub async fn details(store: &Store, status: &SubscriberStatus) -> Result<SubscriberDetails> {
    let (mut hosts, mut running) = (Vec::new(), Vec::new());
    for (worker, own) in &status.workers {
        let host = RelayId::host_of(worker);
        hosts.push(host.to_owned());
        running.extend(own.oldest.iter().cloned().map(|one| RunningDelivery {
            id: one.id,
            topic: one.topic,
            attempt: one.attempt,
            host: host.to_owned(),
            worker: worker.clone(),
            age_ms: one.age_ms,
        }));
    }
    hosts.sort_unstable();
    running.sort_by_key(|one| Reverse(one.age_ms));
    let errors = errors::read(&*store.deliveries()?, &status.name).await?;
    Ok(SubscriberDetails { subscriber: status.into(), hosts, running, errors })
}
