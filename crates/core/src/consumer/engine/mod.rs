//! The consumer's main loop: receives deliveries, runs handlers and responds to the broker.

mod results;
mod withdrawal;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::withdrawal::Flow;
use super::background::{Background, RequeuePoll};
use super::checkpoint::Checkpoints;
use super::outage::Outage;
use super::port::Delivery;
use super::queues::{KeyQueues, Position};
use super::responder::Responder;
use super::retries::Retries;
use super::work::{Ended, Executor};
use super::{ConsumerCounters, KeyOrder, Parts, Sink, check_retention};
use crate::error::{Error, ErrorKind, Result};

/// How often recovery checks whether all outstanding deliveries have arrived.
const RECOVERY_CHECK_EVERY: Duration = Duration::from_millis(100);
/// How often messages that now belong to another process are dropped.
const REVOCATION_CHECK_EVERY: Duration = Duration::from_millis(100);
/// How often overdue redeliveries are checked, and how many at a time.
const OVERDUE_CHECK_EVERY: Duration = Duration::from_secs(5);
const OVERDUE_CHECK_MAX: usize = 20;
/// The maximum retry delay during a broker or store outage.
const OUTAGE_WAIT_MAX: Duration = Duration::from_secs(2);
/// The maximum redelivery delay for an ordered message that is returned to free memory.
const RETURN_DELAY_MAX: Duration = Duration::from_secs(2);
/// The timeout for each broker or store call during shutdown.
const RELEASE_WITHIN: Duration = Duration::from_secs(2);

/// The boxes let this crate compile the loop once. Otherwise each caller would compile its own copy.
pub(super) fn run(
    parts: Parts,
    stop: BoxFuture<'_, ()>,
) -> BoxFuture<'_, Result<ConsumerCounters>> {
    Box::pin(run_loop(parts, stop))
}

async fn run_loop(parts: Parts, mut stop: BoxFuture<'_, ()>) -> Result<ConsumerCounters> {
    let mut engine = Engine::new(parts);
    let checked = tokio::select! {
        biased;
        checked = engine.check() => checked,
        () = &mut stop => return Ok(engine.counters),
    };
    checked?;
    engine.broker_responded();
    // A standby is ready too, or a rolling deployment would wait for it forever.
    engine.parts.progress.ready.set(true);
    let mut background = Background::begin(&engine.parts);
    let divides_keys = engine.parts.subscription.divides_keys();
    let mut is_open = engine.parts.sink.is_open();
    loop {
        engine.check_lease(&mut background).await;
        let pauses = [engine.begins_at, engine.retries.not_before];
        let (now, retry_times) = (Instant::now(), engine.retries.receiver.retry_times());
        let resumes_at = retry_times.chain(pauses).filter(|at| *at > now).min();
        let is_sink_open = *is_open.borrow_and_update();
        engine.advance(is_sink_open).await;
        engine.report();
        let subscription = Arc::clone(&engine.parts.subscription);
        let (capacity, receives_at) = (engine.capacity(), engine.receives_at);
        let next = async {
            tokio::time::sleep_until(receives_at).await;
            subscription.next(capacity).await
        };
        tokio::select! {
            biased;
            () = &mut stop => break,
            _ = engine.revocation_timer.tick(), if divides_keys => engine.drop_revoked(),
            Some(ended) = engine.tasks.join_next() => {
                // Check the lease first. A new owner counts the outstanding deliveries, so only it
                // may acknowledge them.
                engine.check_lease(&mut background).await;
                engine.ended(ended.ok()).await;
            }
            Some(poll) = background.requeued.recv() => engine.on_requeued(poll),
            _ = engine.keep.tick() => engine.responder.keep(engine.queues.receipts()).await,
            _ = engine.recovery_timer.tick(), if engine.recovering && engine.is_receiving() => engine.check_recovery().await,
            _ = engine.overdue_timer.tick() => engine.check_overdue().await,
            Ok(()) = background.lease_until.changed() => {}
            Ok(()) = is_open.changed() => {}
            () = tokio::time::sleep_until(resumes_at.unwrap_or(receives_at)), if resumes_at.is_some() => {}
            delivered = next, if engine.is_receiving() && capacity > 0 => engine.on_deliveries(delivered).await,
        }
    }
    engine.store_before_stop().await;
    engine.drain().await;
    engine.responder.release().await;
    background.release(RELEASE_WITHIN).await;
    engine.parts.progress.ready.set(false);
    engine.is_active = false;
    engine.report();
    Ok(engine.parts.progress.status().counters)
}

