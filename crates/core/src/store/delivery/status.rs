//! Decides how each subscriber is doing, for pages, metrics and stall checks alike.

use std::collections::BTreeMap;
use std::time::Duration;

use super::activity::{Attempts, Period, Running};
use super::admin::Snapshot;
use super::blocked_key::{self, BLOCKED_AFTER};
use super::exchange::Queues;
use super::intake::from_broker_pattern;
use super::intake_status::IntakeStatus;
use super::limit_status::{self, LimitStatus};
use super::line::Line;
use super::row::{DeliveryFilter, DeliveryRow};
use super::schedule::{ScheduleRow, ScheduleState, ScheduleStatus};
use super::{DeliveryState, DeliveryStore, GiveUp, SubscriberState};
use crate::error::{ErrorKind, Result};
use crate::message::TopicPattern;
use crate::store::OutboxStore;
use crate::store::pause::PauseScope;
use crate::store::stall::{Stall, StallCause};
use crate::text::counted;
use crate::time::{Timestamp, between};

const FAILURES_IN_A_ROW: u64 = 3;
/// Longer than two heartbeats, so that other workers have reported their successes.
const FAILING_AFTER: Duration = Duration::from_secs(5);
const BEHIND_AFTER: Duration = Duration::from_secs(60);
/// For each state.
const SEARCHED_FOR_ERROR_MAX: u32 = 10;

/// A wait that a handler asked for is no failure.
fn last_error(row: &DeliveryRow) -> Option<String> {
    let has_failed =
        row.attempts > 0 || row.inherited.failures > 0 || row.state == DeliveryState::Quarantined;
    row.failures.first().filter(|_| has_failed).map(|failure| failure.error.clone())
}

/// Whether an error suggests that a run had too much to do.
fn suggests_overload(error: &str) -> bool {
    let error = error.to_ascii_lowercase();
    ["timed out", "timeout", "deadline", "memory"].iter().any(|sign| error.contains(sign))
}

/// One subscriber, over all workers. Its counts include its give-up deliveries.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct SubscriberStatus {
    /// Its name.
    pub name: String,
    /// Its topics. A removed subscriber has none.
    pub topics: Vec<TopicPattern>,
    /// The live workers that run it, by id.
    pub workers: BTreeMap<String, Running>,
    /// The deliveries that have not started, including held and paused ones.
    pub waiting: u64,
    /// The deliveries that wait for another attempt.
    pub retrying: u64,
    /// The deliveries that wait for an operator.
    pub quarantined: u64,
    /// The age of its oldest waiting or retrying delivery.
    pub oldest_wait: Duration,
    /// The longest time that a delivery has waited for a free handler, or a handler has run past its
    /// timeout. Waiting for a backoff, a pause, or a failed or running predecessor does not count.
    pub lag: Duration,
    /// The id of its message that keeps failing, if there is just one, or that blocks its key.
    pub failing_id: Option<String>,
    /// The last error of that message, or else of its oldest failed delivery. Only [`Self::read`] sets this.
    pub error: Option<String>,
    /// All its attempts.
    pub total: Attempts,
    /// The attempts of about the last minute.
    pub recent: Attempts,
    /// The successes per second in that time.
    pub rate: f64,
    /// When the pause that one of its handlers asked for ends.
    pub throttled_until: Option<Timestamp>,
    /// The time left until then.
    pub throttled_for: Duration,
    /// The lock that blocks it. Only [`Self::add_locks`] sets this.
    pub lock: Option<Stall>,
    /// Its schedule, if it has one.
    pub schedule: Option<ScheduleStatus>,
    /// Its reading from a broker, if a live worker does that.
    pub intake: Option<IntakeStatus>,
    /// Its limits and groups, if a live worker has any.
    pub limits: Option<LimitStatus>,
    /// The attempts per second in about the last minute.
    attempts_per_s: f64,
    /// The longest time that one of its handlers has run past its timeout.
    overdue: Duration,
    /// An operator's pause that holds some of its deliveries.
    held_by: Option<PauseScope>,
    failures_in_a_row: u64,
    /// Unlike `retrying`, this includes the deliveries whose next attempt is running.
    has_retries: bool,
    /// Its present tick has taken over the period of one that ran out of time or memory.
    may_need_cap: bool,
    failing_for: Duration,
    is_paused: bool,
    /// The state of the delivery that has blocked its key for a long time.
    key_blocker: Option<DeliveryState>,
}

