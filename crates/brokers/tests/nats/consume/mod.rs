//! Consumer tests against private servers, with an in-memory inbox. The `sendoff` crate has the
//! end-to-end tests with real databases.

mod cases;
mod durables;
mod faults;
mod limits;
mod malformed;
mod order;
mod stop;

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use sendoff_brokers::nats::{NatsOptions, NatsPublisher, NatsSubscription, SubscriptionOptions};
use sendoff_core::consumer::{
    ConsumerCounters, ConsumerReadiness, ConsumerSettings, Handled, HandlerError, Handling, Step,
    StepError,
};
use sendoff_core::inbox::{ConsumerName, DeliveryQuery, Inbox, InboxAdmin};
use sendoff_core::memory::{MemoryStore, MemoryTransaction};
use sendoff_core::relay::Backoff;
use sendoff_core::{Consumer, Message, Publisher, Result};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::nats::server::Server;

/// The timeout for anything that must happen.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A short redelivery delay.
const ACK_WAIT: Duration = Duration::from_millis(900);

fn name(name: &str) -> ConsumerName {
    ConsumerName::new(name).unwrap()
}

fn message(id: u32, key: &str) -> Message {
    Message::builder("shop", "placed").id(id.to_string()).key(key).body("{}").build().unwrap()
}

/// A server with the stream SUITE, and a store.
struct Fixture {
    server: Server,
    store: MemoryStore,
}

impl Fixture {
    async fn new() -> Self {
        let server = Server::start(&[]);
        server.create_stream("SUITE", &["SUITE.>"]).await;
        Self { server, store: MemoryStore::new() }
    }

    async fn publish(&self, messages: &[Message]) {
        let publisher =
            NatsPublisher::new(&self.server.url("SUITE"), NatsOptions::default()).unwrap();
        for message in messages {
            publisher.publish(message).await.unwrap();
        }
    }

    fn subscription(&self, consumer: &str, options: SubscriptionOptions) -> NatsSubscription {
        NatsSubscription::new(&self.server.url("SUITE"), &name(consumer), options).unwrap()
    }

    /// Waits until the quarantine has this many entries, held ones included.
    async fn until_entries(&self, count: usize) {
        let query = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
        eventually("so many are in the quarantine", || async {
            self.store.quarantined_deliveries(&query).await.unwrap().len() == count
        })
        .await;
    }

    /// Starts a consumer.
    fn consume(&self, consumer: &str, settings: ConsumerSettings, log: &Log) -> Worker {
        self.consume_with(consumer, quick_options(), settings, log)
    }

    fn consume_with(
        &self,
        consumer: &str,
        options: SubscriptionOptions,
        settings: ConsumerSettings,
        log: &Log,
    ) -> Worker {
        let subscription = self.subscription(consumer, options);
        let step = Arc::new(MemoryStep { store: self.store.another(), log: log.clone() });
        let store = Arc::new(self.store.another());
        let consumer =
            Consumer::new(&name(consumer), Arc::new(subscription), store, step, settings).unwrap();
        Worker::of(consumer)
    }
}

fn quick_options() -> SubscriptionOptions {
    SubscriptionOptions { ack_wait: ACK_WAIT, ..SubscriptionOptions::default() }
}

fn quick() -> ConsumerSettings {
    ConsumerSettings {
        backoff: Backoff { first: Duration::from_millis(50), max: Duration::from_millis(400) },
        lease: Duration::from_millis(900),
        requeue_poll: Duration::from_millis(50),
        ..ConsumerSettings::default()
    }
}

/// A handler that also receives the attempt number.
type Handler =
    dyn for<'t> Fn(&'t mut MemoryTransaction, &'t Message, u32) -> Handling<'t> + Send + Sync;

/// Records handler calls and commits, in order.
#[derive(Clone)]
struct Log {
    called: Arc<Mutex<Vec<(String, Instant)>>>,
    applied: Arc<Mutex<Vec<String>>>,
    handler: Arc<Handler>,
}

impl Log {
    /// A handler that succeeds.
    fn new() -> Self {
        Self::of(|_, _, _| Box::pin(async { Ok(()) }))
    }

    fn of(
        handler: impl for<'t> Fn(&'t mut MemoryTransaction, &'t Message, u32) -> Handling<'t>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        Self { called: Arc::default(), applied: Arc::default(), handler: Arc::new(handler) }
    }

    /// A handler that fails the first `times` attempts of message `id`.
    fn failing(id: &'static str, times: u32, permanent: bool) -> Self {
        Self::of(move |_, message, attempt| {
            let fails = message.id() == id && attempt <= times;
            Box::pin(async move {
                match (fails, permanent) {
                    (false, _) => Ok(()),
                    (true, false) => Err(HandlerError::retry("not yet")),
                    (true, true) => Err(HandlerError::permanent("never")),
                }
            })
        })
    }

    fn applied(&self) -> Vec<String> {
        self.applied.lock().unwrap().clone()
    }

    fn attempts(&self, id: &str) -> Vec<Instant> {
        let called = self.called.lock().unwrap();
        called.iter().filter(|(of, _)| of == id).map(|(_, at)| *at).collect()
    }

    /// Waits until `count` messages have been applied, and returns their ids.
    async fn until(&self, count: usize) -> Vec<String> {
        eventually("so many are applied", || async { self.applied().len() >= count }).await;
        self.applied()
    }
}

/// A step on the in-memory store.
struct MemoryStep {
    store: MemoryStore,
    log: Log,
}

impl fmt::Debug for MemoryStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemoryStep")
    }
}

#[async_trait]
impl Step for MemoryStep {
    async fn handle(
        &self,
        consumer: &ConsumerName,
        message: &Message,
    ) -> Result<Handled, StepError> {
        let mut transaction = self.store.begin();
        let first = Inbox::admit(&mut transaction, consumer, message).await;
        if !first.map_err(StepError::Store)? {
            return Ok(Handled::Repeat);
        }
        let attempt = {
            let mut called = self.log.called.lock().unwrap();
            called.push((message.id().to_owned(), Instant::now()));
            called.iter().filter(|(id, _)| id == message.id()).count()
        };
        let attempt = u32::try_from(attempt).unwrap();
        let handled = (self.log.handler)(&mut transaction, message, attempt).await;
        handled.map_err(StepError::Handler)?;
        transaction.commit().await.map_err(StepError::Store)?;
        self.log.applied.lock().unwrap().push(message.id().to_owned());
        Ok(Handled::First)
    }
}

/// A running consumer.
struct Worker {
    ready: ConsumerReadiness,
    progress: sendoff_core::consumer::ConsumerProgress,
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<ConsumerCounters>>,
}

impl Worker {
    fn of(consumer: Consumer) -> Self {
        let (stop, stopped) = oneshot::channel();
        let (ready, progress) = (consumer.readiness(), consumer.progress());
        let task = tokio::spawn(consumer.run(async { drop(stopped.await) }));
        Self { ready, progress, stop, task }
    }

    async fn stop(self) -> ConsumerCounters {
        drop(self.stop);
        tokio::time::timeout(TIMEOUT, self.task).await.unwrap().unwrap().unwrap()
    }

    /// Simulates a killed process: nothing is acknowledged or released.
    async fn kill(self) {
        self.task.abort();
        let _ = self.task.await;
    }
}

async fn eventually<F>(what: &str, mut holds: impl FnMut() -> F)
where
    F: Future<Output = bool>,
{
    let begun = Instant::now();
    while !holds().await {
        assert!(begun.elapsed() < TIMEOUT, "it did not come: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
