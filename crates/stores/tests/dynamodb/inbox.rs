//! The inbox suite on DynamoDB, and how admissions commit and expire there.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_conformance::inbox::{OpenTransaction, Store, Subject};
use sendoff_core::inbox::{
    ClaimAdmin, ConsumerName, INBOX_KEEP_DEFAULT, InboxAdmin, QuarantineEntry, WhichDelivery,
};
use sendoff_core::step::{Handled, Step, StepEnd, StepStore};
use sendoff_core::store::{OutboxAdmin, QuarantineReason, Which};
use sendoff_core::time::Clock;
use sendoff_core::{Error, ErrorKind, Message, Result};

use crate::dynamodb::fixture::{Fixture, pending};

const HOUR: Duration = Duration::from_secs(3_600);

/// A table, for the suite.
struct Table(Fixture);

#[async_trait]
impl Subject for Table {
    async fn empty() -> Result<Self> {
        Ok(Self(Fixture::bare(Clock::manual())))
    }

    async fn open(&self) -> Result<Arc<dyn Store>> {
        Ok(Arc::new(self.0.open().await))
    }

    async fn begin(&self) -> Result<Box<dyn OpenTransaction>> {
        Err(Error::invalid("opening a transaction", "DynamoDB lends out none"))
    }

    async fn admit(&self, consumer: &ConsumerName, message: &Message) -> Result<bool> {
        let ended = self.0.open().await.commit(&admission(consumer, message)).await?;
        Ok(ended == StepEnd::Committed)
    }

    async fn age(&self, by: Duration) -> Result<()> {
        self.0.clock.advance(by);
        Ok(())
    }
}

sendoff_conformance::inbox_suite!(Table, without: [Transactions, Sweeps]);

#[tokio::test]
async fn a_checkpoint_is_kept_until_it_expires() -> sendoff_core::Result<()> {
    sendoff_conformance::inbox::checkpoint::a_checkpoint_is_kept_until_it_expires::<Table>().await
}

fn billing() -> ConsumerName {
    ConsumerName::new("billing").unwrap()
}

fn message(id: &str, body: impl Into<Vec<u8>>) -> Message {
    Message::builder("shop", "acme.orders").id(id).body(body.into()).build().unwrap()
}

/// Builds the step that a host's intake commits, with the admission only.
fn admission(consumer: &ConsumerName, message: &Message) -> Step {
    let handled = Handled {
        consumer: consumer.as_str().to_owned(),
        source: message.source().to_owned(),
        id: message.id().to_owned(),
    };
    Step { handled: Some(handled), ..Step::default() }
}

#[tokio::test]
async fn a_message_and_its_admission_are_one_commit() {
    let fixture = Fixture::new().await;
    let store = fixture.open().await;
    let taken_in = |id: &str| {
        let delivered = message(id, "x");
        Step { messages: vec![delivered.clone()], ..admission(&billing(), &delivered) }
    };
    assert_eq!(store.commit(&taken_in("1")).await.unwrap(), StepEnd::Committed);
    assert_eq!(pending(&store).await, 1);
    assert_eq!(store.commit(&taken_in("1")).await.unwrap(), StepEnd::Repeated);
    assert_eq!(pending(&store).await, 1, "it was taken in before");
    // A message that cannot be sent undoes the admission too.
    store.send_all(&[message("2", "x")]).await.unwrap();
    let error = store.commit(&taken_in("2")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Duplicate, "{error}");
    let alone = admission(&billing(), &message("2", "x"));
    assert_eq!(store.commit(&alone).await.unwrap(), StepEnd::Committed);
}

#[tokio::test]
async fn expired_rows_are_ignored_before_dynamodb_deletes_them() {
    let fixture = Fixture::new().await;
    let store = fixture.open().await;
    store.set_inbox_retention(2 * HOUR).await.unwrap();
    let admits = async |id: &str| {
        let step = admission(&billing(), &message(id, ""));
        store.commit(&step).await.unwrap() == StepEnd::Committed
    };
    assert!(admits("old").await);
    store.remember(&billing(), "done").await.unwrap();
    fixture.clock.advance(HOUR);
    assert!(admits("young").await);
    assert!(!admits("old").await && store.seen(&billing(), "done").await.unwrap());
    fixture.clock.advance(HOUR);
    assert!(admits("old").await, "it is new again");
    assert!(!admits("young").await);
    assert!(!store.seen(&billing(), "done").await.unwrap());
    assert!(store.claim(&billing(), "done", HOUR).await.unwrap().is_some());
    assert_eq!(store.sweep_inbox(100).await.unwrap(), 0);
}