struct Engine {
    parts: Parts,
    executor: Arc<Executor>,
    responder: Responder,
    queues: KeyQueues,
    retries: Retries,
    outage: Outage,
    tasks: JoinSet<Ended>,
    counters: ConsumerCounters,
    /// Whether this process holds the lease, or needs none.
    is_active: bool,
    flow: Flow,
    /// The lease's expiry when it was last checked.
    lease_until: Duration,
    /// Some outstanding deliveries may not have arrived, so no handler starts.
    recovering: bool,
    /// After a store failure or an outage, no handler starts before this time.
    begins_at: Instant,
    /// After a broker failure, no deliveries are requested before this time.
    receives_at: Instant,
    /// When a requeued message last left the memory. An earlier poll may still list it.
    requeued_settled_at: Option<Instant>,
    store_failures_in_a_row: u32,
    broker_failures_in_a_row: u32,
    keep: tokio::time::Interval,
    recovery_timer: tokio::time::Interval,
    overdue_timer: tokio::time::Interval,
    revocation_timer: tokio::time::Interval,
}

impl Engine {
    fn new(parts: Parts) -> Self {
        let timer = |every: Duration| {
            let mut timer = tokio::time::interval(every.max(Duration::from_millis(1)));
            timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            timer
        };
        Self {
            executor: Arc::new(Executor::of(&parts)),
            responder: Responder::of(&parts),
            queues: KeyQueues::default(),
            retries: Retries::new(),
            outage: Outage::new(parts.progress.clone()),
            tasks: JoinSet::new(),
            counters: ConsumerCounters::default(),
            is_active: false,
            flow: Flow::Receiving,
            lease_until: Duration::ZERO,
            recovering: true,
            begins_at: Instant::now(),
            receives_at: Instant::now(),
            requeued_settled_at: None,
            store_failures_in_a_row: 0,
            broker_failures_in_a_row: 0,
            keep: timer(parts.subscription.ack_wait() / 3),
            recovery_timer: timer(RECOVERY_CHECK_EVERY),
            overdue_timer: timer(OVERDUE_CHECK_EVERY),
            revocation_timer: timer(REVOCATION_CHECK_EVERY),
            parts,
        }
    }

    fn ordered(&self) -> bool {
        self.parts.settings.order == KeyOrder::Kept
    }

    fn report(&self) {
        self.parts.progress.update(|status| {
            status.is_active = self.is_active;
            status.counters = self.counters;
            status.counters.gone += status.backlog.deleted;
            status.running = self.queues.running() as u64;
            status.buffered = self.queues.buffered() as u64;

            if self.recovering && self.is_receiving() && self.broker_failures_in_a_row == 0 {
                status.recovering_since.get_or_insert_with(Instant::now);
            } else {
                status.recovering_since = None;
            }
        });
    }

    async fn prepare(parts: &Parts) -> Result<()> {
        if parts.settings.order == KeyOrder::Kept {
            parts.subscription.check_key_order()?;
        }

        let database_id = parts.store.database_id().await?;
        parts.subscription.use_checkpoints(Checkpoints::of(parts, database_id));
        check_retention(parts).await
    }

    /// Prepares the subscription, retrying until both the store and the broker respond.
    async fn check(&mut self) -> Result<()> {
        loop {
            let Err(error) = Self::prepare(&self.parts).await else { return Ok(()) };
            self.parts.progress.update(|status| status.broker_outage = Some(error.to_string()));
            if error.kind() == ErrorKind::Invalid {
                return Err(error);
            }

            let from = self.parts.subscription.address();
            tracing::warn!(consumer = self.parts.name.as_str(), from, %error, "not ready yet");
            tokio::time::sleep(self.broker_failed().min(OUTAGE_WAIT_MAX)).await;
        }
    }

    /// Checks the lease. If it was lost, drops all messages, which the broker redelivers to the new
    /// owner.
    async fn check_lease(&mut self, background: &mut Background) {
        let now = self.parts.clock.since_boot();
        let has_expired = now >= self.lease_until;
        self.lease_until = *background.lease_until.borrow_and_update();
        // Where the broker divides the keys, the lease only decides who handles requeued messages.
        let is_active = now < self.lease_until || self.parts.subscription.divides_keys();
        if self.is_active && !is_active {
            let cause = if has_expired {
                "the consumer lease expired before the store renewed it"
            } else {
                "another process took over the consumer lease"
            };
            tracing::warn!(consumer = self.parts.name.as_str(), "{cause}; standing by");
            self.tasks = JoinSet::new();
            self.executor.mark_cancelled();
            self.queues = KeyQueues::default();
            self.retries = Retries::new();
            self.outage.forget();
            self.parts.progress.update(|status| status.broker_outage = None);
            self.responder.release().await;
            self.recovering = true;
        }
        if is_active && !self.is_active {
            self.recovering = self.ordered();
            self.parts.progress.ready.set(true);
            self.executor.holds.forget();
            self.wait_for_sink();
        }
        self.is_active = is_active;
    }

