//! Workers run an application's own handlers on the outbox's messages, as a job queue does.
//!
//! Each [`Subscriber`] gets a *delivery* of every message with one of its topics. Any [`Worker`] that
//! runs the subscriber can take it, once the earlier deliveries of its key have ended. The handler's
//! transaction also records the message in the inbox, so its writes are applied once. A handler that calls
//! another service can run [without a transaction](Subscriber::without_transaction).

mod admin;
mod engine;
mod handlers;
mod intake;
mod intake_state;
mod limits;
mod quarantine;
mod setup;
mod subscriber;
mod suspects;
mod ticks;
mod upkeep;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

pub use admin::idle::has_work;
pub use admin::message_status::{count_messages, list_messages, message_details, message_status};
pub use admin::registry::{remove_subscriber, subscribers};
pub use handlers::context::in_context;
pub use handlers::handler::{Delivery, Handler, Outcome};
pub use handlers::in_process::Completion;
#[doc(hidden)]
pub use handlers::values::without_message_values;
pub use handlers::values::without_values;
pub use subscriber::Subscriber;
pub use ticks::{run_now, run_tick};

use self::handlers::handler::Around;
use self::setup::Setup;
use self::upkeep::{register, relay};
use crate::backend::Store;
use crate::consumer::Handling;
pub use crate::consumer::Isolation;
use crate::error::{Error, Result};
use crate::outbox::Wake;
use crate::relay::{
    Hold, Progress, Readiness, RelayCounters, RelaySettings, Report, Routes, Timings,
};
use crate::store::RelayId;
pub use crate::store::delivery::{
    DeliveryDetails, DeliveryStatus, GiveUp, HandlingCounts, HandlingDetails, HandlingFilter,
    HandlingPage, HandlingState, HandlingStatus, Limit,
};
use crate::time::Clock;

/// Runs subscribers in this process. See [`crate::worker`].
///
/// ```no_run
/// # use std::sync::Arc;
/// # use sendoff_core::{backend::Store, consumer::Step};
/// use sendoff_core::worker::{Subscriber, Worker};
///
/// # async fn example(store: Store, invoice: Arc<dyn Step>) -> sendoff_core::Result<()> {
/// let billing = Subscriber::new("billing", ["orders.>"], invoice)?.attempts_max(5);
/// let worker = Worker::builder(&store)?.subscribe(billing).build()?;
/// worker.register().await?;
/// worker.run(std::future::pending()).await;
/// # Ok(()) }
/// ```
#[must_use = "a worker does nothing until it runs"]
#[derive(Debug)]
pub struct Worker(Arc<Setup>);

/// Builds a [`Worker`].
#[must_use = "a worker is built by `build`"]
#[derive(Debug)]
pub struct WorkerBuilder(Setup);

impl Worker {
    /// Returns a builder. The handlers' transactions must use the store's database.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] if the store does not support workers.
    pub fn builder(store: &Store) -> Result<WorkerBuilder> {
        Setup::new(store).map(WorkerBuilder)
    }

    /// The id recorded in its claims and leases.
    #[must_use]
    pub fn id(&self) -> &RelayId {
        &self.0.id
    }

    /// A handle for checking readiness while the worker runs.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        self.0.readiness.clone()
    }

    /// A handle for reading counters, which count each message and each delivery.
    #[must_use]
    pub fn progress(&self) -> Progress {
        self.0.progress.clone()
    }

    /// A handle for reading latency histograms.
    #[must_use]
    pub fn timings(&self) -> Timings {
        self.0.timings.clone()
    }

    /// Registers the subscribers, which then get every message that commits later. [`Self::run`] does
    /// that too, but does not say when.
    ///
    /// # Errors
    /// Database errors.
    pub async fn register(&self) -> Result<()> {
        register::at_start(&self.0).await
    }

    /// Runs until `stop` completes, and then waits for the running handlers.
    ///
    /// Failures go to the report hook and never end the worker. Dropping the future is as safe as a
    /// crash: other workers take over its deliveries once its lease has expired.
    pub async fn run(self, stop: impl Future<Output = ()> + Send) -> RelayCounters {
        self.run_boxed(Box::pin(stop)).await
    }

    /// The boxes let this crate compile the loops once. Otherwise each caller would compile its own copy.
    fn run_boxed(self, stop: BoxFuture<'_, ()>) -> BoxFuture<'_, RelayCounters> {
        Box::pin(self.run_loops(stop))
    }

    async fn run_loops(self, stop: BoxFuture<'_, ()>) -> RelayCounters {
        let (setup, stop) = (&self.0, stop.shared());
        let (to_engine, arrivals) = tokio::sync::mpsc::channel(16);
        let ticks = Box::pin(ticks::run(setup, to_engine.clone(), stop.clone()));
        let intakes = Box::pin(intake::run(setup, to_engine.clone(), stop.clone()));
        let relay = Box::pin(relay::run(setup, to_engine, stop.clone()));
        let engine = Box::pin(engine::run(setup, arrivals, stop));
        futures_util::future::join(intakes, async { tokio::join!(ticks, relay, engine) }).await;
        setup.progress.tally()
    }
}

