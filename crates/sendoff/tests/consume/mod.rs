//! Consuming from NATS with each database driver. The inbox row, the handler's row, its outgoing
//! message and its barrier acknowledgement commit together.
#![cfg(all(
    feature = "nats",
    feature = "postgres",
    feature = "sqlite",
    feature = "deadpool-postgres-0_14",
    feature = "sqlx-0_9-postgres",
    feature = "sqlx-0_9-sqlite"
))]
#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

mod poison;
mod postgres;
mod sqlite;

use std::sync::Arc;
use std::time::{Duration, Instant};

use sendoff::barrier::{BarrierAdmin, BarrierId, Plan};
use sendoff::consumer::{ConsumerCounters, ConsumerSettings, HandlerError, Step};
use sendoff::inbox::{ConsumerName, DeliveryQuery};
use sendoff::nats::{NatsOptions, NatsPublisher, NatsSubscription, SubscriptionOptions};
use sendoff::relay::Backoff;
use sendoff::store::OutboxAdmin;
use sendoff::{Consumer, Message, Outbox, Publisher};
use sendoff_conformance::servers::Nats;
use sendoff_core::consumer::ConsumerStore;

/// The timeout for anything that is expected to happen.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Messages per round. The third fails once, and the fifth fails permanently.
const COUNT: u32 = 6;

/// A store with all the APIs that a round uses.
trait Store: ConsumerStore + OutboxAdmin + BarrierAdmin {}

impl<T: ConsumerStore + OutboxAdmin + BarrierAdmin> Store for T {}

fn billing() -> ConsumerName {
    ConsumerName::new("billing").unwrap()
}

/// Returns the outbox message that every driver's handler sends.
fn invoiced(message: &Message) -> Result<Message, HandlerError> {
    Ok(Outbox::new("billing").message("invoices.made").id(message.id()).key("k").build()?)
}

/// Fails selected messages after the handler's writes, so that the writes must be rolled back.
fn handler_result(message: &Message, tries: &Tries) -> Result<(), HandlerError> {
    let attempt = tries.count(message.id());
    match message.id() {
        "3" if attempt == 1 => Err(HandlerError::retry("not yet")),
        "5" => Err(HandlerError::permanent("never")),
        _ => Ok(()),
    }
}

/// How often each message was tried.
#[derive(Debug, Clone, Default)]
struct Tries(Arc<std::sync::Mutex<Vec<String>>>);

impl Tries {
    fn count(&self, id: &str) -> usize {
        let mut tries = self.0.lock().unwrap();
        tries.push(id.to_owned());
        tries.iter().filter(|of| *of == id).count()
    }
}

/// Consumes all messages, then consumes them again with another durable consumer.
async fn round<S: Store>(store: Arc<S>, steps: Arc<dyn Step>) -> [ConsumerCounters; 2] {
    let nats = Nats::start().unwrap();
    let url = format!("{}/SHOP?create=true", nats.url());
    store.migrate().await.unwrap();
    let members: Vec<String> = (1..=COUNT).map(|n| n.to_string()).collect();
    let plan = Plan::builder(BarrierId::new("batch").unwrap()).members(members);
    let plan = plan.continue_with("batch.done").build().unwrap();
    store.create_barrier(&plan).await.unwrap().unwrap();
    let publisher = NatsPublisher::new(&url, NatsOptions::default()).unwrap();
    for n in 1..=COUNT {
        let placed = Message::builder("shop", "orders.placed").id(n.to_string());
        let placed = placed.key((n % 2).to_string()).build().unwrap();
        publisher.publish(&placed).await.unwrap();
    }
    let mut counters = [ConsumerCounters::default(); 2];
    for (durable, slot) in ["first", "second"].into_iter().zip(&mut counters) {
        let options = SubscriptionOptions {
            durable: Some(durable.to_owned()),
            ack_wait: Duration::from_millis(900),
            ..SubscriptionOptions::default()
        };
        let subscription = Arc::new(NatsSubscription::new(&url, &billing(), options).unwrap());
        let settings = ConsumerSettings {
            backoff: Backoff { first: Duration::from_millis(50), max: Duration::from_millis(200) },
            ..ConsumerSettings::default()
        };
        let watch = Arc::clone(&subscription);
        let consumer = Consumer::new(
            &billing(),
            subscription,
            Arc::clone(&store) as Arc<dyn ConsumerStore>,
            Arc::clone(&steps),
            settings,
        );
        let settled = async {
            let begun = Instant::now();
            let stream = async_nats::jetstream::new(async_nats::connect(nats.url()).await.unwrap());
            let stream = stream.get_stream("SHOP").await.unwrap();
            loop {
                assert!(begun.elapsed() < TIMEOUT, "everything is settled");
                tokio::time::sleep(Duration::from_millis(20)).await;
                let Ok(info) = stream.consumer_info(watch.durable()).await else { continue };
                if info.num_pending == 0 && info.num_ack_pending == 0 {
                    return;
                }
            }
        };
        *slot = consumer.unwrap().continue_after_quarantine().run(settled).await.unwrap();
    }
    counters
}

/// Checks the state after a round. `rows` are the handler's own rows.
async fn assert_applied_once<S: Store>(
    store: &S,
    counters: [ConsumerCounters; 2],
    rows: Vec<String>,
) {
    let mut rows = rows;
    rows.sort();
    assert_eq!(rows, ["1", "2", "3", "4", "6"], "each row once, none of what failed");
    let [first, second] = counters;
    assert_eq!((first.handled, first.retried, first.quarantined, first.repeats), (5, 1, 1, 0));
    assert_eq!((second.handled, second.quarantined, second.repeats), (0, 1, 5));
    assert_eq!(store.stats().await.unwrap().pending, 5, "each message once");
    let status = store.barrier_status(&BarrierId::new("batch").unwrap()).await.unwrap().unwrap();
    assert_eq!((status.resolved, status.pending), (5, 1), "acknowledged in the same commits");
    let query = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
    let quarantined = store.quarantined_deliveries(&query).await.unwrap();
    assert_eq!(quarantined.len(), 1);
    assert_eq!((quarantined[0].id.as_str(), quarantined[0].reason.as_str()), ("5", "permanent"));
}
