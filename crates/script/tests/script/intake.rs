//! Ingestion from external SQS and NATS queues, on each store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use aws_sdk_sqs::types::MessageAttributeValue;
use sendoff_amazon::Credentials;
use sendoff_brokers::nats::{
    NatsOptions, NatsPublisher, NatsSubscription, SubscriptionOptions, read_external,
};
use sendoff_conformance::servers::{self, Calls};
use sendoff_core::consumer::{ConsumerStore, Delivery, Outstanding, Receipt, Subscription};
use sendoff_core::inbox::{ConsumerName, DeliveryQuery};
use sendoff_core::step::{ItemQuery, StepStore};
use sendoff_core::store::{OutboxAdmin, OutboxStore};
use sendoff_core::{Message, PublishError, Publisher, Result};
use sendoff_script::Tenant;
use sendoff_script::host::{
    ExternalQueue, Host, HostSettings, Intake, IntakeCounts, IntakeKind, Outgoing, Resident,
};
use sendoff_stores::dynamodb::{DynamoDbOptions, DynamoDbStore};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore};
use sendoff_stores::sqlite::{SqliteOptions, SqliteStore};
use tempfile::TempDir;
use tokio::sync::oneshot;

use crate::script::amazon::Aws;

/// A timeout that allows for a loaded machine but still catches a hang.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A running host with one tenant, whose script records each event.
pub(crate) struct Running {
    pub(crate) steps: Arc<dyn StepStore>,
    pub(crate) inbox: Arc<dyn ConsumerStore>,
    pub(crate) outbox: Arc<dyn OutboxAdmin>,
    pub(crate) counts: IntakeCounts,
    stop: Option<oneshot::Sender<()>>,
    task: tokio::task::JoinHandle<()>,
    _folder: TempDir,
}

/// Records an object's key, or a message's origin and contents.
const NOTE: &str = "function on_queue(ctx, ev)
    local what = ev.key
    if ev.body then
        what = table.concat({ ev.source, ev.id, ev.topic, ev.key or '-', ev.body }, ' ')
        what = what .. ' ' .. (ev.headers.colour or '-')
    end
    native.db.put('seen/' .. ctx.source .. '/' .. ctx.id, what)
    local times = (native.db.get('times') or 0) + 1
    native.db.put('times', times)
end";

#[derive(Debug)]
struct NoHttp;

#[async_trait]
impl Outgoing for NoHttp {
    async fn post(&self, _: &str, _: bool, _: &Message) -> Result<(), PublishError> {
        Err(PublishError::permanent("nothing leaves here"))
    }
}

/// Creates a migrated SQLite store for the host.
pub(crate) async fn sqlite() -> (TempDir, Arc<SqliteStore>) {
    let folder = tempfile::tempdir().unwrap();
    let options = SqliteOptions { create: true, ..SqliteOptions::default() };
    let store = SqliteStore::open(&folder.path().join("host.db"), options).unwrap();
    store.migrate().await.unwrap();
    (folder, Arc::new(store))
}

pub(crate) async fn postgres() -> (TempDir, Arc<PostgresStore>) {
    let url = servers::fresh_database().unwrap();
    let store = PostgresStore::new(&url, PostgresOptions::default()).unwrap();
    store.migrate().await.unwrap();
    (tempfile::tempdir().unwrap(), Arc::new(store))
}

pub(crate) async fn dynamodb() -> (TempDir, Arc<DynamoDbStore>) {
    let line = Calls::start().unwrap();
    let mut options = DynamoDbOptions::new(line.region(), "scripts");
    options.endpoint = Some(line.url());
    options.credentials = Some(Credentials::new("local", "local", None, None, "tests"));
    let store = DynamoDbStore::new(&options);
    store.migrate().await.unwrap();
    (tempfile::tempdir().unwrap(), Arc::new(store))
}