#[tokio::test]
async fn a_running_host_applies_a_new_retention_within_a_minute() {
    let fixture = Fixture::new().await;
    let (host, admin) = (fixture.open().await, fixture.open().await);
    let first = admission(&billing(), &message("1", ""));
    host.commit(&first).await.unwrap();
    admin.set_inbox_retention(2 * INBOX_KEEP_DEFAULT).await.unwrap();
    fixture.clock.advance(Duration::from_secs(61));
    let second = admission(&billing(), &message("2", ""));
    host.commit(&second).await.unwrap();
    fixture.clock.advance(INBOX_KEEP_DEFAULT);
    assert_eq!(host.commit(&first).await.unwrap(), StepEnd::Committed);
    assert_eq!(host.commit(&second).await.unwrap(), StepEnd::Repeated);
}

#[tokio::test]
async fn a_large_body_is_quarantined_whole_and_deleted_with_its_message() {
    let fixture = Fixture::new().await;
    let store = fixture.open().await;
    let quarantined = |byte: u8| QuarantineEntry {
        consumer: billing(),
        message: message("1", vec![byte; 700_000]),
        reason: QuarantineReason::Permanent,
        error: "no".to_owned(),
        attempts: 1,
    };
    store.set_aside(&quarantined(1)).await.unwrap();
    store.set_aside(&quarantined(2)).await.unwrap();
    let all = WhichDelivery { consumer: None, which: Which::All };
    assert_eq!(store.requeue_deliveries(&all).await.unwrap(), 1);
    let requeued = store.requeued_deliveries(&billing(), 0, 10).await.unwrap();
    assert_eq!(requeued[0].message, quarantined(2).message);
    assert_eq!(store.discard_deliveries(&all).await.unwrap(), 1);
    assert!(store.requeued_deliveries(&billing(), 0, 10).await.unwrap().is_empty());
    assert_eq!(fixture.rows().await, 0, "nothing of it is left");
}

#[cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#[tokio::test]
async fn headers_that_exceed_an_item_are_left_out_of_the_quarantine() {
    use sendoff_core::Consumer;
    use sendoff_core::consumer::ConsumerSettings;
    use sendoff_core::inbox::DeliveryQuery;
    use sendoff_core::message::Limits;

    use crate::fake_broker::{FakeBroker, Rejecting};
    use crate::schedules::until;

    let fixture = Fixture::new().await;
    let store = Arc::new(fixture.open().await);
    let with_header = |kib: usize| {
        let draft = Message::builder("shop", "acme.orders").key("ada").limits(Limits::UNBOUNDED);
        draft.header("note", "x".repeat(kib << 10)).body("kept").build().unwrap()
    };

    let broker = FakeBroker::with(&[with_header(401), with_header(390)]);
    let settings = ConsumerSettings::default();
    let consumer =
        Consumer::new(&billing(), broker.clone(), store.clone(), Arc::new(Rejecting), settings);
    let consumer = consumer.unwrap().continue_after_quarantine();
    consumer.run(until(|| async { broker.is_empty() })).await.unwrap();

    let query = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
    let entries = store.quarantined_deliveries(&query).await.unwrap();
    let kept = entries.iter().map(|entry| (entry.headers.get("note").is_some(), entry.body_bytes));
    assert!(kept.eq([(false, 4), (true, 4)]));

    // The first entry's reason is `undecodable`, which does not keep it from being requeued.
    let all = WhichDelivery { consumer: None, which: Which::All };
    assert_eq!(store.requeue_deliveries(&all).await.unwrap(), 2);
}

#[tokio::test]
async fn a_consumer_that_must_hold_keys_handles_no_message_with_a_key() {
    use sendoff_core::consumer::{Consumer, ConsumerSettings};

    use crate::fake_broker::{FakeBroker, Rejecting};
    use crate::schedules::until;

    let fixture = Fixture::new().await;
    let store = Arc::new(fixture.open().await);
    let broker =
        FakeBroker::with(&[Message::builder("shop", "orders").key("ada").build().unwrap()]);

    let settings = ConsumerSettings::default();
    let consumer =
        Consumer::new(&billing(), broker.clone(), store, Arc::new(Rejecting), settings).unwrap();
    let progress = consumer.progress();
    let has_refused = until(|| async { progress.status().counters.store_failures > 0 });

    assert_eq!(consumer.run(has_refused).await.unwrap().quarantined, 0);
    assert!(!broker.is_empty());
}

#[tokio::test]
async fn each_table_owns_its_groups_under_an_id_of_its_own() {
    let (one, other) = (Fixture::new().await, Fixture::new().await);
    let id = one.open().await.database_id().await.unwrap().unwrap();

    assert_eq!(one.open().await.database_id().await.unwrap().unwrap(), id);
    assert_ne!(other.open().await.database_id().await.unwrap().unwrap(), id);
}
