//! Whatever subset of deliveries fails, the consumer handles every healthy key and loses nothing.
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::consumer::{
    BrokerBacklog, BrokerQueue, Checkpoint, Checkpoints, ConsumerSettings, Delivery,
    DeliveryContent, Handled, HandlerError, KeyOrder, Outstanding, Receipt, Step, StepError,
    Subscription,
};
use sendoff_core::inbox::{ConsumerName, DeliveryQuery, InboxAdmin, WhichDelivery};
use sendoff_core::memory::MemoryStore;
use sendoff_core::store::Which;
use sendoff_core::{Consumer, Error, ErrorKind, Message, PublishError, Result};
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const FAULTS: [&str; 4] = ["unavailable", "failed", "hang", "panic"];

#[derive(Debug)]
struct Stored {
    message: Message,
    delivered: u64,
    /// `None` while the consumer has it.
    due: Option<Instant>,
}

/// Redelivers before it delivers anything new, as JetStream does.
#[derive(Debug, Default)]
pub(crate) struct Broker(Mutex<BTreeMap<u64, Stored>>, AtomicU64, Trouble, Identity);

#[derive(Debug, Default)]
struct Identity {
    /// Replaces the usual queue.
    queue: Option<BrokerQueue>,
    checkpoints: Mutex<Option<Checkpoints>>,
}

#[derive(Debug, Default)]
struct Trouble {
    is_down: AtomicBool,
    refused: AtomicU64,
    deleted: AtomicU64,
    hides_backlog: AtomicBool,
    /// The unacknowledged messages of a reader that the store does not know.
    held_elsewhere: AtomicU64,
}

impl Trouble {
    fn connect(&self) -> Result<()> {
        if self.is_down.load(Ordering::Relaxed) {
            self.refused.fetch_add(1, Ordering::Relaxed);
            return Err(Error::new(ErrorKind::Unreachable, "connecting"));
        }
        Ok(())
    }
}

impl Broker {
    pub(crate) fn with_queue(queue: BrokerQueue) -> Self {
        let identity = Identity { queue: Some(queue), ..Identity::default() };
        Self(Mutex::default(), AtomicU64::default(), Trouble::default(), identity)
    }

    /// A checkpoint of the reader that started last.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        self.3.checkpoints.lock().unwrap().as_ref().unwrap().lasting("position")
    }

    pub(crate) fn hold_elsewhere(&self, count: u64) {
        self.2.held_elsewhere.store(count, Ordering::Relaxed);
    }

    pub(crate) fn delete_unread(&self, count: u64) {
        self.2.deleted.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn hide_backlog(&self, is_hidden: bool) {
        self.2.hides_backlog.store(is_hidden, Ordering::Relaxed);
    }

    pub(crate) fn send(&self, message: Message) {
        let stored = Stored { message, delivered: 0, due: Some(Instant::now()) };
        self.0.lock().unwrap().insert(self.1.fetch_add(1, Ordering::Relaxed), stored);
    }

    /// How many messages wait for a consumer, and how many a consumer holds.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let all = self.0.lock().unwrap();
        let waiting = all.values().filter(|stored| stored.due.is_some()).count();
        (waiting, all.len() - waiting)
    }

    pub(crate) fn most_deliveries(&self) -> Option<u64> {
        self.0.lock().unwrap().values().map(|stored| stored.delivered).max()
    }
}

#[async_trait]
impl Subscription for Broker {
    fn address(&self) -> &str {
        "memory:"
    }

    fn queues(&self) -> Vec<BrokerQueue> {
        let mut queue = BrokerQueue::new("shop".to_owned(), vec!["memory".to_owned()]);
        queue.is_named = true;
        vec![self.3.queue.clone().unwrap_or(queue)]
    }

    fn use_checkpoints(&self, checkpoints: Checkpoints) {
        *self.3.checkpoints.lock().unwrap() = Some(checkpoints);
    }

    fn ack_wait(&self) -> Duration {
        SECOND * 30
    }

