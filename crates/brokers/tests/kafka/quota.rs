//! A relay under a broker's produce quota.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sendoff_brokers::kafka::KafkaPublisher;
use sendoff_conformance::cases::scaled;
use sendoff_core::memory::MemoryStore;
use sendoff_core::store::OutboxAdmin;
use sendoff_core::{Publisher, Relay};

use super::topic::{Topic, until};

const BYTES_PER_SECOND: u32 = 50_000;

/// A publisher with a client id and a quota of its own. A broker allows ten seconds' worth at once.
fn throttled(topic: &Topic) -> KafkaPublisher {
    let text =
        |text: &str| [&i16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat();
    let one = 1_i32.to_be_bytes();
    // AlterClientQuotas version 0, which librdkafka lacks.
    let header = [&[0, 49, 0, 0][..], &one, &text("admin")].concat();
    let entity = [&one[..], &text("client-id"), &text(&topic.name)].concat();
    let rate = f64::from(BYTES_PER_SECOND).to_be_bytes();
    let change = [&one[..], &text("producer_byte_rate"), &rate, &[0]].concat();
    let request = [&header[..], &one, &entity, &change, &[0]].concat();
    let mut socket = TcpStream::connect(topic.kafka.hosts()).unwrap();
    socket.write_all(&i32::try_from(request.len()).unwrap().to_be_bytes()).unwrap();
    socket.write_all(&request).unwrap();
    let mut response = [0; 18];
    socket.read_exact(&mut response).unwrap();
    assert_eq!(response[16..], [0, 0], "the error code");
    // The broker learns of it from the controller.
    std::thread::sleep(Duration::from_secs(1));
    KafkaPublisher::new(&format!("{}?client.id={}", topic.kafka.url(), topic.name)).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_waits_for_a_broker_that_has_stopped_reading() {
    let topic = Topic::new(1, &[]);
    let publisher = throttled(&topic);
    let excessive = topic.draft("0").body(vec![0; 17 * BYTES_PER_SECOND as usize]);
    publisher.publish(&excessive.build().unwrap()).await.unwrap();
    let start = Instant::now();
    publisher.publish(&topic.message(1)).await.unwrap();
    assert!(start.elapsed() > Duration::from_secs(4), "it was not throttled");
    assert_eq!(topic.ids(), [0, 1]);
}

async fn drains_in_order_without_duplicates(keys: usize) {
    let (topic, count) = (Topic::new(1, &[]), scaled(400, 1_500));
    let store = Arc::new(MemoryStore::new());
    let nth = |n: usize| topic.draft(&n.to_string()).key((n % keys).to_string());
    let messages: Vec<_> =
        (0..count).map(|n| nth(n).body(vec![0; 2_000]).build().unwrap()).collect();
    store.send_all(&messages).await.unwrap();
    let relay = Relay::builder(store.clone(), Arc::new(throttled(&topic))).build().unwrap();
    let relay = tokio::spawn(relay.run(std::future::pending()));
    until("the outbox is empty", async || store.stats().await.unwrap().pending == 0).await;
    relay.abort();
    let (mut arrived, mut sent) = (topic.ids(), Vec::from_iter(0..count));
    arrived.sort_by_key(|n| n % keys);
    sent.sort_by_key(|n| n % keys);
    assert_eq!(arrived, sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_of_many_keys_is_sent_once() {
    drains_in_order_without_duplicates(300).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_of_ordered_runs_is_sent_once() {
    drains_in_order_without_duplicates(3).await;
}
