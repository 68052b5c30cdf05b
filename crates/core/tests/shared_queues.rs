//! Subscribers that read one queue, and the records that become no delivery, in virtual time.
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::barrier::members::Removal;
use sendoff_core::consumer::{BrokerQueue, Subscription};
use sendoff_core::inbox::{ConsumerName, DeliveryQuery, WhichDelivery};
use sendoff_core::memory::MemoryStore;
use sendoff_core::store::delivery::{IntakeStatus, SubscriberState, SubscriberStatus};
use sendoff_core::store::{PauseScope, Which};
use sendoff_core::time::Clock;
use sendoff_core::worker::{Subscriber, WorkerBuilder, remove_subscriber};
use sendoff_core::{Limits, Message, Worker};
use tokio::time::sleep;

use crate::consumer::Broker;

const A_WHILE: Duration = Duration::from_secs(20);

const BILLING: (&str, &[&str]) = ("billing", &["orders", "refunds"]);
const EMAIL: (&str, &[&str]) = ("email", &["refunds", "users"]);

struct Fixture {
    store: Store,
    clock: Clock,
    broker: Arc<Broker>,
    handled: Arc<Mutex<BTreeMap<&'static str, Vec<usize>>>>,
}

fn queue(name: &str) -> BrokerQueue {
    BrokerQueue::new(name.to_owned(), vec!["memory".to_owned()])
}

impl Fixture {
    async fn new() -> Self {
        let clock = Clock::tokio();
        let memory = Arc::new(MemoryStore::with_clock(clock.clone()));
        let store = Store::new(memory.clone()).with_deliveries(memory.deliveries());
        let store = store.with_inbox(memory.clone()).with_pauses(memory);

        store.admin().migrate().await.unwrap();
        Self { store, clock, broker: Arc::default(), handled: Arc::default() }
    }

