//! A subscriber and its options.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;

use super::handlers::handler::{Delivery, Handler};
use super::handlers::in_process::{Completion, InProcess};
use super::limits::Limits;
use crate::backoff::Backoff;
use crate::consumer::{HandlerError, Isolation, Step, Subscription};
use crate::error::{Error, Result};
use crate::inbox::ConsumerName;
use crate::message::TopicPattern;
use crate::relay::Policy;
use crate::schedule::{Schedule, Tick};
use crate::store::delivery::{DeliveryRow, GiveUp, Limit};
use crate::time::Timestamp;

/// The defaults of a handler without a transaction, which usually calls another service.
const CALL_BACKOFF: Backoff =
    Backoff { first: Duration::from_secs(5), max: Duration::from_secs(3_600) };
const CALL_CONCURRENCY: usize = 10;
/// Hung calls do not count against the default concurrency, up to this many calls in all.
const CALLS_MAX: usize = 100;
/// Retries must last this long to outlast a service's restart.
const RETRIES_LAST: Duration = Duration::from_secs(30);

const WAIT_MAX: Duration = Duration::from_secs(86_400);

/// A name, a handler, and topics or a schedule. The name identifies it in the database, so keep it across deploys.
#[derive(Debug, Clone)]
#[must_use = "a subscriber does nothing until a worker runs it"]
pub struct Subscriber {
    pub(super) name: ConsumerName,
    pub(super) topics: Vec<TopicPattern>,
    pub(super) handler: Arc<dyn Handler>,
    pub(super) timeout: Duration,
    pub(super) on_give_up: Option<Arc<dyn Handler>>,
    pub(super) isolation: Option<Isolation>,
    pub(super) schedule: Option<Schedule>,
    pub(super) broker: Option<Arc<dyn Subscription>>,
    pub(super) period_max: Option<Duration>,
    pub(super) is_latest: bool,
    pub(super) wait: Duration,
    pub(super) continues_after_give_up: bool,
    pub(super) discard_after: Option<Duration>,
    pub(super) limits: Limits,
    /// If this subscriber takes give-up deliveries, the subscriber whose quarantines they tell of.
    gives_up_for: Option<ConsumerName>,
    concurrency: Option<usize>,
    attempts_max: Option<u32>,
    backoff_first: Option<Duration>,
    backoff_max: Option<Duration>,
}

impl Subscriber {
    /// A subscriber to these [patterns](TopicPattern), which runs a driver's step for each message.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] for an invalid pattern, or unless the name is 1 to 64 ASCII
    /// letters, digits, `-` and `_`.
    pub fn new(
        name: &str,
        topics: impl IntoIterator<Item: AsRef<str>>,
        step: Arc<dyn Step>,
    ) -> Result<Self> {
        Self::with_handler(name, topics, InProcess::of_step(step))
    }

