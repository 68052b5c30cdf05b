//! Every store tells an application the same about its messages.

#![cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::Message;
use sendoff_core::backend::Store;
use sendoff_core::consumer::HandlerError;
use sendoff_core::memory::MemoryStore;
use sendoff_core::store::delivery::{Change, DeliveryFilter, Original, Subscribers, Update};
use sendoff_core::time::Clock;
use sendoff_core::worker::{HandlingState, Subscriber, message_status};

use crate::deliveries::{MySql, Postgres, Sqlite};
use crate::environment::Direct;
use crate::replacements::on_each_database;
use crate::schedules::{Database, migrated, until, worker};

const HOUR: Duration = Duration::from_secs(3_600);

async fn send(store: &Store, topic: &str, id: &str) {
    let message = Message::builder("shop", topic).id(id).build().unwrap();
    store.admin().send_all(&[message]).await.unwrap();
}

/// The message's state, and then each subscriber's state and attempts.
async fn summary(store: &Store, id: &str) -> String {
    let status = message_status(store, "shop", id).await.unwrap();
    let mut parts = vec![status.state.to_string()];
    for delivery in status.subscribers {
        parts.push(format!("{} {} {}", delivery.subscriber, delivery.state, delivery.attempts));
    }
    parts.join(", ")
}

async fn check_the_outbox(store: &Store) {
    let later = Message::builder("shop", "orders").id("later").due_at(Clock::system().now() + HOUR);
    store.admin().send_all(&[later.build().unwrap()]).await.unwrap();
    assert_eq!(summary(store, "later").await, "delayed");

    let longest_id = "x".repeat(255);
    send(store, "orders", &longest_id).await;
    assert_eq!(summary(store, &longest_id).await, "waiting");

    for id in ["", "LATER", "later ", "later\0", "' OR ''='", &"x".repeat(256)] {
        assert_eq!(summary(store, id).await, "unknown", "{id:?}");
    }
    let of_other_source = message_status(store, "other", "later").await.unwrap();
    assert_eq!(of_other_source.state, HandlingState::Unknown);
}

/// Each message stays in the outbox, as it would while a broker is down.
async fn check_each_outcome(store: &Store) {
    let deliveries = store.deliveries().unwrap();
    let subscribers = Subscribers::one("billing", vec!["orders".parse().unwrap()]);

    for (id, change, expected) in [
        ("1", Change::Complete, "handled, billing handled 1"),
        ("2", Change::Duplicate, "handled, billing handled 1"),
        ("3", Change::Discard, "discarded, billing discarded 0"),
        ("4", Change::Skip, "skipped, billing skipped 0"),
        ("5", Change::Supersede, "superseded, billing superseded 0"),
    ] {
        send(store, "orders", id).await;
        let seq = store.admin().find(id, None).await.unwrap()[0].seq.unwrap();
        deliveries.fan_out(&subscribers, &[Original::new(seq, None)]).await.unwrap();
        assert_eq!(summary(store, id).await, "waiting, billing waiting 0");

        let rows = deliveries.list(&DeliveryFilter::first(1)).await.unwrap();
        deliveries.update(&[Update::new(&rows[0], change)]).await.unwrap();
        assert_eq!(summary(store, id).await, expected);
    }
}

/// Fails its first attempt, in the way that the message's id names.
fn failing(store: &Store, name: &'static str) -> Subscriber {
    let store = store.clone();
    let subscriber = Subscriber::without_transaction(name, ["tasks"], move |delivery, _| {
        let store = store.clone();
        async move {
            let id = delivery.message.id();
            assert!(summary(&store, id).await.contains(&format!("{name} running")));

            match id {
                _ if delivery.attempt > 1 => Ok(()),
                "rejected" if name == "email" => Err(HandlerError::permanent("no \u{1f4ec}\0")),
                _ => Err(HandlerError::retry("not now")),
            }
        }
    });
    subscriber.unwrap()
}

async fn check_a_workers_attempts(store: &Store) {
    let subscribers = [
        failing(store, "audit").backoff_first(Duration::from_millis(1)),
        failing(store, "email").backoff_first(HOUR).backoff_max(HOUR),
    ];
    send(store, "tasks", "failed").await;
    send(store, "tasks", "rejected").await;
    send(store, "unwanted", "unwanted").await;

    let cases = [
        ("failed", "retrying, email retrying 1, audit handled 2", "not now"),
        ("rejected", "quarantined, email quarantined 1, audit handled 2", "no \u{1f4ec}"),
        ("unwanted", "quarantined", "no subscriber"),
    ];
    let check = async {
        for (id, expected, error) in cases {
            until(|| async { summary(store, id).await == expected }).await;

            let status = message_status(store, "shop", id).await.unwrap();
            assert!(status.error.as_ref().unwrap().contains(error), "{status:?}");
            assert!(status.subscribers.iter().skip(1).all(|handled| handled.error.is_none()));
        }
    };
    worker(store, &subscribers).run(check).await;
}

async fn check_all(store: &Store) {
    check_the_outbox(store).await;
    check_each_outcome(store).await;
    check_a_workers_attempts(store).await;

    store.deliveries().unwrap().history_retention(Some(Duration::ZERO)).await.unwrap();
    store.outbox().sweep(100).await.unwrap();
    assert_eq!(summary(store, "1").await, "unknown");
    assert_eq!(summary(store, "failed").await, "retrying, email retrying 1");
}

async fn a_message_is_followed_until_it_is_forgotten<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    check_all(&store).await;
}

on_each_database!(a_message_is_followed_until_it_is_forgotten);

#[tokio::test]
async fn postgres_accepts_an_infinite_due_time() {
    let (database, store) = migrated::<Postgres<Direct>>().await;

    for (due_at, expected) in [("infinity", "delayed"), ("-infinity", "waiting")] {
        let arguments = format!("source => 'shop', id => '{due_at}', due_at => '{due_at}'");
        database.run(&format!("SELECT sendoff_send('orders', {arguments})")).await;
        assert_eq!(summary(&store, due_at).await, expected);
    }
}

#[tokio::test]
async fn the_memory_store_agrees() {
    let memory = Arc::new(MemoryStore::new());
    let store = Store::new(memory.clone()).with_deliveries(memory.deliveries());
    store.admin().migrate().await.unwrap();
    Box::pin(check_all(&store)).await;
}