impl SubscriberStatus {
    /// Reads the registered subscribers, and any others that have deliveries, in order of name.
    ///
    /// # Errors
    /// Database errors.
    pub async fn read(store: &dyn DeliveryStore, count_max: u32) -> Result<Vec<Self>> {
        let snapshot = store.snapshot(count_max).await?;
        let mut all = Self::of_snapshot(store, &snapshot).await?;

        // Other keys still flow, so the frequent checks for a stall leave this search out.
        for status in all.iter_mut().filter(|status| status.may_have_blocked_key()) {
            if let Some(blocker) = blocked_key::find(store, &status.name, snapshot.now).await? {
                status.key_blocker = Some(blocker.state);
                status.error = last_error(&blocker);
                status.failing_id = Some(blocker.names.id);
            }
        }

        for status in all.iter_mut().filter(|status| status.error.is_none()) {
            status.error = status.find_error(store).await?;
        }

        for status in &mut all {
            status.add_largest_groups(store, count_max).await?;
        }
        Ok(all)
    }

    async fn add_largest_groups(
        &mut self,
        store: &dyn DeliveryStore,
        count_max: u32,
    ) -> Result<()> {
        if let Some(limits) = self.limits.as_mut().filter(|limits| limits.group_by.is_some())
            && let Some(grants) = store.grants()
            && self.waiting + self.retrying > 0
        {
            limits.largest_groups =
                grants.largest_groups(&self.name, count_max, LimitStatus::GROUPS_LISTED).await?;
        }
        Ok(())
    }

    fn add_limit_usage(all: &mut [Self]) {
        let limited = all.iter_mut().filter_map(|status| {
            let running = status.running();
            Some((status.limits.as_mut()?, running, status.attempts_per_s))
        });
        limit_status::add_usage(&mut Vec::from_iter(limited));
    }

    /// A retrying delivery comes first, because a quarantined one may be long forgotten.
    async fn find_error(&self, store: &dyn DeliveryStore) -> Result<Option<String>> {
        let states = [
            (DeliveryState::Retrying, self.has_retries),
            (DeliveryState::Quarantined, self.quarantined > 0),
        ];
        for (state, _) in states.into_iter().filter(|(_, has_any)| *has_any) {
            let oldest = DeliveryFilter {
                subscriber: Some(self.name.clone()),
                state: Some(state),
                ..DeliveryFilter::first(SEARCHED_FOR_ERROR_MAX)
            };
            if let Some(error) = store.list(&oldest).await?.iter().find_map(last_error) {
                return Ok(Some(error));
            }
        }
        Ok(None)
    }

    fn may_have_blocked_key(&self) -> bool {
        use SubscriberState::{Limited, Ok, PartlyPaused};

        matches!(self.state(), Ok | PartlyPaused | Limited)
            && self.waiting > 0
            && (self.quarantined > 0 || (self.has_retries && self.oldest_wait >= BLOCKED_AFTER))
    }

    pub(crate) async fn of_snapshot(
        store: &dyn DeliveryStore,
        snapshot: &Snapshot,
    ) -> Result<Vec<Self>> {
        let mut all = BTreeMap::<_, Self>::new();
        for (name, topics) in snapshot.subscribers.iter() {
            let as_written =
                |pattern| from_broker_pattern(pattern).unwrap_or_else(|| pattern.clone());
            all.entry(name).or_default().topics = topics.iter().map(as_written).collect();
        }
        for ((name, state), count) in &snapshot.counts {
            let one = all.entry(GiveUp::owner(name)).or_default();
            *match state {
                DeliveryState::Waiting | DeliveryState::Parked => &mut one.waiting,
                DeliveryState::Retrying => &mut one.retrying,
                DeliveryState::Quarantined => &mut one.quarantined,
            } += count;
            one.has_retries |= *state == DeliveryState::Retrying;
        }
        let queues = if all.is_empty() { Queues::default() } else { store.queues().await? };
        let all = all.into_iter().map(|(name, one)| one.complete(name, snapshot, &queues));
        let mut all = Vec::from_iter(all);
        Self::add_limit_usage(&mut all);
        Self::add_schedules(&mut all, store, snapshot).await?;
        for one in all.iter_mut().filter(|one| one.is_one_message()) {
            let (subscriber, state) = (Some(one.name.clone()), Some(DeliveryState::Retrying));
            let filter = DeliveryFilter { subscriber, state, ..DeliveryFilter::first(1) };
            one.failing_id = store.list(&filter).await?.pop().map(|row| row.names.id);
        }
        Ok(all)
    }