impl Running {
    pub(crate) fn start<S>(
        (folder, store): (TempDir, Arc<S>),
        script: &str,
        prepare: impl FnOnce(&mut Tenant),
        intake: Intake,
    ) -> Self
    where
        S: OutboxStore + OutboxAdmin + StepStore + ConsumerStore,
    {
        let scripts = folder.path().join("scripts");
        std::fs::create_dir(&scripts).unwrap();
        std::fs::write(scripts.join("default.lua"), script).unwrap();
        let mut tenant = Tenant::new("acme").unwrap();
        prepare(&mut tenant);
        let resident =
            Resident { tenant, scripts, watched: Default::default(), schedules: Vec::new() };
        let outgoing: Arc<dyn Outgoing> = Arc::new(NoHttp);
        let settings = HostSettings::default();
        let mut host =
            Host::new(store.clone(), vec![resident], &settings, &outgoing, |_| {}).unwrap();
        host.take_in(store.clone(), intake).unwrap();
        let counts = host.intake_counts();
        let (stop, stopped) = oneshot::channel::<()>();
        let task = tokio::spawn(async move {
            host.run(async move { drop(stopped.await) }).await.unwrap();
        });
        Self {
            steps: store.clone(),
            inbox: store.clone(),
            outbox: store,
            counts,
            stop: Some(stop),
            task,
            _folder: folder,
        }
    }

    /// Returns the events that the script recorded, and how often it ran.
    pub(crate) async fn seen(&self) -> (BTreeSet<String>, String) {
        let mut snapshot = self.steps.snapshot().await.unwrap();
        let query = ItemQuery { prefix: b"seen/".to_vec(), after: None, limit: 1_000 };
        let items = snapshot.items("acme", &query).await.unwrap();
        let times = snapshot.item("acme", b"times").await.unwrap();
        (
            items.into_iter().map(|item| item.value.trim_matches('"').to_owned()).collect(),
            times.map_or("0".to_owned(), |item| item.value),
        )
    }