    /// A subscriber whose handler holds no connection, so that it can call a slow service. Messages are
    /// delivered at least once, in key order. Its writes through the [`Completion`] are applied once.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn without_transaction<F>(
        name: &str,
        topics: impl IntoIterator<Item: AsRef<str>>,
        handler: impl Fn(Delivery, Completion) -> F + Send + Sync + 'static,
    ) -> Result<Self>
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        let work = Arc::new(move |delivery, completion| handler(delivery, completion).boxed());
        Self::with_handler(name, topics, Arc::new(InProcess { work, holds_transaction: false }))
    }

    /// Like [`Self::new`], with a handler that runs the transactions itself.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn with_handler(
        name: &str,
        topics: impl IntoIterator<Item: AsRef<str>>,
        handler: Arc<dyn Handler>,
    ) -> Result<Self> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        if !(1..=64).contains(&name.len()) || !name.chars().all(is_plain) {
            return Err(invalid(
                name,
                "a subscriber's name must be 1 to 64 ASCII letters, digits, `-` and `_`",
            ));
        }
        let topics = topics.into_iter().map(|topic| topic.as_ref().parse());
        Self::with_defaults(name, topics.collect::<Result<_>>()?, handler)
    }

    /// A subscriber that gets a [`Tick`] at each time of the schedule, instead of messages.
    ///
    /// Each tick runs on one worker, and runs never overlap. After a long run or an outage, only the latest tick runs.
    ///
    /// # Errors
    /// As for [`Self::new`], and for a schedule whose date never comes.
    pub fn scheduled(name: &str, schedule: Schedule, step: Arc<dyn Step>) -> Result<Self> {
        Self::new(name, [Tick::TOPIC], step)?.with_schedule(schedule)
    }

    /// Like [`Self::scheduled`], with a handler that [holds no connection](Self::without_transaction).
    ///
    /// # Errors
    /// As for [`Self::scheduled`].
    pub fn scheduled_without_transaction<F>(
        name: &str,
        schedule: Schedule,
        handler: impl Fn(Delivery, Completion) -> F + Send + Sync + 'static,
    ) -> Result<Self>
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        Self::without_transaction(name, [Tick::TOPIC], handler)?.with_schedule(schedule)
    }

    /// Like [`Self::scheduled`], with a handler that runs the transactions itself.
    ///
    /// # Errors
    /// As for [`Self::scheduled`].
    pub fn scheduled_with_handler(
        name: &str,
        schedule: Schedule,
        handler: Arc<dyn Handler>,
    ) -> Result<Self> {
        Self::with_handler(name, [Tick::TOPIC], handler)?.with_schedule(schedule)
    }

    fn with_schedule(self, schedule: Schedule) -> Result<Self> {
        if schedule.next_after(Timestamp::UNIX_EPOCH).is_none() {
            return Err(invalid(
                self.name.as_str(),
                &format!("the date of the schedule {schedule} never comes"),
            ));
        }
        Ok(Self { schedule: Some(schedule), ..self.continue_after_give_up() })
    }

    fn with_defaults(
        name: &str,
        topics: Vec<TopicPattern>,
        handler: Arc<dyn Handler>,
    ) -> Result<Self> {
        Ok(Self {
            name: ConsumerName::new(name)?,
            topics,
            handler,
            timeout: Duration::from_secs(60),
            on_give_up: None,
            isolation: None,
            schedule: None,
            broker: None,
            period_max: None,
            is_latest: false,
            wait: Duration::ZERO,
            continues_after_give_up: false,
            discard_after: None,
            limits: Limits::default(),
            gives_up_for: None,
            concurrency: None,
            attempts_max: None,
            backoff_first: None,
            backoff_max: None,
        })
    }

    /// Takes its messages from a broker, and none from the outbox. Give the subscription the subscriber's name.
    ///
    /// Each message is stored as a delivery before it is acknowledged, so all other options apply.
    /// Subscribers that read the same queue each get their own topics. Other messages are counted and dropped.
    pub fn broker(self, subscription: Arc<dyn Subscription>) -> Self {
        Self { broker: Some(subscription), ..self }
    }

    /// Sets when a handler is cancelled and retried. Default a minute; at most 30 minutes, or a day without
    /// a transaction.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the isolation level of its transactions, including those of a [`Completion`] and of
    /// [`Self::on_give_up`]. The default is the connection's own level.
    pub fn isolation(self, isolation: Isolation) -> Self {
        Self { isolation: Some(isolation), ..self }
    }

    /// Quarantines a delivery after this many failed attempts. The default is the worker's setting.
    pub fn attempts_max(self, attempts: u32) -> Self {
        Self { attempts_max: Some(attempts), ..self }
    }

    /// Sets how many of its handlers run at once in one worker, up to 1,000.
    ///
    /// Without a transaction, the default is 10. Handlers that hang past their timeout do not count against
    /// that default, up to 100 handlers in all. They do count against a limit that is set here.
    /// Transactions are also limited by [the worker's](super::WorkerBuilder::concurrency).
    pub fn concurrency(self, concurrency: usize) -> Self {
        Self { concurrency: Some(concurrency), ..self }
    }

    /// Starts a handler only when this limit allows it. All workers share the limit, as do all subscribers that name it.
    ///
    /// Every attempt is a start, and waiting for the limit uses none. A [give-up handler](Self::on_give_up) is not limited.
    pub fn limit(mut self, limit: Limit) -> Self {
        self.limits.shared = Some(limit);
        self
    }

    /// Lets the values of this header take turns, so that one tenant's backlog does not hold up another's messages.
    /// The messages without the header form one group. The order within a key does not change.
    pub fn group_by(mut self, header: impl Into<String>) -> Self {
        self.limits.group_by = Some(header.into());
        self
    }

    /// Applies a limit to each [group](Self::group_by) by itself.
    pub fn group_limit(mut self, limit: Limit) -> Self {
        self.limits.per_group = Some(limit);
        self
    }

    /// Sets the wait after the first failure, which then doubles. The default is the worker's setting, or
    /// 5 s without a transaction.
    pub fn backoff_first(self, wait: Duration) -> Self {
        Self { backoff_first: Some(wait), ..self }
    }

    /// Sets the longest wait, up to a day. The default is the worker's setting, or an hour without a transaction.
    pub fn backoff_max(self, wait: Duration) -> Self {
        Self { backoff_max: Some(wait), ..self }
    }

    /// Lets a key's later messages run once a message is quarantined. They still wait for its retries.
    /// If an operator retries the message, it runs after those that are waiting.
    pub fn continue_after_give_up(self) -> Self {
        Self { continues_after_give_up: true, ..self }
    }

    /// Discards a message once it has been quarantined for this long, which frees its key. The time is at least
    /// a second. By default, a quarantined message stays until an operator acts.
    ///
    /// A message stays while a deploy or `barrier retry` could still run it, or while its
    /// [give-up handler](Self::on_give_up) has not finished.
    pub fn discard_after(self, time: Duration) -> Self {
        Self { discard_after: Some(time), ..self }
    }

    /// Skips each waiting message that is directly followed by one with the same key and topic. A message that
    /// arrives during a run causes one more run. This implies [`Self::continue_after_give_up`].
    ///
    /// Messages without a key, and members of a batch, always run.
    pub fn latest(self) -> Self {
        Self { is_latest: true, ..self.continue_after_give_up() }
    }

    /// With [`Self::latest`], runs a key only once its oldest waiting message has this age, up to a day.
    /// Later messages do not extend the wait.
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// Caps the period of a schedule's ticks, so that an outage is worked off in steps. The cap is at least a
    /// second. A tick always reaches the schedule's next time, even if that exceeds the cap.
    pub fn period_max(self, period: Duration) -> Self {
        Self { period_max: Some(period), ..self }
    }

    /// Runs a step once each time that a delivery is quarantined, also after a crash. [`Delivery::current`] says why.
    pub fn on_give_up(self, step: Arc<dyn Step>) -> Self {
        self.on_give_up_with_handler(InProcess::of_step(step))
    }

    /// Like [`Self::on_give_up`], with a handler that runs the transactions itself, without batches.
    pub fn on_give_up_with_handler(self, handler: Arc<dyn Handler>) -> Self {
        Self { on_give_up: Some(handler), ..self }
    }

    /// The subscriber that takes this one's give-up deliveries.
    pub(super) fn for_give_ups(&self) -> Option<Result<Self>> {
        let name = GiveUp::subscriber_for(self.name.as_str());
        let one = Self::with_defaults(&name, vec![TopicPattern::any()], self.on_give_up.clone()?);
        Some(one.map(|one| Self {
            isolation: self.isolation,
            gives_up_for: Some(self.name.clone()),
            ..one
        }))
    }

    pub(super) fn is_for_give_ups(&self) -> bool {
        self.gives_up_for.is_some()
    }

    /// The name that the application gave to this subscriber, or to the one that it gives up for.
    pub(super) fn owner(&self) -> &str {
        self.gives_up_for.as_ref().unwrap_or(&self.name).as_str()
    }

    pub(super) fn holds_transaction(&self) -> bool {
        self.handler.holds_transaction()
    }

    /// Whether it may claim several deliveries of a line at once. A call leaves no inbox record, so a crash
    /// would repeat the call after its successor.
    pub(super) fn claims_behind(&self) -> bool {
        self.holds_transaction() && !self.is_latest && !self.limits.needs_grants()
    }

    /// How many handlers may run at once, if `hung` of them are past their timeout.
    pub(super) fn handlers_max(&self, hung: usize) -> usize {
        match self.concurrency {
            Some(limit) => limit,
            None if self.holds_transaction() => 1_000,
            None => (CALL_CONCURRENCY + hung).min(CALLS_MAX),
        }
    }

    /// Applies the subscriber's options to the worker's policy. If only one end of the backoff is set, the
    /// other end's default is adjusted to fit.
    pub(super) fn policy(&self, base: Policy) -> Policy {
        let usual = if self.holds_transaction() { base.backoff } else { CALL_BACKOFF };
        let first = self
            .backoff_first
            .unwrap_or(usual.first.min(self.backoff_max.unwrap_or(Duration::MAX)));
        let backoff = Backoff { first, max: self.backoff_max.unwrap_or(usual.max.max(first)) };
        Policy { attempts_max: self.attempts_max.or(base.attempts_max), backoff, ..base }
    }

    /// Warns of valid options that probably do not do what the user meant.
    pub(super) fn warn(&self, base: Policy, transactions: usize) {
        let (subscriber, backoff) = (self.name.as_str(), self.policy(base).backoff);
        let retries = 1..self.attempts_max.unwrap_or(0).min(100);
        let spent: Duration = retries.map(|attempt| backoff.wait(attempt, 1.0)).sum();
        if backoff == Backoff::default()
            && self.backoff_first.is_none()
            && !spent.is_zero()
            && spent < RETRIES_LAST
        {
            tracing::warn!(
                event = "attempts_spent_quickly",
                subscriber,
                "a failing message uses all its attempts within {spent:?}; to outlast an outage, set the subscriber's first backoff"
            );
        }
        if self.holds_transaction() && self.concurrency > Some(transactions) {
            tracing::warn!(
                event = "concurrency_limited",
                subscriber,
                "only {transactions} transactions run at once; raise the worker's concurrency, or subscribe without a transaction"
            );
        }
    }

    pub(super) fn check(&self, base: Policy) -> Result<()> {
        let (timeout_max, batch_max) =
            if self.holds_transaction() { (1_800_000, 100) } else { (86_400_000, 1) };
        let what = if self.topics.is_empty() {
            "a subscriber needs a topic"
        } else if !(1..=timeout_max).contains(&self.timeout.as_millis()) {
            "the timeout (timeout_ms) must be between 1 ms and 30 minutes, or a day without a transaction"
        } else if !(1..=batch_max).contains(&self.handler.batch_max())
            || self.on_give_up.as_ref().is_some_and(|one| one.batch_max() > 1)
        {
            "batch_max must be between 1 and 100, and only an ordinary transaction can be shared"
        } else if !(1..=1_000).contains(&self.handlers_max(0)) {
            "concurrency must be between 1 and 1,000"
        } else if self.policy(base).backoff.check().is_err() {
            "backoff_first must be at least 1 ms, and backoff_max between that and a day"
        } else if self.broker.is_some() && self.schedule.is_some() {
            "a schedule cannot have a broker"
        } else if self.is_latest && self.schedule.is_some() {
            "a schedule always runs its latest tick, so it cannot have the option latest"
        } else if self.wait > WAIT_MAX || (!self.is_latest && !self.wait.is_zero()) {
            "the wait (wait_ms) needs the option latest, and must be at most a day"
        } else if self.period_max.is_some_and(|max| self.schedule.is_none() || max.as_secs() == 0) {
            "the longest period (period_max_ms) needs a schedule, and must be at least a second"
        } else if self.discard_after.is_some_and(|time| time.as_secs() == 0) {
            "the time in quarantine (discard_after_ms) must be at least a second"
        } else if self.attempts_max == Some(0) {
            "the limit on attempts must be at least 1"
        } else if self.limits.group_by.is_some() && self.schedule.is_some() {
            "a tick has no headers, so a schedule cannot have the option group_by"
        } else if self.limits.is_limited() && self.handler.batch_max() > 1 {
            "a limit counts one message for each call, so batch_max must be 1"
        } else if let Some(mistake) = self.limits.mistake() {
            return Err(invalid(self.name.as_str(), &mistake));
        } else {
            return Ok(());
        };
        Err(invalid(self.name.as_str(), what))
    }

    pub(super) fn takes(&self, topic: &str) -> bool {
        if topic == Tick::TOPIC {
            return self.schedule.is_some() || self.is_for_give_ups();
        }
        self.topics.iter().any(|pattern| pattern.matches(topic))
    }

    /// Whether a newer message may supersede this delivery.
    pub(super) fn coalesces(&self, row: &DeliveryRow) -> bool {
        self.is_latest && row.line.is_some() && row.member.is_none()
    }
}

fn invalid(name: &str, what: &str) -> Error {
    Error::invalid("checking the definition", what).subject(format!("subscriber {name:?}"))
}