    async fn add_schedules(
        all: &mut [Self],
        store: &dyn DeliveryStore,
        snapshot: &Snapshot,
    ) -> Result<()> {
        let scheduled = all.iter().filter(|one| snapshot.subscribers.is_scheduled(&one.name));
        let lines =
            Vec::from_iter(scheduled.map(|one| (&*one.name, Line::of_schedule(&one.name).0)));
        let Some(store) = store.schedules().filter(|_| !lines.is_empty()) else { return Ok(()) };

        for state in store.read_schedules(&lines).await? {
            if state.row.version != 0
                && let Some(status) = all.iter_mut().find(|status| status.name == state.row.name)
            {
                status.set_schedule(state);
            }
        }
        Ok(())
    }

    fn set_schedule(&mut self, ScheduleState { now, row, pending, results }: ScheduleState) {
        let ScheduleRow { definition, next_at, last_at, .. } = row;
        let has_grown_period = pending.as_ref().is_some_and(|tick| tick.inherited.failures > 0);
        self.may_need_cap =
            has_grown_period && results.error.as_deref().is_some_and(suggests_overload);

        let is_running = pending.as_ref().is_some_and(|tick| tick.worker.is_some());
        if !is_running && !self.is_paused && self.throttled_until.is_none() {
            // The snapshot's lag leaves out a tick that has inherited a failure or a crash.
            let is_untried_heir = |tick: &DeliveryRow| {
                tick.inherited.since.is_some() && tick.is_untried() && tick.run_at <= now
            };
            let due_at = pending.filter(is_untried_heir).map_or(next_at, |tick| tick.sent_at);
            self.lag = self.lag.max(between(due_at.min(next_at), now));
        }

        self.schedule =
            Some(ScheduleStatus { definition, last_at, next_at, overdue: self.lag, results });
    }

