//! Turns a broker's messages into a subscriber's deliveries.
//!
//! Each worker runs a [`Consumer`] under the subscriber's name. Usually one of them reads, and all
//! workers handle. A message is acknowledged once its delivery is durable.
//!
//! Subscribers that name the same queue would compete for its messages. So a reader stores each
//! message for every registered subscriber of the queue that takes its topic.
//!
//! Returning another subscriber's message to the broker would spend its deliveries and break its order, and
//! overlapping topics could not work at all. A reader needs the lease of each subscriber. On Kafka, members
//! of a group may read different topics, so all of them read and the broker divides the partitions.

mod gate;
mod own_records;
mod room;
mod routing;
mod step;
mod tally;
mod written;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Shared, join_all};
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::step::IntakeStep;
use super::intake_state::Intake;
use super::setup::Setup;
use crate::consumer::{Consumer, ConsumerSettings, KeyOrder, Parts, Sink};
use crate::error::{Error, Result};
use crate::relay::local_worker::Arrival;
use crate::store::delivery::IntakeStore;

/// The wait after the broker has refused the subscription.
const RESTART_AFTER: Duration = Duration::from_secs(10);
/// The messages in memory only wait for one write, so a small window is enough.
const WINDOW_BYTES: usize = 8 << 20;

/// One intake for each subscriber with a broker.
pub(super) fn all_of(setup: &Setup) -> Result<Vec<Arc<Intake>>> {
    let mut intakes = Vec::new();
    for subscriber in &setup.subscribers {
        let Some(subscription) = &subscriber.broker else { continue };
        store_of(setup)?;
        setup.store.inbox()?;

        intakes.push(Arc::new(Intake::new(subscriber, subscription)?));
    }
    Ok(intakes)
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
        running.push(run_one(setup, intake, arrivals.clone(), stop.clone()));
    }

    drop(arrivals);
    join_all(running).await;
}

async fn run_one(
    setup: &Arc<Setup>,
    intake: &Arc<Intake>,
    arrivals: mpsc::Sender<Arrival>,
    stop: Shared<impl Future<Output = ()> + Send>,
) {
    // Until the registry has been read, it is unknown whose leases the reader needs.
    let mut sharers = intake.sharers.subscribe();
    tokio::select! {
        biased;
        () = stop.clone() => return,
        _ = sharers.wait_for(Option::is_some) => {}
    }

    let step = Arc::new(IntakeStep::new(setup, intake, arrivals));
    let keep_consuming = async {
        while let Err(error) = consume(setup, intake, &step, stop.clone()).await {
            tracing::error!(event = "broker_down", consumer = intake.name(), %error, "cannot read from the broker");
            if timeout(RESTART_AFTER, stop.clone()).await.is_ok() {
                return;
            }
        }
    };

    tokio::select! {
        biased;
        () = keep_consuming => {}
        () = step.gate.keep_reopening() => {}
    }
}

async fn consume(
    setup: &Setup,
    intake: &Intake,
    step: &Arc<IntakeStep>,
    stop: impl Future<Output = ()> + Send,
) -> Result<()> {
    let settings = ConsumerSettings {
        order: if intake.subscription.is_ordered() { KeyOrder::Kept } else { KeyOrder::Free },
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
        name: intake.name.clone(),
        subscription: Arc::clone(&intake.subscription),
        store: setup.store.inbox()?,
        sink: Sink::Bulk(step.clone()),
        settings,
        clock: setup.clock.clone(),
        progress: intake.progress.clone(),
        counts_crashes: false,
        // The deliveries keep key order, and a record that cannot become one has no handler to wait for.
        holds_keys: false,
    };
    Consumer { parts }.run(stop).await.map(drop)
}