    async fn next(&self, max: usize) -> Result<Vec<Delivery>> {
        self.2.connect()?;
        sleep(SECOND / 50).await;
        let (mut all, now) = (self.0.lock().unwrap(), Instant::now());
        let due = all.iter_mut().filter(|(_, one)| one.due.is_some_and(|due| due <= now));
        let deliveries = due.take(max).map(|(position, one)| {
            (one.delivered, one.due) = (one.delivered + 1, None);
            Delivery {
                position: *position,
                delivered: one.delivered,
                receipt: Receipt(position.to_string()),
                content: DeliveryContent::Message(one.message.clone()),
            }
        });
        Ok(deliveries.collect())
    }

    async fn acknowledge(&self, receipt: &Receipt) -> Result<()> {
        self.0.lock().unwrap().remove(&receipt.0.parse().unwrap());
        Ok(())
    }

    async fn give_back(&self, receipt: &Receipt, after: Duration) -> Result<()> {
        let mut all = self.0.lock().unwrap();
        all.get_mut(&receipt.0.parse().unwrap()).unwrap().due = Some(Instant::now() + after);
        Ok(())
    }

    async fn terminate(&self, receipt: &Receipt) -> Result<()> {
        self.acknowledge(receipt).await
    }

    async fn keep(&self, _: &Receipt) -> Result<()> {
        Ok(())
    }

    async fn outstanding(&self) -> Result<Outstanding> {
        self.2.connect()?;
        let messages = self.0.lock().unwrap().values().filter(|one| one.delivered > 0).count();
        let messages = messages as u64 + self.2.held_elsewhere.load(Ordering::Relaxed);
        Ok(Outstanding { messages, up_to: u64::MAX, more: false })
    }

    async fn is_there(&self, position: u64) -> Result<bool> {
        Ok(self.0.lock().unwrap().contains_key(&position))
    }

    async fn redelivers_for(&self) -> Result<Option<Duration>> {
        Ok(None)
    }

    async fn backlog(&self) -> Result<BrokerBacklog> {
        if self.2.hides_backlog.load(Ordering::Relaxed) {
            return Err(Error::new(ErrorKind::Denied, "describing the queue"));
        }

        let mut backlog = BrokerBacklog::default();
        backlog.deleted = self.2.deleted.load(Ordering::Relaxed);
        Ok(backlog)
    }
}

/// Fails each message in the way that its topic names, and records the others.
#[derive(Debug, Default)]
struct ByTopic(Mutex<Vec<Message>>);

#[async_trait]
impl Step for ByTopic {
    async fn handle(&self, _: &ConsumerName, message: &Message) -> Result<Handled, StepError> {
        match message.topic() {
            "unavailable" => Err(StepError::Store(Error::new(ErrorKind::Timeout, "locking a row"))),
            "failed" => Err(StepError::Handler(HandlerError::retry("as planned"))),
            "hang" => std::future::pending().await,
            "panic" => std::panic::resume_unwind(Box::new(())),
            _ => {
                self.0.lock().unwrap().push(message.clone());
                Ok(Handled::First)
            }
        }
    }
}

async fn healthy_keys_drain(seed: usize) {
    fastrand::seed(seed as u64);
    let order = [KeyOrder::Kept, KeyOrder::Free][seed % 2];
    let kind = seed / 2 % (FAULTS.len() + 1);
    let faults = FAULTS.get(kind..=kind).unwrap_or(&FAULTS);
    let (broker, step) = (Arc::new(Broker::default()), Arc::new(ByTopic::default()));
    let (bad, mut blocked, mut healthy) = (fastrand::u64(8..50), HashSet::new(), Vec::new());
    for n in 0..bad + 30 {
        let (fails, key) = (n < bad || fastrand::u8(..10) == 0, fastrand::u8(..60));
        let topic = if fails { faults[fastrand::usize(..faults.len())] } else { "good" };
        let message = Message::builder("test", topic).id(format!("{n:03}")).key(key.to_string());
        let message = message.build().unwrap();
        blocked.extend((fails && order == KeyOrder::Kept).then_some(key));
        healthy.extend((!fails && !blocked.contains(&key)).then(|| message.clone()));
        broker.send(message);
    }
    let settings = ConsumerSettings { order, window: 16, ..ConsumerSettings::default() };
    let (name, store) = (ConsumerName::new("test").unwrap(), Arc::new(MemoryStore::new()));
    let consumer = Consumer::new(&name, broker, store, step.clone(), settings).unwrap();
    let run = consumer.run(async {
        while step.0.lock().unwrap().len() < healthy.len() {
            sleep(SECOND).await;
        }
    });
    assert!(timeout(SECOND * 900, run).await.is_ok(), "seed {seed}, {order:?}, {faults:?}");
    let mut handled = step.0.lock().unwrap().clone();
    for messages in [&mut handled, &mut healthy] {
        messages.sort_by(|a, b| match order {
            KeyOrder::Kept => a.key().cmp(&b.key()),
            KeyOrder::Free => a.id().cmp(b.id()),
        });
    }
    assert_eq!(handled, healthy, "seed {seed}");
}

