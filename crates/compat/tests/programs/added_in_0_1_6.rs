//! A subscriber that receives from the application's own broker, a message's status, and a
//! schedule with a capped period.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use sendoff::backend::{Options, Store};
use sendoff::consumer::{
    BrokerBacklog, Delivery, DeliveryContent, HandlerError, Outstanding, Receipt, Subscription,
};
use sendoff::schedule::{Schedule, Tick};
use sendoff::store::delivery::{SubscriberState, SubscriberStatus};
use sendoff::time::Timestamp;
use sendoff::worker::{
    self, Completion, DeliveryStatus, HandlingState, HandlingStatus, Subscriber, message_status,
};
use sendoff::{Message, Result, Worker};
use tokio::sync::watch;

const PATIENCE: Duration = Duration::from_secs(120);

/// A broker that delivers each of its messages once.
#[derive(Debug)]
struct Mailbox {
    unread: Mutex<VecDeque<Delivery>>,
    unacknowledged: Mutex<BTreeSet<String>>,
}

impl Mailbox {
    fn with(topics_and_ids: &[(&str, &str)]) -> Self {
        let deliveries = (1..).zip(topics_and_ids).map(|(position, &(topic, id))| {
            let message = Message::builder("shop", topic).id(id).key("k").build().unwrap();
            Delivery {
                position,
                delivered: 1,
                receipt: Receipt(position.to_string()),
                content: DeliveryContent::Message(message),
            }
        });
        Self { unread: Mutex::new(deliveries.collect()), unacknowledged: Mutex::default() }
    }
}

#[async_trait]
impl Subscription for Mailbox {
    fn address(&self) -> &'static str {
        "mailbox:"
    }

    fn ack_wait(&self) -> Duration {
        PATIENCE
    }

    async fn next(&self, max: usize) -> Result<Vec<Delivery>> {
        tokio::time::sleep(Duration::from_millis(10)).await;

        let mut unread = self.unread.lock().unwrap();
        let count = max.min(unread.len());
        let deliveries: Vec<_> = unread.drain(..count).collect();

        let receipts = deliveries.iter().map(|delivery| delivery.receipt.0.clone());
        self.unacknowledged.lock().unwrap().extend(receipts);
        Ok(deliveries)
    }

    async fn acknowledge(&self, receipt: &Receipt) -> Result<()> {
        self.unacknowledged.lock().unwrap().remove(&receipt.0);
        Ok(())
    }

    async fn give_back(&self, receipt: &Receipt, _after: Duration) -> Result<()> {
        panic!("{receipt:?} was given back");
    }

    async fn terminate(&self, receipt: &Receipt) -> Result<()> {
        self.acknowledge(receipt).await
    }

    async fn keep(&self, _receipt: &Receipt) -> Result<()> {
        Ok(())
    }

    async fn outstanding(&self) -> Result<Outstanding> {
        let messages = self.unacknowledged.lock().unwrap().len() as u64;
        let more = !self.unread.lock().unwrap().is_empty();
        Ok(Outstanding { messages, up_to: u64::MAX, more })
    }

    async fn is_there(&self, _position: u64) -> Result<bool> {
        Ok(true)
    }

    async fn redelivers_for(&self) -> Result<Option<Duration>> {
        Ok(Some(PATIENCE))
    }

    async fn backlog(&self) -> Result<BrokerBacklog> {
        Ok(BrokerBacklog::of(self.unread.lock().unwrap().len() as u64))
    }
}

async fn open(folder: &tempfile::TempDir) -> Result<Store> {
    let path = folder.path().join("shop.db");
    std::fs::File::create(&path).unwrap();

    let url = format!("sqlite:{}", path.display());
    let store = sendoff::store_drivers().open(&url, &Options::default())?;
    store.admin().migrate().await?;
    Ok(store)
}

#[tokio::test]
async fn a_subscriber_receives_from_a_broker() -> Result<()> {
    let folder = tempfile::tempdir().unwrap();
    let store = open(&folder).await?;
    let mailbox = Arc::new(Mailbox::with(&[
        ("orders", "first"),
        ("orders", "first"),
        ("mail", "other-topic"),
        ("orders", "garbled"),
    ]));

    let (record, mut handled) = watch::channel(Vec::new());
    let handler = move |delivery: worker::Delivery, _: Completion| {
        let id = delivery.message.id().to_owned();
        record.send_modify(|all| all.push(id.clone()));
        async move { if id == "garbled" { Err(HandlerError::permanent("no amount")) } else { Ok(()) } }
    };
    let billing = Subscriber::without_transaction("billing", ["orders"], handler)?;
    let worker = Worker::builder(&store)?
        .subscribe(billing.broker(mailbox.clone()))
        .intake_backlog_max(100)
        .build()?;

    let finished = async { drop(handled.wait_for(|all| all.len() >= 2).await) };
    tokio::time::timeout(PATIENCE, Box::pin(worker.run(finished))).await.unwrap();
    assert_eq!(*handled.borrow(), ["first", "garbled"]);
    assert_eq!(mailbox.outstanding().await?.messages, 0);

    let HandlingStatus { state, attempts, error, subscribers, .. } =
        message_status(&store, "shop", "first").await?;
    assert_eq!((state.as_str(), attempts, error), ("handled", 1, None));
    let DeliveryStatus { subscriber, state, .. } = &subscribers[0];
    assert_eq!((subscriber.as_str(), *state), ("billing", HandlingState::Handled));
    assert_eq!(message_status(&store, "shop", "garbled").await?.state, HandlingState::Quarantined);
    assert_eq!(message_status(&store, "shop", "never-sent").await?.state, HandlingState::Unknown);

    assert!(worker::subscribers(&store).await?.topics.contains_key("billing"));
    assert!(worker::remove_subscriber(&store, "billing").await?);
    let statuses = SubscriberStatus::read(&*store.deliveries()?, 100).await?;
    assert_eq!(statuses[0].state(), SubscriberState::Removed);
    Ok(())
}

#[tokio::test]
async fn a_worker_without_ticks_runs_a_tick_that_it_is_given() -> Result<()> {
    let folder = tempfile::tempdir().unwrap();
    let store = open(&folder).await?;

    let january: Timestamp = "2026-01-31T00:00:00Z".parse().unwrap();
    let february: Timestamp = "2026-02-28T00:00:00Z".parse().unwrap();
    let month_ends = Schedule::cron("0 0 L * *")?;
    assert_eq!(month_ends.next_after(january), Some(february));

    let (record, mut ticks) = watch::channel(Vec::new());
    let handler = move |delivery: worker::Delivery, _: Completion| {
        record.send_modify(|all| all.push(delivery.is_tick()));
        async { Ok(()) }
    };
    let report = Subscriber::scheduled_without_transaction("report", month_ends, handler)?;
    let worker = Worker::builder(&store)?
        .subscribe(report.period_max(Duration::from_hours(31 * 24)))
        .without_ticks()
        .build()?;
    worker.register().await?;
    worker::run_tick(&store, "report", Tick::new(february, january)).await?;

    let finished = async { drop(ticks.wait_for(|all| !all.is_empty()).await) };
    tokio::time::timeout(PATIENCE, Box::pin(worker.run(finished))).await.unwrap();
    assert_eq!(*ticks.borrow(), [true]);
    Ok(())
}
