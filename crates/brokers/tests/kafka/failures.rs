//! Rejected records, unusable topics and timeouts.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use sendoff_brokers::kafka::{self, KafkaPublisher};
use sendoff_core::memory::MemoryStore;
use sendoff_core::publisher::{PublishClass, RunResult};
use sendoff_core::relay::RelaySettings;
use sendoff_core::store::OutboxAdmin;
use sendoff_core::{Message, PublishError, Publisher, Relay};
use tokio::time::{sleep, timeout};

use super::topic::{PATIENT, TIMEOUT, Topic, until};

fn is_postponed(error: &PublishError, reason: &str) -> bool {
    matches!(error.class(), PublishClass::Postponed { .. }) && error.detail().contains(reason)
}

#[tokio::test]
async fn a_rejected_record_is_not_overtaken_by_later_batches() {
    for bad in [0, 3] {
        let topic = Topic::new(1, &[("max.message.bytes", "2000")]);
        let publisher = topic.open("batch.num.messages=1");
        let mut run: Vec<_> = (0..12).map(|id| Arc::new(topic.message(id))).collect();
        run[bad] = Arc::new(topic.draft("big").key("k").body(vec![0; 3_000]).build().unwrap());
        // Order must not depend on how soon the publisher sees the rejection.
        let mut sending = publisher.publish_run(&run);
        let starved = std::future::poll_fn(|context| {
            let poll = sending.as_mut().poll(context);
            std::thread::sleep(Duration::from_millis(if poll.is_pending() { 500 } else { 0 }));
            poll
        });
        assert_eq!(starved.await, RunResult::confirmed(bad));
        let error = publisher.publish(&run[bad]).await.unwrap_err();
        assert_eq!(error.class(), PublishClass::TooLarge);
        assert!(error.detail().contains(&format!("{} bytes", run[bad].size_bytes())), "{error}");
        assert_eq!(topic.ids(), Vec::from_iter(0..bad));
    }
}

#[tokio::test]
async fn a_rejected_batch_fails_only_the_records_at_fault() {
    for limit in ["2000", "1000000"] {
        let topic = Topic::new(1, &[("cleanup.policy", "compact"), ("max.message.bytes", limit)]);
        let publisher = topic.open("linger.ms=100");
        let mut messages: Vec<_> = (0..40).map(|id| topic.message(id)).collect();
        messages[20] = topic.draft("keyless").build().unwrap();
        let mut results = join_all(messages.iter().map(|next| publisher.publish(next))).await;
        let error = results.remove(20).unwrap_err();
        assert_eq!(error.class(), PublishClass::Permanent, "{error}");
        assert!(error.detail().contains("compacted topic needs a key"), "{error}");
        assert_eq!(results, vec![Ok(()); 39]);
        assert_eq!(topic.ids().len(), 39);
    }
}