impl WorkerBuilder {
    /// Adds a subscriber.
    pub fn subscribe(mut self, subscriber: Subscriber) -> Self {
        self.0.subscribers.push(subscriber);
        self
    }

    /// Sets how many handlers hold a transaction at once, from 1 to 1,000. Default 4; use 1 on SQLite. Up
    /// to a quarter are kept for idle subscribers, so that a slow one cannot take them all.
    pub fn concurrency(mut self, concurrency: usize) -> Self {
        self.0.concurrency = concurrency;
        self
    }

    /// Wraps every handler in this process, for logging, error reports or a context. The hook can replace a
    /// handler's error, but not hide it.
    pub fn around(
        mut self,
        hook: impl Fn(&Delivery, Handling<'static>) -> Handling<'static> + Send + Sync + 'static,
    ) -> Self {
        self.0.around = Some(Around(Arc::new(hook)));
        self
    }

    /// Sets how long a stop waits for running handlers before it cancels them. Default 30 s.
    pub fn stop_timeout(mut self, timeout: Duration) -> Self {
        self.0.stop_timeout = timeout.min(Duration::from_secs(86_400));
        self
    }

    /// Sets how many deliveries a subscriber may have before it stops reading from its
    /// [broker](Subscriber::broker). Default 50,000. It also stops at 512 MiB.
    pub fn intake_backlog_max(mut self, deliveries: u64) -> Self {
        self.0.intake_backlog_max = deliveries;
        self
    }

    /// Publishes to targets too. See [`Routes::unless_subscribed`].
    pub fn routes(mut self, routes: Routes) -> Self {
        self.0.routes = Some(routes);
        self
    }

    /// Replaces the settings of the worker's relay. Its lease, poll interval and retry policies also
    /// apply to deliveries.
    pub fn settings(mut self, settings: RelaySettings) -> Self {
        self.0.settings = settings;
        self
    }

    /// Sets the handle that senders in this process use to wake the worker after a commit.
    pub fn wake(mut self, wake: Wake) -> Self {
        self.0.wake = wake;
        self
    }

    /// Sets the report hook, which must return quickly. By default failures are logged. A delivery is
    /// reported with [`SUBSCRIBER_PREFIX`](crate::message::SUBSCRIBER_PREFIX) before its names.
    pub fn report(mut self, hook: impl Fn(&Report) + Send + Sync + 'static) -> Self {
        self.0.report = Arc::new(hook);
        self
    }

    /// For tests: schedules get only the ticks of [`run_tick`], and [`Subscriber::wait`], limits and groups are ignored.
    /// A subscriber with a [broker](Subscriber::broker) takes the outbox's messages instead.
    pub fn without_timers(mut self) -> Self {
        self.0.has_timers = false;
        self.without_ticks()
    }

    /// Makes no ticks by the clock, as for a staging copy of production. The ticks of [`run_now`] still run.
    pub fn without_ticks(mut self) -> Self {
        self.0.makes_ticks = false;
        self
    }

    /// Replaces the clock, for tests.
    pub fn clock(mut self, clock: Clock) -> Self {
        self.0.clock = clock;
        self
    }

    /// Validates the settings and builds the worker.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`], naming the invalid setting.
    pub fn build(self) -> Result<Worker> {
        let mut setup = self.0;
        relay::check(&setup)?;
        setup.subscribers.iter().try_for_each(|one| one.check(setup.settings.policy()))?;
        setup.settle_limits()?;

        let what =
            if setup.subscribers.is_empty() || setup.own().topics.len() < setup.subscribers.len() {
                "a worker needs subscribers, each with its own name"
            } else if !(1..=1_000).contains(&setup.concurrency) {
                "concurrency must be between 1 and 1,000"
            } else if setup.deliveries.schedules().is_none()
                && setup.subscribers.iter().any(|one| one.schedule.is_some())
            {
                "this store does not support schedules"
            } else if setup.intake_backlog_max == 0 {
                "intake_backlog_max must be at least 1"
            } else if setup.settings.hold == Hold::All {
                "subscribers keep order per key, so `hold` cannot be `all`"
            } else {
                if setup.has_timers {
                    setup.intakes = intake::all_of(&setup)?;
                    setup.share_write_lock();
                }
                for one in setup.subscribers.clone() {
                    one.warn(setup.settings.policy(), setup.concurrency);
                    setup.subscribers.extend(one.for_give_ups().transpose()?);
                }
                setup.completions.add_permits(setup.concurrency);
                return Ok(Worker(Arc::new(setup)));
            };
        Err(Error::invalid("building a worker", what))
    }
}
