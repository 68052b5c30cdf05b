//! The limits of a pull request in bytes, and of a durable consumer in deliveries.

use sendoff_brokers::nats::{SubscriptionOptions, read_external};
use sendoff_core::consumer::{ConsumerSettings, HandlerError, Subscription};
use sendoff_core::memory::MemoryStore;
use serde_json::{Value, json};

use super::durables::create_durable;
use super::{Fixture, Log, TIMEOUT, eventually, message, quick, quick_options};
use crate::nats::server::Server;

async fn with_durable(server: Server, config: Value) -> Fixture {
    server.create_suite(json!({})).await;
    create_durable(&server, "billing", config).await;
    Fixture { server, store: MemoryStore::new() }
}

fn patient_options() -> SubscriptionOptions {
    SubscriptionOptions { decode: read_external, connect_timeout: TIMEOUT, ..quick_options() }
}

fn one_delivery() -> Value {
    json!({ "max_deliver": 1, "ack_wait": 1_000_000_000 })
}

async fn publish_raw(fixture: &Fixture, sizes: &[usize]) {
    let context = fixture.server.context().await;
    for size in sizes {
        let sent = context.publish("SUITE.scanned", vec![0; *size].into()).await;
        sent.unwrap().await.unwrap();
    }
}

fn ids(count: u32) -> Vec<String> {
    (0..count).map(|id| id.to_string()).collect()
}

#[tokio::test]
async fn a_pull_request_is_limited_in_bytes() {
    let fixture = with_durable(Server::start(&[]), json!({})).await;
    publish_raw(&fixture, &[1_000_000; 12]).await;

    let subscription = fixture.subscription("billing", patient_options());
    assert!(!subscription.next(100).await.unwrap().is_empty());
    assert!(subscription.outstanding().await.unwrap().messages <= 4);
}

#[tokio::test]
async fn a_message_above_the_limit_in_bytes_arrives() {
    for server in [Server::start(&[]), Server::current(&[])] {
        let fixture = with_durable(server, json!({ "max_bytes": 10_000 })).await;
        publish_raw(&fixture, &[9_000, 11_000, 9_000, 9_000]).await;

        let subscription = fixture.subscription("billing", patient_options());
        let mut positions = Vec::new();
        for _ in 0..20 {
            let deliveries = subscription.next(100).await.unwrap();
            positions.extend(deliveries.iter().map(|delivery| delivery.position));
            if positions.len() >= 4 {
                break;
            }
        }
        assert_eq!(positions, [1, 2, 3, 4]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_during_the_last_delivery_loses_nothing() {
    for (server, forgets_at_once) in [(Server::start(&[]), false), (Server::current(&[]), true)] {
        let fixture = with_durable(server, one_delivery()).await;
        let messages = Vec::from_iter((0..300).map(|id| message(id, "a")));
        fixture.publish(&messages[..250]).await;

        let hangs = Log::of(|_, message, _| match message.id() {
            "20" => Box::pin(std::future::pending()),
            _ => Box::pin(async { Ok(()) }),
        });
        let dies = fixture.consume_with("billing", patient_options(), quick(), &hangs);
        eventually("it has all", || async { dies.progress.status().buffered == 230 }).await;
        dies.kill().await;

        let observer = fixture.subscription("billing", patient_options());
        eventually("the server has given up", || async {
            !forgets_at_once || observer.outstanding().await.unwrap().messages == 0
        })
        .await;
        fixture.publish(&messages[250..]).await;

        let log = Log::new();
        let successor = fixture.consume_with("billing", patient_options(), quick(), &log);
        assert_eq!(log.until(280).await, ids(300)[20..]);
        assert_eq!(successor.stop().await.quarantined, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_and_a_stop_at_the_last_delivery_quarantine_nothing() {
    let fixture = with_durable(Server::current(&[]), one_delivery()).await;
    publish_raw(&fixture, &[1, 2, 3]).await;

    let down = Log::of(|_, _, _| {
        Box::pin(async { Err(HandlerError::unavailable("down", std::time::Duration::ZERO)) })
    });
    let called = || {
        let calls = down.called.lock().unwrap();
        std::collections::BTreeSet::from_iter(calls.iter().map(|(id, _)| id.clone()))
    };
    let first = fixture.consume_with("billing", patient_options(), quick(), &down);
    eventually("all have failed", || async { called().len() == 3 }).await;
    assert_eq!(first.stop().await.quarantined, 0);

    // The ids are derived from the delivery, and must be the same for a fetched message.
    let log = Log::new();
    let settings = ConsumerSettings { in_flight_max: 1, ..quick() };
    let second = fixture.consume_with("billing", patient_options(), settings, &log);
    assert_eq!(log.until(3).await, Vec::from_iter(called()));
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_another_application_took_earlier_is_not_fetched() {
    let fixture = with_durable(Server::current(&[]), one_delivery()).await;
    fixture.publish(&[message(1, "a")]).await;

    let earlier = fixture.subscription("billing", patient_options());
    let taken = earlier.next(1).await.unwrap();
    earlier.acknowledge(&taken[0].receipt).await.unwrap();
    earlier.outstanding().await.unwrap();
    fixture.publish(&[message(2, "a")]).await;

    let log = Log::new();
    let worker = fixture.consume_with("billing", patient_options(), quick(), &log);
    assert_eq!(log.until(1).await, ["2"]);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_another_application_took_after_a_clean_stop_is_not_fetched() {
    // With one delivery, the server forgets the message that is unsettled at the stop.
    for (max_deliver, expected) in [(5, vec!["4"]), (1, vec!["1", "4"])] {
        let config = json!({ "max_deliver": max_deliver, "ack_wait": 30_000_000_000_u64 });
        let fixture = with_durable(Server::current(&[]), config).await;
        fixture.publish(&[message(1, "a")]).await;

        let hangs = Log::of(|_, _, _| Box::pin(std::future::pending()));
        let settings =
            ConsumerSettings { cancel_after: std::time::Duration::ZERO, lease: TIMEOUT, ..quick() };
        let first = fixture.consume_with("billing", patient_options(), settings.clone(), &hangs);
        eventually("it is at work", || async { hangs.attempts("1").len() == 1 }).await;
        first.stop().await;

        fixture.publish(&[message(2, "a"), message(3, "a")]).await;
        let other = fixture.subscription("billing", patient_options());
        eventually("the other application has taken all", || async {
            for delivery in other.next(1).await.unwrap() {
                other.acknowledge(&delivery.receipt).await.unwrap();
            }
            other.backlog().await.unwrap().messages == Some(0)
        })
        .await;
        other.next(0).await.unwrap();
        fixture.publish(&[message(4, "a")]).await;

        let log = Log::new();
        let second = fixture.consume_with("billing", patient_options(), settings, &log);
        assert_eq!(log.until(expected.len()).await, expected);
        second.stop().await;
    }
}

#[tokio::test]
async fn the_wait_for_a_redelivery_is_the_durable_consumers_own() {
    let fixture = with_durable(Server::start(&[]), json!({ "ack_wait": 60_000_000_000_u64 })).await;

    let subscription = fixture.subscription("billing", patient_options());
    subscription.outstanding().await.unwrap();
    assert_eq!(subscription.redelivers_within().as_secs(), 60);
}