#[test]
fn an_illegal_topic_or_control_header_is_refused_with_the_rule() {
    let publisher = KafkaPublisher::new("kafka://127.0.0.1:1").unwrap();
    let to = |topic: &str| Message::builder("shop", topic).body("x");
    for (message, rule) in [
        (to("a b"), "ASCII letters"),
        (to(".."), "is not `.`"),
        (to(&"a".repeat(250)), "1 to 249"),
        (to("t").header(kafka::TOMBSTONE, "true"), "empty body"),
        (to("t").header(kafka::PARTITION, "-1"), "partition number"),
        (to("t").header(kafka::KEY_BASE64, "!"), "Base64"),
        (to("t").header(kafka::HEADERS, "{}"), "JSON array"),
    ] {
        let error = publisher.check(&message.build().unwrap()).unwrap_err();
        assert!(
            error.class() == PublishClass::Permanent && error.detail().contains(rule),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_denied_topic_holds_back_only_itself_and_uses_no_attempts() {
    let [open, hidden, read_only] = [(); 3].map(|()| Topic::new(1, &[]));
    let server = &open.kafka;
    let missing = Topic { kafka: server.clone(), name: format!("{}-later", open.name) };
    server.allow(&hidden.name, "CREATE").unwrap();
    server.allow(&read_only.name, "READ").unwrap();
    let url = format!("kafka://shop:hush@127.0.0.1:{}?{PATIENT}", server.port("SASL"));
    let publisher = Arc::new(KafkaPublisher::new(&url).unwrap());
    for (topic, advice) in
        [(&missing, "create the"), (&hidden, "Write ACL"), (&read_only, "Write ACL")]
    {
        let error = publisher.publish(&topic.message(0)).await.unwrap_err();
        assert!(is_postponed(&error, advice) && error.detail().contains(&topic.name), "{error}");
    }

    let (store, topics) = (Arc::new(MemoryStore::new()), [&missing, &hidden, &read_only, &open]);
    for Topic { name, .. } in topics {
        let nth = |id: usize| Message::builder(name, name).id(id.to_string()).key(name).build();
        store.send_all(&(0..20).map(|id| nth(id).unwrap()).collect::<Vec<_>>()).await.unwrap();
    }
    let settings = RelaySettings { attempts_max: Some(1), ..RelaySettings::default() };
    let relay = Relay::builder(store.clone(), publisher).settings(settings).build().unwrap();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let relay = tokio::spawn(relay.run(async { stopped.await.unwrap_or_default() }));
    until("the open topic is complete", async || open.ids().len() == 20).await;
    server.create_topic(&missing.name, 1, &[]).unwrap();
    server.allow(&hidden.name, "WRITE").unwrap();
    server.allow(&read_only.name, "WRITE").unwrap();
    for topic in topics {
        until("a held topic is complete", async || topic.ids() == Vec::from_iter(0..20)).await;
    }
    drop(stop);
    relay.await.unwrap();
    assert_eq!(store.stats().await.unwrap().quarantined, 0);
}

#[tokio::test]
async fn a_throttled_record_is_retried_without_using_an_attempt() {
    let message = Message::builder("shop", "t").build().unwrap();
    for code in [
        RDKafkaRespErr::RD_KAFKA_RESP_ERR_POLICY_VIOLATION,
        RDKafkaRespErr::RD_KAFKA_RESP_ERR_THROTTLING_QUOTA_EXCEEDED,
    ] {
        let mock = mock_cluster();
        mock.create_topic("t", 1, 1).unwrap();
        mock.request_errors(RDKafkaApiKey::Produce, &[code; 100]);
        let url = format!("kafka://{}?{PATIENT}", mock.bootstrap_servers());
        let publisher = KafkaPublisher::new(&url).unwrap();
        let error = publisher.publish(&message).await.unwrap_err();
        assert!(matches!(error.class(), PublishClass::Throttled { .. }), "{error:?}");
        mock.clear_request_errors(RDKafkaApiKey::Produce);
        publisher.publish(&message).await.unwrap();
    }
}

/// Nothing connects before the first publish.
#[test]
fn a_record_that_would_make_event_hubs_disconnect_is_too_large() {
    let message = Message::builder("shop", "t").body(vec![0; 1_047_000]).build().unwrap();
    let check = |url: &str| KafkaPublisher::new(url).unwrap().check(&message);
    let url = "kafka://shop.servicebus.invalid:9093";
    assert_eq!(check(url).unwrap_err().class(), PublishClass::TooLarge);
    assert_eq!(check(&format!("{url}?message.max.bytes=2000000")), Ok(()));
    assert_eq!(check("kafka://127.0.0.1:1"), Ok(()));
}

/// A relay that loses its lease drops the future, and may never call `reset`.
#[tokio::test]
async fn an_abandoned_record_never_leaves_the_buffer() {
    let topic = Topic::new(1, &[]);
    // Records wait in the buffer until there are two.
    let publisher = topic.open("linger.ms=100000&batch.num.messages=2");
    let pair = async |first: usize| {
        let pair = [topic.message(first), topic.message(first + 1)];
        let both = join_all(pair.iter().map(|message| publisher.publish(message)));
        assert_eq!(timeout(Duration::from_secs(60), both).await.unwrap(), [Ok(()), Ok(())]);
    };
    pair(0).await;
    assert!(
        timeout(Duration::from_millis(50), publisher.publish(&topic.message(9))).await.is_err()
    );
    pair(2).await;
    let mut ids = topic.ids();
    ids.sort_unstable();
    assert_eq!(ids, [0, 1, 2, 3]);
}

#[tokio::test]
async fn too_few_replicas_postpone_a_record_and_it_is_not_sent_later() {
    let mock = mock_cluster();
    mock.create_topic("t", 1, 1).unwrap();
    let errors = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS; 5_000];
    mock.request_errors(RDKafkaApiKey::Produce, &errors);
    let url = format!("kafka://{}?delivery.timeout.ms=1500", mock.bootstrap_servers());
    let publisher = KafkaPublisher::new(&url).unwrap();
    let run = [Arc::new(Message::builder("shop", "t").build().unwrap())];
    until("it times out in the buffer", async || {
        let error = publisher.publish_run(&run).await.error;
        error.is_some_and(|error| {
            is_postponed(&error, "min.insync.replicas") && error.is_outcome_unknown()
        })
    })
    .await;
    sleep(Duration::from_millis(500)).await;
    mock.clear_request_errors(RDKafkaApiKey::Produce);
    // Longer than librdkafka's retry backoff.
    sleep(Duration::from_millis(1_500)).await;
    assert_eq!(stored_in(&mock), 0);
}

/// The mock accepts any sequence number, as a partition does from a producer that it does not know.
#[tokio::test]
async fn a_failed_batch_is_sent_again_although_a_later_one_succeeds() {
    for is_run in [false, true] {
        let mock = mock_cluster();
        mock.create_topic("t", 1, 1).unwrap();
        let url = format!("kafka://{}?{PATIENT}&batch.num.messages=1", mock.bootstrap_servers());
        let publisher = KafkaPublisher::new(&url).unwrap();
        let publish = async |id: &str| {
            let run = [Arc::new(Message::builder("shop", "t").id(id).key(id).build().unwrap())];
            if !is_run || publisher.publish_run(&run).await != RunResult::confirmed(1) {
                publisher.publish(&run[0]).await.unwrap();
            }
        };
        publish("connects").await;

        // The delay puts both batches in flight before the first one's error arrives.
        mock.broker_round_trip_time(1, Duration::from_millis(100)).unwrap();
        let not_leader = RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION;
        mock.request_errors(RDKafkaApiKey::Produce, &[not_leader]);
        tokio::join!(publish("fails"), publish("succeeds"));

        assert_eq!(stored_in(&mock), 3, "as a run: {is_run}");
    }
}

fn stored_in(mock: &MockCluster<'_, DefaultProducerContext>) -> i64 {
    let mut config = rdkafka::ClientConfig::new();
    config.set("bootstrap.servers", mock.bootstrap_servers());
    let reader: BaseConsumer = config.create().unwrap();

    reader.fetch_watermarks("t", 0, TIMEOUT).unwrap().1
}

fn mock_cluster() -> MockCluster<'static, DefaultProducerContext> {
    // As the publisher does. Otherwise OpenSSL cleans up at exit, under librdkafka's threads.
    openssl_sys::init();
    MockCluster::new(1).unwrap()
}