    pub(crate) async fn until_seen(&self, count: usize) -> BTreeSet<String> {
        let begun = Instant::now();
        loop {
            let (seen, _) = self.seen().await;
            if seen.len() >= count {
                return seen;
            }
            assert!(begun.elapsed() < TIMEOUT, "{seen:?}");
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }

    /// Waits for `count` quarantined deliveries, and returns their ids and errors.
    pub(crate) async fn until_quarantined(&self, count: usize) -> Vec<(String, String)> {
        let begun = Instant::now();
        loop {
            let query = DeliveryQuery { consumer: None, id: None, after: 0, rows_max: 100 };
            let quarantined = self.inbox.quarantined_deliveries(&query).await.unwrap();
            if quarantined.len() >= count {
                return quarantined.into_iter().map(|one| (one.id, one.error.unwrap())).collect();
            }
            assert!(begun.elapsed() < TIMEOUT, "{} are quarantined", quarantined.len());
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }

    pub(crate) async fn stop(mut self) {
        drop(self.stop.take());
        tokio::time::timeout(TIMEOUT, &mut self.task).await.unwrap().unwrap();
    }
}

pub(crate) async fn until_empty(aws: &Aws, queue: &str) {
    let begun = Instant::now();
    while aws.waiting(queue).await > 0 {
        assert!(begun.elapsed() < TIMEOUT, "the queue is not empty");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn external_intake(subscription: Arc<dyn Subscription>, ordered: bool) -> Intake {
    let tenants: BTreeSet<String> = ["acme".to_owned()].into();
    Intake {
        name: ConsumerName::new("host-queue").unwrap(),
        subscription,
        ordered,
        kind: IntakeKind::Foreign(ExternalQueue { tenants, otherwise: None }),
    }
}

/// A subscription that drops the first acknowledgements.
#[derive(Debug)]
pub(crate) struct LossyAcks {
    pub(crate) to: Arc<dyn Subscription>,
    pub(crate) times: AtomicUsize,
}

#[async_trait]
impl Subscription for LossyAcks {
    fn address(&self) -> &str {
        self.to.address()
    }
    fn ack_wait(&self) -> Duration {
        self.to.ack_wait()
    }
    async fn next(&self, max: usize) -> Result<Vec<Delivery>> {
        self.to.next(max).await
    }
    async fn acknowledge(&self, receipt: &Receipt) -> Result<()> {
        let left = self.times.try_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1));
        if left.is_ok() {
            return Ok(());
        }
        self.to.acknowledge(receipt).await
    }
    async fn give_back(&self, receipt: &Receipt, after: Duration) -> Result<()> {
        self.to.give_back(receipt, after).await
    }
    async fn terminate(&self, receipt: &Receipt) -> Result<()> {
        self.to.terminate(receipt).await
    }
    async fn keep(&self, receipt: &Receipt) -> Result<()> {
        self.to.keep(receipt).await
    }
    async fn outstanding(&self) -> Result<Outstanding> {
        self.to.outstanding().await
    }
    async fn is_there(&self, position: u64) -> Result<bool> {
        self.to.is_there(position).await
    }
    async fn redelivers_for(&self) -> Result<Option<Duration>> {
        self.to.redelivers_for().await
    }
}

async fn send(aws: &Aws, queue: &str, body: &str, attributes: &[(&str, &str)]) -> String {
    let mut call = aws.sqs.send_message().queue_url(queue).message_body(body);
    for (name, value) in attributes {
        let value = MessageAttributeValue::builder().data_type("String").string_value(*value);
        call = call.message_attributes(*name, value.build().unwrap());
    }
    call.send().await.unwrap().message_id().unwrap().to_owned()
}

async fn messages_of_sqs<S>(store: (TempDir, Arc<S>))
where
    S: OutboxStore + OutboxAdmin + StepStore + ConsumerStore,
{
    let aws = Aws::new().await;
    let queue = aws.queue().await;
    let subscription = Arc::new(aws.subscription(Duration::from_secs(30)));
    let host = Running::start(store, NOTE, |_| {}, external_intake(subscription, false));
    let named =
        [("sendoff-source", "shop"), ("sendoff-id", "o-1"), ("sendoff-topic", "acme.orders")];
    send(
        &aws,
        &queue,
        "whole",
        &[&named[..], &[("sendoff-key", "ada"), ("colour", "red")]].concat(),
    )
    .await;
    let plain = send(&aws, &queue, "plain", &[("sendoff-topic", "acme.orders")]).await;
    let expected: BTreeSet<String> = [
        "shop o-1 acme.orders ada whole red".to_owned(),
        format!("sqs:{} {plain} acme.orders - plain -", aws.queue_name()),
    ]
    .into();
    assert_eq!(host.until_seen(2).await, expected);
    until_empty(&aws, &queue).await;
    assert_eq!(host.outbox.stats().await.unwrap().quarantined, 0);
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sqs_messages_become_events_on_sqlite() {
    messages_of_sqs(sqlite().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sqs_messages_become_events_on_postgres() {
    messages_of_sqs(postgres().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sqs_messages_become_events_on_dynamodb() {
    messages_of_sqs(dynamodb().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_whose_deletion_was_lost_is_delivered_again_and_applied_once() {
    let aws = Aws::new().await;
    let queue = aws.queue().await;
    let to = Arc::new(aws.subscription(Duration::from_secs(1)));
    let lossy = LossyAcks { to, times: AtomicUsize::new(2) };
    let lossy = Arc::new(lossy);
    let host = Running::start(sqlite().await, NOTE, |_| {}, external_intake(lossy.clone(), false));
    send(&aws, &queue, "one", &[("sendoff-topic", "acme.orders")]).await;
    until_empty(&aws, &queue).await;
    assert_eq!(lossy.times.load(Ordering::SeqCst), 0, "it was delivered three times");
    assert_eq!(host.until_seen(1).await.len(), 1);
    assert_eq!(host.seen().await.1, "1");
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unroutable_and_forged_messages_are_quarantined_with_a_reason() {
    let aws = Aws::new().await;
    let queue = aws.queue().await;
    let subscription = Arc::new(aws.subscription(Duration::from_secs(30)));
    let host = Running::start(sqlite().await, NOTE, |_| {}, external_intake(subscription, false));
    let unrouted = send(&aws, &queue, "x", &[]).await;
    let forged = [("sendoff-topic", "acme.$put"), ("sendoff-id", "forged")];
    send(&aws, &queue, "x", &forged).await;
    let posing = [("sendoff-source", "host.schedules"), ("sendoff-topic", "acme.orders")];
    let posing =
        send(&aws, &queue, "x", &[&posing[..], &[("sendoff-id", "posing")]].concat()).await;
    assert!(!posing.is_empty());
    let broken = send(&aws, &queue, "x", &[("sendoff-topic", "\u{7}")]).await;
    let quarantined = host.until_quarantined(4).await;
    let error = |id: &str| {
        let found = quarantined.iter().find(|(own, _)| own == id);
        found.map(|(_, error)| error.clone()).unwrap_or_default()
    };
    assert!(error(&unrouted).contains("not start with a tenant name"), "{quarantined:?}");
    assert!(error("forged").contains("reserved for the host"), "{quarantined:?}");
    assert!(error("posing").contains("host."), "{quarantined:?}");
    assert!(error(&broken).contains("topic"), "{quarantined:?}");
    until_empty(&aws, &queue).await;
    assert_eq!(host.seen().await.0.len(), 0);
    host.stop().await;
}

/// Creates a unique stream on the shared NATS server.
async fn stream() -> (String, String, async_nats::jetstream::Context) {
    let server = servers::nats().unwrap();
    let client = async_nats::connect(&server).await.unwrap();
    let context = async_nats::jetstream::new(client);
    let name = format!("HOST{:016x}", fastrand::u64(..));
    let config = async_nats::jetstream::stream::Config {
        name: name.clone(),
        subjects: vec![format!("{name}.>")],
        ..Default::default()
    };
    context.create_stream(config).await.unwrap();
    (format!("{server}/{name}"), name, context)
}

async fn messages_of_nats<S>(store: (TempDir, Arc<S>))
where
    S: OutboxStore + OutboxAdmin + StepStore + ConsumerStore,
{
    let (url, stream, context) = stream().await;
    let name = ConsumerName::new("host-queue").unwrap();
    let options = SubscriptionOptions {
        decode: read_external,
        ack_wait: Duration::from_secs(1),
        ..SubscriptionOptions::default()
    };
    let to = Arc::new(NatsSubscription::new(&url, &name, options).unwrap());
    let lossy = Arc::new(LossyAcks { to, times: AtomicUsize::new(1) });
    let tenants: BTreeSet<String> = ["acme".to_owned()].into();
    let mut intake = external_intake(lossy.clone(), true);
    intake.kind =
        IntakeKind::Foreign(ExternalQueue { tenants, otherwise: Some("acme".to_owned()) });
    let host = Running::start(store, NOTE, |_| {}, intake);
    let ours = Message::builder("shop", "acme.orders").id("o-1").key("ada").header("colour", "red");
    let publisher = NatsPublisher::new(&url, NatsOptions::default()).unwrap();
    publisher.publish(&ours.body("ours").build().unwrap()).await.unwrap();
    let sent = context.publish(format!("{stream}.news"), "theirs".into()).await.unwrap();
    sent.await.unwrap();
    let seen = host.until_seen(2).await;
    assert!(seen.contains("shop o-1 acme.orders ada ours red"), "{seen:?}");
    let theirs = seen.iter().find(|one| one.contains("theirs")).unwrap();
    assert!(theirs.starts_with(&format!("nats:{stream} 2-")), "{theirs}");
    assert!(theirs.ends_with(&format!(" acme.{stream}.news - theirs -")), "{theirs}");
    // The lost acknowledgement causes a redelivery.
    let begun = Instant::now();
    while lossy.to.outstanding().await.unwrap().messages > 0 {
        assert!(begun.elapsed() < TIMEOUT);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(host.seen().await.1, "2");
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nats_messages_are_applied_once_on_sqlite() {
    messages_of_nats(sqlite().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nats_messages_are_applied_once_on_postgres() {
    messages_of_nats(postgres().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nats_messages_are_applied_once_on_dynamodb() {
    messages_of_nats(dynamodb().await).await;
}