#[tokio::test(start_paused = true)]
async fn every_healthy_key_drains_whatever_else_fails() {
    let seeds = if std::env::var_os("SENDOFF_TEST_FULL").is_some() { 300 } else { 30 };
    for seed in 0..seeds {
        healthy_keys_drain(seed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_is_down_is_asked_with_a_backoff() {
    let broker = Arc::new(Broker::default());
    let step = Arc::new(ByTopic::default());
    let name = ConsumerName::new("test").unwrap();
    let store = Arc::new(MemoryStore::new());
    let settings = ConsumerSettings::default();
    let consumer = Consumer::new(&name, broker.clone(), store, step.clone(), settings).unwrap();

    let outage = async {
        sleep(SECOND).await;
        broker.2.is_down.store(true, Ordering::Relaxed);
        broker.send(Message::builder("test", "good").build().unwrap());
        sleep(SECOND * 60).await;

        broker.2.is_down.store(false, Ordering::Relaxed);
        sleep(SECOND * 5).await;
    };
    consumer.run(outage).await.unwrap();

    let refused = broker.2.refused.load(Ordering::Relaxed);
    assert!((30..90).contains(&refused), "{refused} calls in a minute");
    assert_eq!(step.0.lock().unwrap().len(), 1);
}

/// Rejects every message while it is `None`, and records them afterwards.
#[derive(Debug, Default)]
struct Rejecting(Mutex<Option<Vec<Message>>>);

#[async_trait]
impl Step for Rejecting {
    async fn handle(&self, _: &ConsumerName, message: &Message) -> Result<Handled, StepError> {
        let mut handled = self.0.lock().unwrap();
        let rejected = || StepError::Handler(HandlerError::permanent("too early"));
        handled.as_mut().ok_or_else(rejected)?.push(message.clone());
        Ok(Handled::First)
    }
}

#[tokio::test(start_paused = true)]
async fn messages_that_share_an_id_all_survive_quarantine_and_return_unchanged() {
    let (broker, step) = (Arc::new(Broker::default()), Arc::new(Rejecting::default()));
    let draft = Message::builder("test", "acks").id("€".repeat(85)).header("h", "v");
    let sent = ["a", "b", "c"].map(|body| draft.clone().body(body).build().unwrap());
    sent.iter().cycle().take(6).for_each(|message| broker.send(message.clone()));
    let (name, store) = (ConsumerName::new("test").unwrap(), Arc::new(MemoryStore::new()));
    let settings = ConsumerSettings::default();
    let consumer = Consumer::new(&name, broker, store.clone(), step.clone(), settings).unwrap();
    let all = WhichDelivery { consumer: None, which: Which::All };
    let operator = async {
        for is_repaired in [false, true] {
            sleep(SECOND * 60).await;
            *step.0.lock().unwrap() = is_repaired.then(Vec::new);
            assert_eq!(store.requeue_deliveries(&all).await.unwrap(), 3);
        }
        sleep(SECOND * 60).await;
    };
    consumer.run(operator).await.unwrap();
    let mut handled = step.0.lock().unwrap().take().unwrap();
    handled.sort_by(|a, b| a.body().cmp(b.body()));
    assert_eq!(handled, sent);
    let page = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
    assert_eq!(store.quarantined_deliveries(&page).await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_quarantined_error_lacks_the_values_of_the_body() {
    let (broker, step) = (Arc::new(Broker::default()), Arc::new(Rejecting::default()));
    broker.send(Message::builder("test", "acks").body("7,early").build().unwrap());
    let (name, store) = (ConsumerName::new("test").unwrap(), Arc::new(MemoryStore::new()));
    let settings = ConsumerSettings::default();
    let consumer = Consumer::new(&name, broker, store.clone(), step, settings).unwrap();

    consumer.run(sleep(SECOND * 60)).await.unwrap();

    let page = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
    let quarantined = store.quarantined_deliveries(&page).await.unwrap();
    assert_eq!(quarantined[0].error.as_deref(), Some("permanent: too ..."));
}

/// Unavailable until `up_at`. Records when it was called.
#[derive(Debug)]
struct Recovering {
    up_at: Instant,
    pause: Duration,
    calls: Mutex<Vec<Instant>>,
}

#[async_trait]
impl Step for Recovering {
    async fn handle(&self, _: &ConsumerName, _: &Message) -> Result<Handled, StepError> {
        self.calls.lock().unwrap().push(Instant::now());
        if Instant::now() < self.up_at {
            return Err(StepError::Handler(HandlerError::unavailable("it is down", self.pause)));
        }
        Ok(Handled::First)
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_reported_and_costs_no_attempts() {
    for (order, pause) in [
        (KeyOrder::Kept, Duration::ZERO),
        (KeyOrder::Free, Duration::ZERO),
        (KeyOrder::Kept, SECOND * 20),
    ] {
        let broker = Arc::new(Broker::default());
        for n in 0..40 {
            broker.send(Message::builder("test", "t").key(n.to_string()).build().unwrap());
        }
        let up_at = Instant::now() + SECOND * 120;
        let step = Arc::new(Recovering { up_at, pause, calls: Mutex::default() });
        let settings =
            ConsumerSettings { order, window: 16, attempts_max: Some(1), ..Default::default() };
        let (name, store) = (ConsumerName::new("test").unwrap(), Arc::new(MemoryStore::new()));
        let consumer = Consumer::new(&name, broker.clone(), store, step.clone(), settings).unwrap();
        let progress = consumer.progress();
        let run = consumer.run(async {
            sleep(SECOND * 110).await;
            assert_eq!(progress.status().outage.as_deref(), Some("it is down"));
            assert!(progress.is_ready());
            let redelivered = broker.0.lock().unwrap().values().any(|one| one.delivered > 1);
            assert!(order == KeyOrder::Kept || !redelivered, "SQS would dead-letter them");
            sleep(SECOND * 60).await;
        });
        let counters = run.await.unwrap();
        assert_eq!((counters.handled, counters.quarantined), (40, 0), "{order:?}");
        assert_eq!(progress.status().outage, None);
        let mut rounds = step.calls.lock().unwrap().clone();
        rounds.retain(|at| *at < up_at);
        assert!(rounds.len() < 2_000, "{} calls during the outage", rounds.len());
        rounds.dedup();
        assert!(rounds.windows(2).all(|pair| pair[1] - pair[0] >= pause));
    }
}

#[derive(Debug)]
struct Forwarding(PublishError);

#[async_trait]
impl Step for Forwarding {
    async fn handle(&self, _: &ConsumerName, _: &Message) -> Result<Handled, StepError> {
        Err(StepError::Handler(HandlerError::unpublished(self.0.clone())))
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_message_is_quarantined_with_its_targets_reason() {
    for (error, reason) in [
        (PublishError::too_large("413"), "too_large"),
        (PublishError::permanent("422"), "permanent"),
    ] {
        let broker = Arc::new(Broker::default());
        broker.send(Message::builder("test", "orders").build().unwrap());

        let name = ConsumerName::new("test").unwrap();
        let store = Arc::new(MemoryStore::new());
        let step = Arc::new(Forwarding(error));
        let consumer =
            Consumer::new(&name, broker, store.clone(), step, ConsumerSettings::default());
        consumer.unwrap().run(sleep(SECOND * 60)).await.unwrap();

        let query = DeliveryQuery { rows_max: 1, ..DeliveryQuery::default() };
        assert_eq!(store.quarantined_deliveries(&query).await.unwrap()[0].reason, reason);
    }
}

/// Loses its connection inside the handler, as often as the message's topic says.
#[derive(Debug, Default)]
struct Disconnecting(Mutex<BTreeMap<String, u32>>);

#[async_trait]
impl Step for Disconnecting {
    async fn handle(&self, _: &ConsumerName, message: &Message) -> Result<Handled, StepError> {
        let mut calls = self.0.lock().unwrap();
        let calls = calls.entry(message.topic().to_owned()).or_default();
        *calls += 1;
        if *calls > message.topic().parse::<u32>().unwrap() {
            return Ok(Handled::First);
        }

        let lost = HandlerError::retry("connection reset");
        Err(StepError::of_handler(lost, "handling", |_| Some(ErrorKind::Unreachable)))
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_a_handler_loses_again_uses_an_attempt() {
    let broker = Arc::new(Broker::default());
    for disconnects in ["2", "1"] {
        broker.send(Message::builder("test", disconnects).key("ada").build().unwrap());
    }

    let name = ConsumerName::new("test").unwrap();
    let store = Arc::new(MemoryStore::new());
    let step = Arc::new(Disconnecting::default());
    let settings = ConsumerSettings { attempts_max: Some(1), ..ConsumerSettings::default() };
    let consumer = Consumer::new(&name, broker, store.clone(), step, settings).unwrap();
    let counters = consumer.continue_after_quarantine().run(sleep(SECOND * 60)).await.unwrap();
    assert_eq!(counters.handled, 1);

    let page = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
    let entries = store.quarantined_deliveries(&page).await.unwrap();
    assert!(entries.iter().map(|entry| &entry.topic).eq(["2"]));
}

/// Rejects the topic `rejected`, fails each message of the topic `flaky` once, and records the others' ids.
#[derive(Debug, Default)]
struct Choosy {
    failed: Mutex<HashSet<String>>,
    applied: Mutex<String>,
}

#[async_trait]
impl Step for Choosy {
    async fn handle(&self, _: &ConsumerName, message: &Message) -> Result<Handled, StepError> {
        match message.topic() {
            "rejected" => Err(StepError::Handler(HandlerError::permanent("never"))),
            "flaky" if self.failed.lock().unwrap().insert(message.id().to_owned()) => {
                Err(StepError::Handler(HandlerError::retry("not yet")))
            }
            _ => {
                self.applied.lock().unwrap().push_str(message.id());
                Ok(Handled::First)
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_quarantined_message_holds_its_key_across_a_restart_until_it_is_discarded() {
    let broker = Arc::new(Broker::default());
    let store = Arc::new(MemoryStore::new());
    let step = Arc::new(Choosy::default());
    let send = |id: &str, topic: &str, key: &str| {
        broker.send(Message::builder("test", topic).id(id).key(key).build().unwrap());
    };
    let applied_after_a_run = async || {
        let name = ConsumerName::new("test").unwrap();
        let settings = ConsumerSettings::default();
        let consumer = Consumer::new(&name, broker.clone(), store.clone(), step.clone(), settings);
        consumer.unwrap().run(sleep(SECOND * 60)).await.unwrap();
        std::mem::take(&mut *step.applied.lock().unwrap())
    };
    let all = WhichDelivery { consumer: None, which: Which::All };

    send("1", "rejected", "ada");
    send("2", "flaky", "ada");
    send("3", "good", "bob");
    assert_eq!(applied_after_a_run().await, "3");
    assert_eq!(broker.counts(), (0, 0));

    send("4", "good", "ada");
    assert_eq!(store.requeue_deliveries(&all).await.unwrap(), 1);
    assert_eq!(applied_after_a_run().await, "");

    assert_eq!(store.discard_deliveries(&all).await.unwrap(), 1);
    send("5", "good", "ada");
    assert_eq!(applied_after_a_run().await, "245");
}