    /// Gives each subscriber the [lock](OutboxStore::delivery_locks) that blocks it. It finds none on a
    /// standby, or if the role may not look for locks.
    ///
    /// # Errors
    /// Other database errors.
    pub async fn add_locks(all: &mut [Self], outbox: &dyn OutboxStore) -> Result<()> {
        if all.is_empty() {
            return Ok(());
        }
        let locks = match outbox.delivery_locks().await {
            Err(error) if matches!(error.kind(), ErrorKind::Denied | ErrorKind::ReadOnly) => {
                Vec::new()
            }
            locks => locks?,
        };
        for one in all {
            let applies = |lock: &&Stall| {
                lock.subscriber.as_ref().is_none_or(|name| GiveUp::owner(name) == one.name)
            };
            one.lock = locks.iter().find(applies).cloned();
        }
        Ok(())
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

        let mut ready_for = Duration::ZERO;
        for head in queues.heads().filter(|head| head.queue.owner() == name) {
            if head.queue.is_paused(&queues.pauses) {
                self.held_by = head.queue.pause().cloned();
            } else if head.throttles() && head.due_in > self.throttled_for {
                (self.throttled_until, self.throttled_for) = (Some(head.due_at), head.due_in);
            } else {
                ready_for = ready_for.max(age(head.due_at));
            }
        }

        let own_age =
            |(of, at): (&String, &Timestamp)| (GiveUp::owner(of) == name).then(|| age(*at));
        let oldest =
            |all: &BTreeMap<_, _>| all.iter().filter_map(own_age).max().unwrap_or_default();
        self.oldest_wait = oldest(&snapshot.waiting_since);
        if !self.is_paused && self.throttled_until.is_none() {
            // A queue has only the first delivery of each key, so a busy key's backlog is measured
            // apart. The time spent behind a running handler is subtracted.
            let running =
                self.workers.values().filter_map(|one| Some(one.oldest.first()?.age_ms)).max();
            let in_line = oldest(&snapshot.lagging_since)
                .saturating_sub(Duration::from_millis(running.unwrap_or(0)));
            let overdue =
                self.workers.values().flat_map(|one| &one.oldest).map(|one| one.overdue_ms);
            self.overdue = Duration::from_millis(overdue.max().unwrap_or(0));
            self.lag = ready_for.max(in_line).max(self.overdue);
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
        self.attempts_per_s = self.rate + self.recent.failed as f64 / span.as_secs_f64();

        self.limits = LimitStatus::of(self.workers.values().map(|worker| worker.limits.as_ref()));
        self.intake = IntakeStatus::of(snapshot, name, self.total.handled > 0);
        self
    }

    /// The deliveries whose handlers were running at their workers' last heartbeats.
    #[must_use]
    pub fn running(&self) -> u64 {
        self.workers.values().map(|one| one.deliveries).sum()
    }

    /// The number of workers on which it [is stuck](Running::is_stuck).
    #[must_use]
    pub fn stuck_workers(&self) -> usize {
        self.workers.values().filter(|one| one.is_stuck).count()
    }

    /// Whether its attempts keep failing, and it has deliveries left that show it.
    fn keeps_failing(&self) -> bool {
        let mut running = self.workers.values().flat_map(|worker| &worker.oldest);
        let has_failures = self.has_retries
            || self.quarantined >= FAILURES_IN_A_ROW
            || running.any(|delivery| delivery.attempt > 1)
            || (self.schedule.is_some() && self.waiting + self.running() > 0);

        has_failures
            && self.failures_in_a_row >= FAILURES_IN_A_ROW
            && self.failing_for >= FAILING_AFTER
    }

    /// A schedule may not run again for a month, so it fails even while it has no tick.
    fn has_failed_schedule(&self) -> bool {
        self.schedule.as_ref().is_some_and(|ScheduleStatus { results, .. }| {
            let has_streak =
                self.failures_in_a_row >= FAILURES_IN_A_ROW && self.failing_for >= FAILING_AFTER;
            results.gave_up_at.is_some() || (results.failed_at.is_some() && has_streak)
        })
    }

    /// Whether a limit explains its wait. A hung call that fills the limit is a fault, and explains nothing.
    fn waits_for_limit(&self) -> bool {
        self.limits.as_ref().is_some_and(|limits| limits.waits_for.is_some())
            && self.waiting + self.retrying > 0
            && self.overdue < BEHIND_AFTER
    }

    /// Its state.
    #[must_use]
    pub fn state(&self) -> SubscriberState {
        if self.topics.is_empty() {
            SubscriberState::Removed
        } else if self.is_paused {
            SubscriberState::Paused
        } else if self.lock.is_some() {
            SubscriberState::Blocked
        } else if self.workers.is_empty() {
            SubscriberState::NoWorker
        } else if self.stuck_workers() > 0 {
            SubscriberState::Stuck
        } else if self.keeps_failing() || self.has_failed_schedule() {
            SubscriberState::Failing
        } else if self.intake.as_ref().is_some_and(|intake| intake.error.is_some()) {
            SubscriberState::NotReading
        } else if self.intake.as_ref().is_some_and(|intake| intake.dropped_in_a_row.is_some()) {
            SubscriberState::Dropping
        } else if self.intake.as_ref().is_some_and(|intake| intake.is_full) {
            SubscriberState::Full
        } else if self.throttled_until.is_some() {
            SubscriberState::Throttled
        } else if self.lag >= BEHIND_AFTER && !self.waits_for_limit() {
            SubscriberState::Behind
        } else if self.key_blocker.is_some() {
            SubscriberState::KeyBlocked
        } else if self.held_by.is_some() {
            SubscriberState::PartlyPaused
        } else if self.waits_for_limit() {
            SubscriberState::Limited
        } else {
            SubscriberState::Ok
        }
    }

    /// Another subscriber whose backlog has stopped the reading of their queue.
    fn stopped_by(&self) -> Option<&str> {
        let full_subscriber = self.intake.as_ref()?.full_subscriber.as_deref()?;
        (full_subscriber != self.name).then_some(full_subscriber)
    }

    /// Whether a single message explains the failures. The alert rules do not page for one message.
    fn is_one_message(&self) -> bool {
        self.state() == SubscriberState::Failing
            && self.schedule.is_none()
            && self.retrying <= 1
            && self.quarantined < FAILURES_IN_A_ROW
            && self.waiting <= 10
    }

    /// Describes its state, such as "subscriber email has no worker". `None` if the state is `Ok`.
    #[must_use]
    pub fn detail(&self) -> Option<String> {
        let detail = match self.state() {
            SubscriberState::Blocked => format!("is blocked: {}", self.lock.as_ref()?.detail),
            SubscriberState::Stuck if self.schedule.is_some() => {
                "is stuck: its next tick waits for a handler that is past its timeout".to_owned()
            }
            SubscriberState::Stuck => format!(
                "is stuck on {} of {}: calls that are past their timeout leave no room for more",
                self.stuck_workers(),
                counted(self.workers.len() as u64, "worker"),
            ),
            SubscriberState::Failing => "keeps failing".to_owned(),
            SubscriberState::NotReading => {
                format!("cannot read from its broker: {}", self.intake.as_ref()?.error.as_ref()?)
            }
            SubscriberState::Dropping => self.intake.as_ref()?.dropping_detail()?,
            SubscriberState::Full => match self.stopped_by() {
                Some(other) => format!("shares its queue with {other}, whose backlog is full"),
                None => "has a full backlog, so new messages wait at its broker".to_owned(),
            },
            SubscriberState::NoWorker => "has no worker".to_owned(),
            SubscriberState::Behind if self.schedule.is_some() => "has an overdue tick".to_owned(),
            SubscriberState::Behind => "is behind".to_owned(),
            SubscriberState::KeyBlocked => {
                let is_quarantined = self.key_blocker == Some(DeliveryState::Quarantined);
                let cause = if is_quarantined { "is quarantined" } else { "keeps failing" };
                format!("has a blocked key: message {} {cause}", self.failing_id.as_ref()?)
            }
            SubscriberState::Removed => "was removed, and has messages left".to_owned(),
            SubscriberState::Throttled => {
                format!("has paused itself until {:.0}", self.throttled_until?)
            }
            SubscriberState::Paused => "was paused by an operator".to_owned(),
            SubscriberState::PartlyPaused => {
                format!("has deliveries that wait for the pause of {}", self.held_by.as_ref()?)
            }
            SubscriberState::Limited => self.limits.as_ref()?.waiting_detail()?,
            SubscriberState::Ok => return None,
        };
        Some(format!("subscriber {} {detail}", self.name))
    }

    /// What is wrong with the subscriber, and what to do. Neither an operator's pause nor a limit is a problem.
    #[must_use]
    pub fn problem(&self) -> Option<Stall> {
        let (name, state) = (&self.name, self.state());
        let advice = match state {
            SubscriberState::Blocked => self.lock.as_ref()?.advice.clone(),
            SubscriberState::Stuck => format!(
                "restart the application, and give the handler's own calls a timeout; \
                 `sendoff subscribers show {name}` lists the calls and their hosts"
            ),
            SubscriberState::Failing if self.may_need_cap => {
                "fix the cause of its errors; its period has grown with each failed tick, so if a run has \
                 too much to do, cap the period with the schedule's option period_max (periodMaxMs)".to_owned()
            }
            SubscriberState::Failing if self.schedule.is_some() => format!(
                "fix the cause of its errors, then retry its failed ticks or run `sendoff subscribers run {name}`"
            ),
            SubscriberState::Failing => "fix the cause of its errors, then retry or discard its messages".to_owned(),
            SubscriberState::NoWorker => format!(
                "start the application that runs it; if it is gone for good, run \
                 `sendoff subscribers remove {name}`"
            ),
            SubscriberState::NotReading => "fix that cause before the broker deletes the waiting messages".to_owned(),
            SubscriberState::Dropping => self.intake.as_ref()?.dropping_advice()?.to_owned(),
            SubscriberState::Full if self.stopped_by().is_some() => format!(
                "let subscriber {} handle its messages, or remove it and discard them", self.stopped_by()?
            ),
            SubscriberState::Full if self.waits_for_limit() => "raise its limit, or let the messages wait at its broker".to_owned(),
            SubscriberState::Full => "retry or discard a message that blocks a busy key; otherwise raise its concurrency, or start more workers".to_owned(),
            SubscriberState::Behind => "look for handlers that hang; otherwise raise its concurrency, or start more workers".to_owned(),
            SubscriberState::KeyBlocked => {
                "see that message's error with `sendoff messages show ID`; fix the cause and retry the message, \
                 or discard it".to_owned()
            }
            SubscriberState::Removed => format!("run `sendoff messages discard --subscriber {name}`"),
            SubscriberState::Throttled => format!(
                "wait, or end the pause with \
                 `sendoff messages retry --subscriber {name} --state retrying`"
            ),
            SubscriberState::Paused | SubscriberState::PartlyPaused | SubscriberState::Limited | SubscriberState::Ok => return None,
        };
        let (cause, blocker) = match state {
            SubscriberState::Blocked => (StallCause::Locked, self.lock.as_ref()?.blocker.clone()),
            SubscriberState::Throttled => (StallCause::Paused, None),
            _ if self.is_one_message() => (StallCause::Publish, None),
            _ => (StallCause::Subscriber, None),
        };
        Some(Stall {
            advice,
            blocker,
            subscriber: Some(name.clone()),
            ..Stall::new(cause, self.detail()?)
        })
    }

    /// How long it has had deliveries that it could not handle. Databases do not record the age of a
    /// lock, so a blocked subscriber returns [`Duration::MAX`].
    #[must_use]
    pub fn stalled_for(&self) -> Duration {
        match self.state() {
            SubscriberState::Blocked => Duration::MAX,
            SubscriberState::Failing if self.keeps_failing() => self.failing_for,
            SubscriberState::NoWorker => self.lag,
            SubscriberState::Stuck if self.stuck_workers() == self.workers.len() => self.lag,
            _ => Duration::ZERO,
        }
    }
}