    /// Returns how many more messages fit in memory. The size of the next batch is not known in
    /// advance; the subscription limits its length.
    fn capacity(&self) -> usize {
        if self.queues.bytes() >= self.parts.settings.window_bytes {
            return 0;
        }
        self.parts.settings.window.saturating_sub(self.queues.buffered())
    }

    fn begin_work(&mut self) {
        let max = self.parts.settings.in_flight_max;
        while self.is_active
            && !self.recovering
            && Instant::now() >= self.begins_at
            && self.queues.running() < max
            && let Some(mut work) = self.retries.begin(&mut self.queues, max)
        {
            // The other half of the window fills during the call.
            if matches!(self.parts.sink, Sink::Bulk(_)) {
                work.others = self.queues.others(self.parts.settings.window / 2);
            }
            self.tasks.spawn(Arc::clone(&self.executor).work(work));
        }
    }

    fn on_requeued(&mut self, poll: RequeuePoll) {
        if Some(poll.started_at) <= self.requeued_settled_at {
            return;
        }

        let ordered = self.ordered() || self.executor.holds.is_enabled;
        for (consumer, message) in poll.messages {
            self.queues.requeue(consumer, message, ordered);
        }
    }

    async fn on_deliveries(&mut self, delivered: Result<Vec<Delivery>>) {
        match delivered {
            Ok(deliveries) => {
                self.broker_responded();
                self.responder.flush_acks().await;
                if self.store_failures_in_a_row == 0 {
                    self.parts.progress.ready.set(true);
                }
                self.recovering |= self.ordered() && self.parts.subscription.take_gap();
                for delivery in deliveries {
                    self.enqueue(delivery);
                }
            }
            Err(error) => {
                let wait = self.broker_failed();
                self.receives_at = Instant::now() + wait.min(OUTAGE_WAIT_MAX);
                self.report_broker_failure(&error);
                self.recovering = self.ordered();
            }
        }
    }

    fn enqueue(&mut self, delivery: Delivery) {
        let position = Position::Broker(delivery.position);
        let is_last_chance = self.parts.subscription.is_last_chance(&delivery);

        self.queues.deliver(delivery, self.ordered());
        if is_last_chance {
            self.queues.mark_last_chance(position);
        }
    }

    fn drop_revoked(&mut self) {
        for position in self.parts.subscription.take_revoked() {
            self.queues.revoke(Position::Broker(position));
        }
    }

    fn broker_responded(&mut self) {
        self.broker_failures_in_a_row = 0;
        if self.parts.progress.update(|status| status.broker_outage.take()).is_some() {
            let consumer = self.parts.name.as_str();
            tracing::info!(event = "broker_up", consumer, "reading from the broker again");
        }
    }

    fn report_broker_failure(&self, error: &Error) {
        let consumer = self.parts.name.as_str();
        if self.broker_failures_in_a_row == 1 {
            if matches!(error.kind(), ErrorKind::Unreachable | ErrorKind::Locked) {
                tracing::info!(consumer, %error, "reconnecting to the broker");
            } else {
                tracing::warn!(consumer, %error, "failed to read from the broker");
            }
            return;
        }

        let progress = &self.parts.progress;
        let previous = progress.update(|status| status.broker_outage.replace(error.to_string()));
        if previous.is_none() {
            tracing::error!(event = "broker_down", consumer, %error, "cannot read from the broker");
        }
    }

    /// Records a broker failure and returns the retry delay. One failure may be just a reconnect;
    /// more count as an outage.
    fn broker_failed(&mut self) -> Duration {
        self.broker_failures_in_a_row = self.broker_failures_in_a_row.saturating_add(1);
        if self.broker_failures_in_a_row > 1 {
            self.parts.progress.ready.set(false);
        }
        self.parts.settings.backoff.wait_with_jitter(self.broker_failures_in_a_row)
    }

