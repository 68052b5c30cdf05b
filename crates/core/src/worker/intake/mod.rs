//! Turns a broker's messages into a subscriber's deliveries.
//!
//! Each worker runs a [`Consumer`] under the subscriber's name. Usually one of them reads, and all
//! workers handle. A message is acknowledged once its delivery is durable.

mod gate;
mod step;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{Shared, join_all};
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::step::IntakeStep;
use super::setup::Setup;
use crate::consumer::{
    Consumer, ConsumerProgress, ConsumerSettings, KeyOrder, Parts, Sink, Subscription,
};
use crate::error::{Error, Result};
use crate::inbox::ConsumerName;
use crate::message::TopicPattern;
use crate::relay::local_worker::Arrival;
use crate::store::clean_error;
use crate::store::delivery::{IntakeStatus, IntakeStore, to_broker_pattern};

/// The wait after the broker has refused the subscription.
const RESTART_AFTER: Duration = Duration::from_secs(10);
/// The messages in memory only wait for one write, so a small window is enough.
const WINDOW_BYTES: usize = 8 << 20;

#[derive(Debug)]
pub(super) struct Intake {
    name: ConsumerName,
    /// The subscriber's patterns, as they are registered.
    pub(super) patterns: Vec<TopicPattern>,
    subscription: Arc<dyn Subscription>,
    progress: ConsumerProgress,
    /// The part of the status that the step knows.
    observed: Mutex<IntakeStatus>,
}

impl Intake {
    /// One for each subscriber with a broker.
    pub(super) fn all_of(setup: &Setup) -> Result<Vec<Arc<Self>>> {
        let mut intakes = Vec::new();
        for subscriber in &setup.subscribers {
            let Some(subscription) = &subscriber.broker else { continue };
            store_of(setup)?;
            setup.store.inbox()?;

            intakes.push(Arc::new(Self {
                name: subscriber.name.clone(),
                patterns: subscriber.topics.iter().map(to_broker_pattern).collect::<Result<_>>()?,
                subscription: Arc::clone(subscription),
                progress: ConsumerProgress::of(&subscriber.name, &**subscription),
                observed: Mutex::default(),
            }));
        }
        Ok(intakes)
    }

    pub(super) fn name(&self) -> &str {
        self.name.as_str()
    }

    pub(super) fn status(&self) -> IntakeStatus {
        let consumer = self.progress.status();
        let observed = self.observed().clone();
        let error = consumer
            .broker_outage
            .or(consumer.backlog.stall)
            .or(consumer.lease_failure)
            .or(observed.error);

        IntakeStatus {
            broker: consumer.from,
            lag: consumer.backlog.messages,
            error: error.as_deref().map(clean_error),
            is_reader: consumer.is_active,
            is_divided: self.subscription.divides_keys(),
            ..observed
        }
    }

    fn observed(&self) -> MutexGuard<'_, IntakeStatus> {
        self.observed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn consume(
        &self,
        setup: &Setup,
        step: &Arc<IntakeStep>,
        stop: impl Future<Output = ()> + Send,
    ) -> Result<()> {
        let settings = ConsumerSettings {
            order: if self.subscription.is_ordered() { KeyOrder::Kept } else { KeyOrder::Free },
            in_flight_max: 1,
            window_bytes: WINDOW_BYTES,
            // The store's own timeouts apply.
            handler_timeout: Duration::MAX,
            cancel_after: Duration::from_secs(2),
            lease: setup.settings.lease,
            // A refusal would stop a running application's messages when someone changes the broker.
            accept_short_retention: true,
            ..ConsumerSettings::default()
        };

        let parts = Parts {
            name: self.name.clone(),
            subscription: Arc::clone(&self.subscription),
            store: setup.store.inbox()?,
            sink: Sink::Bulk(step.clone()),
            settings,
            clock: setup.clock.clone(),
            progress: self.progress.clone(),
            counts_crashes: false,
        };
        Consumer { parts }.run(stop).await.map(drop)
    }
}

fn store_of(setup: &Setup) -> Result<&dyn IntakeStore> {
    let unsupported =
        || Error::invalid("reading from a broker", "this store does not support that");
    setup.deliveries.intake().ok_or_else(unsupported)
}

/// Runs all intakes. Their failures never end the worker, or make it unready.
pub(super) async fn run(
    setup: &Arc<Setup>,
    arrivals: mpsc::Sender<Arrival>,
    stop: Shared<impl Future<Output = ()> + Send>,
) {
    let mut running = Vec::new();
    for intake in &setup.intakes {
        let step = Arc::new(IntakeStep::new(setup, intake, arrivals.clone()));
        running.push(run_one(setup, intake, step, stop.clone()));
    }

    drop(arrivals);
    join_all(running).await;
}

async fn run_one(
    setup: &Setup,
    intake: &Intake,
    step: Arc<IntakeStep>,
    stop: Shared<impl Future<Output = ()> + Send>,
) {
    let consume = async {
        while let Err(error) = intake.consume(setup, &step, stop.clone()).await {
            tracing::error!(event = "broker_down", consumer = intake.name(), %error, "cannot read from the broker");
            if timeout(RESTART_AFTER, stop.clone()).await.is_ok() {
                return;
            }
        }
    };

    tokio::select! {
        biased;
        () = consume => {}
        () = step.gate.keep_reopening() => {}
    }
}