    fn builder(&self, subscribers: &[(&'static str, &[&str])]) -> WorkerBuilder {
        let mut builder = Worker::builder(&self.store).unwrap().clock(self.clock.clone());

        for &(name, topics) in subscribers {
            let handled = Arc::clone(&self.handled);
            let subscriber = Subscriber::without_transaction(name, topics, move |delivery, _| {
                let id = delivery.message.id().parse().unwrap();
                handled.lock().unwrap().entry(name).or_default().push(id);
                async { Ok(()) }
            });
            builder = builder.subscribe(subscriber.unwrap().broker(self.broker.clone()));
        }
        builder.intake_backlog_max(20)
    }

    fn worker(&self, subscribers: &[(&'static str, &[&str])]) -> Worker {
        self.builder(subscribers).build().unwrap()
    }

    /// The key is the topic.
    fn send(&self, topic: &str, ids: impl IntoIterator<Item = usize>) {
        for id in ids {
            let draft = Message::builder("shop", topic).id(id.to_string()).key(topic);
            self.broker.send(draft.build().unwrap());
        }
    }

    fn ids(&self, subscriber: &str) -> Vec<usize> {
        self.handled.lock().unwrap().get(subscriber).cloned().unwrap_or_default()
    }

    fn sorted_ids(&self, subscriber: &str) -> Vec<usize> {
        let mut ids = self.ids(subscriber);
        ids.sort_unstable();
        ids
    }

    async fn status(&self, subscriber: &str) -> SubscriberStatus {
        let all = SubscriberStatus::read(&*self.store.deliveries().unwrap(), 1_000).await.unwrap();
        all.into_iter().find(|status| status.name == subscriber).unwrap()
    }

    async fn intake(&self, subscriber: &str) -> IntakeStatus {
        self.status(subscriber).await.intake.unwrap()
    }

    async fn each_gets_its_own(&self) {
        sleep(A_WHILE).await;
        for (topic, first) in [("orders", 0), ("refunds", 10), ("users", 20), ("unwanted", 30)] {
            self.send(topic, first..first + 10);
        }
        self.send("refunds", [10, 11]);
        sleep(A_WHILE).await;

        assert_eq!(self.sorted_ids("billing"), Vec::from_iter(0..20));
        assert_eq!(self.sorted_ids("email"), Vec::from_iter(10..30));
        assert_eq!(self.broker.counts(), (0, 0));

        for (subscriber, other) in [("billing", "email"), ("email", "billing")] {
            let intake = self.intake(subscriber).await;
            assert_eq!((intake.ignored, intake.duplicates), (10, 2));
            assert_eq!(intake.shared_with, [other]);
            assert_eq!(self.status(subscriber).await.state(), SubscriberState::Ok);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn subscribers_of_one_worker_each_get_their_own_messages() {
    let fixture = Fixture::new().await;
    fixture.worker(&[BILLING, EMAIL]).run(fixture.each_gets_its_own()).await;
}

#[tokio::test(start_paused = true)]
async fn subscribers_of_several_workers_each_get_their_own_messages() {
    for [first, second] in [[BILLING, EMAIL], [EMAIL, BILLING]] {
        let fixture = Fixture::new().await;
        let later = async {
            sleep(A_WHILE).await;
            fixture.worker(&[second]).run(fixture.each_gets_its_own()).await;
        };
        fixture.worker(&[first]).run(later).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_one_worker_reads_a_queue_whose_order_needs_that() {
    let fixture = Fixture::new().await;
    let reports = async {
        sleep(A_WHILE).await;
        fixture.send("refunds", 0..2_000);
        sleep(30 * A_WHILE).await;

        let snapshot = fixture.store.deliveries().unwrap().snapshot(1).await.unwrap();
        let intakes = snapshot.workers.values().flat_map(BTreeMap::values);
        let intakes = intakes.map(|running| serde_json::json!(running.intake));
        assert_eq!(intakes.filter(|intake| intake["is_reader"] == true).count(), 1);
    };

    let email = async { _ = fixture.worker(&[EMAIL]).run(reports).await };
    fixture.worker(&[BILLING]).run(email).await;
    for subscriber in ["billing", "email"] {
        assert_eq!(fixture.ids(subscriber), Vec::from_iter(0..2_000));
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_starts_a_moment_later_loses_nothing() {
    let fixture = Fixture::new().await;
    fixture.send("users", 0..10);

    let later = async {
        sleep(Duration::from_secs(4)).await;
        fixture.worker(&[EMAIL]).run(sleep(A_WHILE)).await;
    };
    fixture.worker(&[BILLING]).run(later).await;
    assert_eq!(fixture.ids("email"), Vec::from_iter(0..10));
}

#[tokio::test(start_paused = true)]
async fn a_paused_or_full_subscriber_neither_stops_the_other_nor_loses_messages() {
    for scope in [PauseScope::Target("billing".into()), PauseScope::Key("orders".into())] {
        let fixture = Fixture::new().await;
        let pauses = fixture.store.pauses().unwrap();
        pauses.pause(&scope, "").await.unwrap();
        fixture.send("orders", 0..100);
        fixture.send("users", 100..200);

        let steps = async {
            sleep(3 * A_WHILE).await;
            assert_eq!(fixture.ids("email"), Vec::from_iter(100..200));
            assert!(fixture.ids("billing").is_empty());

            pauses.resume(Some(&scope)).await.unwrap();
            sleep(A_WHILE).await;
        };
        fixture.worker(&[BILLING, EMAIL]).run(steps).await;
        assert_eq!(fixture.ids("billing"), Vec::from_iter(0..100));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopped_subscriber_gets_its_messages_until_it_is_removed() {
    let fixture = Fixture::new().await;
    fixture.worker(&[BILLING]).run(sleep(A_WHILE)).await;

    fixture.send("refunds", 0..100);
    fixture.worker(&[EMAIL]).run(sleep(10 * A_WHILE)).await;
    assert_eq!(fixture.ids("email"), Vec::from_iter(0..100));

    fixture.worker(&[BILLING]).run(sleep(A_WHILE)).await;
    assert_eq!(fixture.ids("billing"), Vec::from_iter(0..100));

    assert!(remove_subscriber(&fixture.store, "billing", Removal::Fail).await.unwrap().0);
    fixture.send("orders", 100..110);
    let check = async {
        sleep(A_WHILE).await;
        assert_eq!(fixture.intake("email").await.ignored, 10);
    };
    fixture.worker(&[EMAIL]).run(check).await;
}

/// The records share one body, so that 5 GiB of them fit in memory.
#[tokio::test(start_paused = true)]
async fn a_backlog_on_a_shared_queue_is_bounded_and_names_its_subscriber() {
    let body = bytes::Bytes::from(vec![0; 16 << 20]);

    for (count, state) in [(318, SubscriberState::Ok), (330, SubscriberState::Full)] {
        let fixture = Fixture::new().await;
        fixture.worker(&[BILLING]).run(sleep(A_WHILE)).await;
        for id in 0..count {
            let draft = Message::builder("shop", "orders").id(id.to_string()).body(body.clone());
            fixture.broker.send(draft.limits(Limits::UNBOUNDED).build().unwrap());
        }

        let check = async {
            sleep(10 * A_WHILE).await;
            let status = fixture.status("email").await;
            assert_eq!(status.state(), state);
            assert!(status.detail().is_none_or(|detail| detail.contains("queue with billing")));
        };
        fixture.worker(&[EMAIL]).run(check).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_tries_the_records_that_another_subscriber_quarantined() {
    let fixture = Fixture::new().await;
    fixture.send("undecodable:orders", [1]);
    fixture.worker(&[EMAIL]).run(sleep(A_WHILE)).await;

    let inbox = fixture.store.inbox().unwrap();
    let all = WhichDelivery { consumer: None, which: Which::All };
    assert_eq!(inbox.requeue_deliveries(&all).await.unwrap(), 1);
    fixture.worker(&[BILLING]).run(sleep(A_WHILE)).await;

    let email = ConsumerName::new("email").unwrap();
    assert!(inbox.requeued_deliveries(&email, 0, 10).await.unwrap().is_empty());

    let query = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
    let entries = inbox.quarantined_deliveries(&query).await.unwrap();
    assert_eq!(Vec::from_iter(entries.iter().map(|entry| entry.consumer.as_str())), ["email"]);
}

#[tokio::test(start_paused = true)]
async fn the_counts_of_dropped_records_survive_a_restart() {
    let fixture = Fixture::new().await;
    fixture.send("orders", [1, 1, 2]);
    fixture.send("unwanted", 3..6);
    fixture.worker(&[BILLING]).run(sleep(A_WHILE)).await;

    fixture.send("orders", [2, 6]);
    let check = async {
        sleep(A_WHILE).await;
        let intake = fixture.intake("billing").await;
        assert_eq!((intake.ignored, intake.duplicates), (3, 2));
    };
    fixture.worker(&[BILLING]).run(check).await;
    assert_eq!(fixture.ids("billing"), [1, 2, 6]);
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_drops_all_that_it_reads_says_so() {
    let fixture = Fixture::new().await;
    let state = async || fixture.status("billing").await.state();
    let steps = async {
        sleep(A_WHILE).await;
        assert_eq!(state().await, SubscriberState::Ok);

        fixture.send("Orders", 0..2);
        sleep(A_WHILE).await;
        let status = fixture.status("billing").await;
        assert_eq!(status.state(), SubscriberState::Dropping);
        assert!(status.problem().unwrap().detail.ends_with("other topics, such as Orders"));

        fixture.send("orders", [2]);
        sleep(A_WHILE).await;
        assert_eq!(state().await, SubscriberState::Ok);

        // Once it has had a message, it takes a hundred drops in a row, and an hour.
        fixture.send("Orders", 3..102);
        sleep(Duration::from_secs(3_610)).await;
        assert_eq!(state().await, SubscriberState::Ok);

        fixture.send("Orders", [102]);
        sleep(A_WHILE).await;
        assert_eq!(state().await, SubscriberState::Dropping);

        fixture.send("orders", [103]);
        sleep(A_WHILE).await;
        fixture.send("Orders", 104..304);
        sleep(Duration::from_secs(3_500)).await;
        assert_eq!(state().await, SubscriberState::Ok);
    };
    fixture.worker(&[BILLING]).run(steps).await;
}

#[tokio::test(start_paused = true)]
async fn a_few_stray_records_do_not_blame_an_idle_subscriber_of_a_shared_queue() {
    let fixture = Fixture::new().await;
    let steps = async {
        for (ids, state) in [(0..9, SubscriberState::Ok), (9..10, SubscriberState::Dropping)] {
            fixture.send("Orders", ids);
            sleep(A_WHILE).await;
            assert_eq!(fixture.status("email").await.state(), state);
        }
    };
    fixture.worker(&[BILLING, EMAIL]).run(steps).await;

    let after_a_deploy = async {
        sleep(A_WHILE).await;
        assert_eq!(fixture.status("email").await.state(), SubscriberState::Ok);
    };
    fixture.worker(&[BILLING, ("email", &["Orders"])]).run(after_a_deploy).await;
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_moves_to_another_queue_stops_neither() {
    let fixture = Fixture::new().await;
    fixture.worker(&[BILLING, EMAIL]).run(sleep(A_WHILE)).await;

    let moved = Fixture {
        store: fixture.store.clone(),
        clock: fixture.clock.clone(),
        broker: Arc::new(Broker::with_queue(queue("other"))),
        handled: Arc::clone(&fixture.handled),
    };
    fixture.send("orders", [1]);
    moved.send("users", [2]);

    // The registry remembers the old queue for longer than this.
    let billing = async {
        sleep(A_WHILE / 4).await;
        fixture.worker(&[BILLING]).run(sleep(A_WHILE / 2)).await;
    };
    tokio::join!(moved.worker(&[EMAIL]).run(sleep(A_WHILE)), billing);
    assert_eq!([fixture.ids("billing"), fixture.ids("email")], [[1], [2]]);
}

#[tokio::test(start_paused = true)]
async fn waiting_for_another_readers_messages_is_not_ok() {
    let fixture = Fixture::new().await;
    fixture.broker.hold_elsewhere(1);
    fixture.send("orders", [1]);

    let steps = async {
        let state = async || fixture.status("billing").await.state();
        sleep(2 * fixture.broker.ack_wait()).await;
        assert_eq!(state().await, SubscriberState::Ok);

        sleep(fixture.broker.ack_wait() + A_WHILE).await;
        assert_eq!(state().await, SubscriberState::NotReading);

        fixture.broker.hold_elsewhere(0);
        sleep(A_WHILE).await;
        assert_eq!(state().await, SubscriberState::Ok);
    };
    fixture.worker(&[BILLING]).run(steps).await;
    assert_eq!(fixture.ids("billing"), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_later_subscriber_of_a_queue_finds_its_checkpoint() {
    for is_exclusive in [true, false] {
        let mut group = queue("group");
        group.is_exclusive = is_exclusive;
        let fixture =
            Fixture { broker: Arc::new(Broker::with_queue(group)), ..Fixture::new().await };

        let save = async {
            sleep(A_WHILE).await;
            fixture.broker.checkpoint().save("7").await.unwrap();
        };
        fixture.worker(&[BILLING]).run(save).await;

        let load = async {
            sleep(A_WHILE).await;
            assert_eq!(fixture.broker.checkpoint().load().await.unwrap().as_deref(), Some("7"));
        };
        fixture.worker(&[EMAIL]).run(load).await;
    }
}