    /// Returns the newest messages to the broker if memory is full and none can make progress.
    async fn free_capacity(&mut self) {
        // The window can fill between two ticks of the recovery's timer.
        if self.recovering && self.capacity() == 0 && self.broker_failures_in_a_row == 0 {
            self.check_recovery().await;
            self.begin_work();
        }

        let window = self.parts.settings.window;
        let stuck = self.queues.running() == 0 && !self.queues.can_begin();
        // A bulk step fails when the database does, so other messages would do no better.
        let only_failures = self.retries.are_failing
            && matches!(self.parts.sink, Sink::Single(_))
            && !self.queues.has_untried()
            && self.queues.running() == self.retries.running();
        if self.capacity() > 0 || !(self.recovering || stuck || only_failures) {
            return;
        }
        // Without key order the broker counts attempts, so redeliveries must be rare.
        let wait = self.parts.settings.backoff.max;
        let wait = if self.ordered() { wait.min(RETURN_DELAY_MAX) } else { wait };
        let half = (self.queues.buffered().min(window) / 2).max(1);
        for position in self.queues.latest(half) {
            self.return_message(position, false, wait).await;
        }
    }

    /// Returns a message to the broker. With key order, it keeps its place in its key's queue.
    async fn return_message(&mut self, position: Position, failed: bool, wait: Duration) {
        let ack_wait = self.parts.subscription.ack_wait();
        let until = self.parts.clock.since_boot() + wait + 2 * ack_wait;
        let receipt = if self.ordered() {
            self.queues.mark_returned(position, failed, until)
        } else {
            self.queues.settle(position)
        };
        if let Some(receipt) = receipt {
            self.responder.give_back([receipt], wait).await;
        }
    }

    /// Ends recovery once every outstanding delivery is in memory or was returned by this process.
    async fn check_recovery(&mut self) {
        self.responder.flush_acks().await;
        match self.parts.subscription.outstanding().await {
            Ok(out) => self.recovering = !self.queues.have_all(&out),
            Err(error) => {
                // Record the failure here: while this call blocks, the receive branch may not run.
                let wait = self.broker_failed();
                self.recovery_timer.reset_after(wait.min(OUTAGE_WAIT_MAX));
                self.report_broker_failure(&error);
            }
        }
    }

    /// Checks overdue redeliveries, and drops those that the broker no longer has.
    async fn check_overdue(&mut self) {
        let now = self.parts.clock.since_boot();
        for position in self.queues.overdue(now, OVERDUE_CHECK_MAX) {
            match self.parts.subscription.is_there(position).await {
                Ok(true) => {
                    let by = now + 2 * self.parts.subscription.ack_wait() + OVERDUE_CHECK_EVERY;
                    self.queues.expect(position, by);
                }
                Ok(false) => {
                    let (consumer, from) =
                        (self.parts.name.as_str(), self.parts.subscription.address());
                    tracing::error!(
                        consumer,
                        from,
                        position,
                        "a message was deleted before it was handled"
                    );
                    self.counters.gone += 1;
                    drop(self.queues.settle(Position::Broker(position)));
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to query the broker for a message");
                    return;
                }
            }
        }
    }

    /// Shuts down: lets running handlers finish and returns the other messages to the broker.
    async fn drain(&mut self) {
        let end = Instant::now() + self.parts.settings.cancel_after;
        loop {
            tokio::select! {
                biased;
                ended = self.tasks.join_next() => match ended {
                    Some(ended) => self.ended(ended.ok()).await,
                    None => break,
                },
                _ = self.keep.tick() => self.responder.keep(self.queues.receipts()).await,
                () = tokio::time::sleep_until(end) => {
                    tracing::warn!(consumer = self.parts.name.as_str(), "cancelling running handlers");
                    break;
                }
            }
        }
        self.tasks.shutdown().await;
        self.executor.mark_cancelled();
        drop(tokio::time::timeout(RELEASE_WITHIN, self.executor.delete_markers()).await);

        // Deliveries that were sent but not yet read are returned too.
        let last = tokio::time::timeout(RELEASE_WITHIN, self.parts.subscription.next(0)).await;
        for delivery in last.into_iter().flatten().flatten() {
            self.enqueue(delivery);
        }
        self.rescue_all().await;

        let receipts = self.queues.clear();
        self.responder.flush_acks().await;
        self.responder.give_back(receipts, Duration::ZERO).await;
        // This query follows all earlier responses, so its reply confirms that they arrived.
        let reply = self.parts.subscription.outstanding();
        if !matches!(tokio::time::timeout(RELEASE_WITHIN, reply).await, Ok(Ok(_))) {
            tracing::debug!(
                "some acknowledgements may not have reached the broker; it will redeliver those \
                 messages"
            );
        }
    }
}
