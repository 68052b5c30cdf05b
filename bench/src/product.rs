//! Starts and stops Sendoff's store, publisher and relay as a user would.
//!
//! Settings are the defaults unless a benchmark varies one. Any problem that a relay reports fails
//! the benchmark.

use std::fmt::Write as _;
use std::sync::{Arc, Mutex, PoisonError};

use sendoff_brokers::nats::{NatsOptions, NatsPublisher};
use sendoff_core::relay::{Progress, RelayCounters, RelaySettings, Report};
use sendoff_core::store::{OutboxAdmin, OutboxStore};
use sendoff_core::{Publisher, Relay, Wake};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::environment::Environment;
use crate::failure::{During, Failure, Result};

/// Migrates the schema.
pub(crate) async fn migrate(env: &Environment) -> Result<()> {
    store(env, PostgresOptions::default())?
        .migrate()
        .await
        .during("migrating the product's schema")?;
    Ok(())
}

/// Creates Sendoff's publisher for a stream.
pub(crate) fn publisher(address: &str) -> Result<NatsPublisher> {
    NatsPublisher::new(address, NatsOptions::default()).during("making the publisher")
}

/// Overrides of the default settings.
#[derive(Debug, Default)]
pub(crate) struct Setup {
    pub(crate) settings: RelaySettings,
    /// The store's options, including notifications.
    pub(crate) options: PostgresOptions,
    /// The wake-up that writers in this process signal.
    pub(crate) wake: Wake,
}

#[derive(Debug)]
pub(crate) struct RunningRelay {
    progress: Progress,
    problem: FirstProblem,
    stop: oneshot::Sender<()>,
    running: JoinHandle<RelayCounters>,
}

impl RunningRelay {
    /// Starts a relay from the benchmark database to `publisher`.
    pub(crate) fn start(
        env: &Environment,
        publisher: Arc<dyn Publisher>,
        setup: Setup,
    ) -> Result<Self> {
        Self::on(Arc::new(store(env, setup.options)?), publisher, setup.settings, setup.wake)
    }

    /// Starts a relay with the default settings on any store.
    pub(crate) fn with_defaults(
        store: Arc<dyn OutboxStore>,
        publisher: Arc<dyn Publisher>,
    ) -> Result<Self> {
        Self::on(store, publisher, RelaySettings::default(), Wake::default())
    }

    fn on(
        store: Arc<dyn OutboxStore>,
        publisher: Arc<dyn Publisher>,
        settings: RelaySettings,
        wake: Wake,
    ) -> Result<Self> {
        let problem = FirstProblem::default();
        let hook = problem.clone();
        let relay = Relay::builder(store, publisher)
            .settings(settings)
            .wake(wake)
            .report(move |report| hook.add(report))
            .build()
            .during("building the relay")?;
        let progress = relay.progress();
        let (stop, stopped) = oneshot::channel();
        let running = tokio::spawn(relay.run(async move {
            // Dropping the sender also stops the relay.
            let _ = stopped.await;
        }));
        Ok(Self { progress, problem, stop, running })
    }

    /// Its counters so far.
    pub(crate) fn counters(&self) -> RelayCounters {
        self.progress.tally()
    }

    /// Stops the relay gracefully.
    ///
    /// # Errors
    /// The first problem that it reported, if any.
    pub(crate) async fn stop(self) -> Result<RelayCounters> {
        drop(self.stop);
        let counters = self.running.await.during("stopping the relay")?;
        self.problem.check()?;
        Ok(counters)
    }
}

/// Opens a store on the benchmark database.
pub(crate) fn store(env: &Environment, options: PostgresOptions) -> Result<PostgresStore> {
    PostgresStore::new(env.url(), options).during("making the store")
}

/// The first problem that a relay reported.
#[derive(Debug, Clone, Default)]
struct FirstProblem(Arc<Mutex<String>>);

impl FirstProblem {
    fn add(&self, report: &Report) {
        let mut text = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !text.is_empty() {
            return;
        }
        // Writing to a string does not fail. The message itself is not quoted.
        let _ = match report {
            Report::Quarantined { seq, error, .. } => {
                write!(text, "row {seq} quarantined: {error}")
            }
            Report::PublishFailed { seq, error, .. } => write!(text, "row {seq} failed: {error}"),
            Report::TargetDown { error, .. } => write!(text, "the target is down: {error}"),
            Report::StoreFailed(error) => write!(text, "the store failed: {error}"),
            Report::Fenced { seqs } => write!(text, "{} publish results fenced", seqs.len()),
            _ => write!(text, "something that this program does not know"),
        };
    }

    fn check(&self) -> Result<()> {
        let text = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if text.is_empty() {
            return Ok(());
        }
        Err(Failure::new(format!(
            "the relay reported, in a measurement where nothing may fail: {text}"
        )))
    }
}
