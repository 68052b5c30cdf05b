//! Streams and durable consumers that a team has set up itself.

use sendoff_brokers::nats::{NatsSubscription, SubscriptionOptions, read_external};
use sendoff_core::consumer::{ConsumerSettings, DeliveryContent, Subscription};
use sendoff_core::memory::MemoryStore;
use serde_json::{Value, json};

use super::{Fixture, Log, TIMEOUT, message, name, quick};
use crate::nats::server::Server;

pub(super) async fn create_durable(server: &Server, name: &str, mut config: Value) {
    config["durable_name"] = json!(name);
    config["ack_policy"] = json!("explicit");

    let subject = format!("CONSUMER.DURABLE.CREATE.SUITE.{name}");
    let request = json!({ "stream_name": "SUITE", "config": config });
    let reply: Value = server.context().await.request(subject, &request).await.unwrap();
    assert!(reply["error"].is_null(), "{reply}");
}

/// Its subjects do not begin with its name.
async fn teams_stream() -> Server {
    let server = Server::current(&[]);
    server.create_stream("SUITE", &["orders.>"]).await;

    let mut headers = async_nats::HeaderMap::new();
    headers.insert("Customer", "ada");
    headers.insert("Nats-Msg-Id", "order-1");
    let context = server.context().await;
    let sent = context.publish_with_headers("orders.placed", headers, "tent".into()).await;
    sent.unwrap().await.unwrap();
    server
}

fn subscribe(server: &Server, consumer: &str, query: &str) -> NatsSubscription {
    let options = SubscriptionOptions {
        decode: read_external,
        connect_timeout: TIMEOUT,
        ..SubscriptionOptions::default()
    };
    NatsSubscription::new(&server.url(&format!("SUITE?{query}")), &name(consumer), options).unwrap()
}

#[tokio::test]
async fn a_stream_is_read_through_any_durable_that_fits() {
    let server = teams_stream().await;

    for (consumer, config, query) in [
        ("new", None, ""),
        ("released", Some(json!({ "filter_subject": "SUITE.>" })), ""),
        ("corrected", Some(json!({ "filter_subject": "SUITE.>" })), "&prefix=orders"),
        ("unfiltered", Some(json!({})), "&prefix=orders"),
        ("several", Some(json!({ "filter_subjects": ["orders.placed", "orders.paid"] })), ""),
        ("limited", Some(json!({ "max_batch": 5, "max_expires": 1_500_000_000 })), ""),
    ] {
        if let Some(config) = config {
            create_durable(&server, consumer, config).await;
        }

        let subscription = subscribe(&server, consumer, &format!("key_header=customer{query}"));
        let deliveries = subscription.next(100).await.unwrap();
        let DeliveryContent::Message(received) = &deliveries[0].content else {
            panic!("{consumer}")
        };
        assert_eq!(received.key(), Some("ada"), "{consumer}");
        assert_eq!(subscription.backlog().await.unwrap().messages, Some(1), "{consumer}");
    }
}

#[tokio::test]
async fn the_id_can_come_from_a_header_that_nats_reserves() {
    let server = teams_stream().await;
    let subscription = subscribe(&server, "billing", "id_header=Nats-Msg-Id");

    let deliveries = subscription.next(1).await.unwrap();
    let DeliveryContent::Message(received) = &deliveries[0].content else { panic!("it decodes") };
    assert_eq!((received.source(), received.id()), ("nats:SUITE", "order-1"));
}

#[tokio::test]
async fn only_a_stream_that_deletes_what_is_acknowledged_keeps_other_topics() {
    for (retention, query, keeps) in [
        ("limits", "other_topics=keep", false),
        ("interest", "prefix=SUITE", true),
        ("workqueue", "prefix=SUITE", true),
        ("workqueue", "other_topics=drop", false),
    ] {
        let server = Server::current(&[]);
        server.create_suite(json!({ "retention": retention })).await;
        let subscription = subscribe(&server, "billing", query);

        // It learns the retention when it connects.
        subscription.outstanding().await.unwrap();
        assert_eq!(subscription.keeps_other_topics(), keeps, "{retention}, {query}");
    }
}

#[tokio::test]
async fn a_prefix_that_matches_nothing_is_a_stall() {
    let server = teams_stream().await;
    let subscription = subscribe(&server, "billing", "prefix=odrers");
    subscription.outstanding().await.unwrap();

    let stall = subscription.backlog().await.unwrap().stall.unwrap();
    assert!(stall.contains("odrers.>") && stall.contains("orders.>"), "{stall}");
}

#[tokio::test]
async fn a_paused_durable_is_a_stall() {
    let server = teams_stream().await;
    create_durable(&server, "billing", json!({ "pause_until": "2099-01-01T00:00:00Z" })).await;

    let backlog = subscribe(&server, "billing", "prefix=orders").backlog().await.unwrap();
    assert_eq!(backlog.messages, Some(1));
    assert!(backlog.stall.unwrap().contains("nats consumer resume SUITE billing"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_at_max_deliver_is_quarantined_and_holds_its_key() {
    let fixture = Fixture { server: Server::current(&[]), store: MemoryStore::new() };
    fixture.server.create_suite(json!({})).await;
    create_durable(&fixture.server, "billing", json!({ "max_deliver": 3 })).await;
    fixture.publish(&[message(1, "a"), message(2, "a")]).await;

    let log = Log::failing("1", u32::MAX, false);
    let worker = fixture.consume("billing", ConsumerSettings { lease: TIMEOUT, ..quick() }, &log);
    fixture.until_entries(2).await;
    assert_eq!((log.attempts("1").len(), log.attempts("2").len()), (3, 0));
    assert_eq!(worker.stop().await.quarantined, 1);
}
