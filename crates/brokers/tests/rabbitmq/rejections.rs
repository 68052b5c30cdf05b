//! Returns, nacks, closed channels and resource alarms.

use std::sync::Arc;
use std::time::Duration;

use sendoff_brokers::rabbitmq::RabbitMqPublisher;
use sendoff_conformance::servers::{RabbitMq, rabbitmq};
use sendoff_core::memory::MemoryStore;
use sendoff_core::publisher::PublishClass::{Failed, Permanent, Postponed, TooLarge, Unreachable};
use sendoff_core::relay::RelaySettings;
use sendoff_core::store::OutboxAdmin;
use sendoff_core::{Limits, Message, Publisher, Relay};
use serde_json::json;

use super::client::{
    PATIENT, assert_fails, drain_ids, host_with_queue, message, publish_all, publisher, until,
};

#[tokio::test]
async fn a_returned_message_is_never_counted_as_published() {
    for kind in ["classic", "quorum"] {
        let host = host_with_queue(kind, "bound");
        let is_bound = |n: &usize| n % 3 != 1;
        let topic = |n| if is_bound(&n) { "bound" } else { "unbound" };
        let messages: Vec<_> = (0..3_000).map(|n| message(topic(n), n)).collect();
        let results = publish_all(&publisher(&host.url(), ""), &messages).await;
        for (n, result) in results.into_iter().enumerate() {
            if is_bound(&n) {
                assert_eq!(result, Ok(()), "{kind} {n}");
            } else {
                assert_fails(result, Failed, "no queue is bound for the routing key \"unbound\"");
            }
        }
        assert_eq!(drain_ids(&host).await, (0..3_000).filter(is_bound).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn a_full_queue_postpones_only_its_own_messages() {
    for kind in ["classic", "quorum"] {
        let host = rabbitmq().unwrap();
        let limited =
            json!({"x-queue-type": kind, "x-max-length": 3, "x-overflow": "reject-publish"});
        host.queue("q", "small", &limited).unwrap();
        host.queue("other", "other", &json!({})).unwrap();
        let publisher = publisher(&host.url(), "");
        // A quorum queue overshoots its limit.
        let mut accepted = 0;
        let nack = until(async || {
            publisher.publish(&message("small", accepted)).await.inspect(|()| accepted += 1).err()
        })
        .await;
        assert_fails(Err(nack), Postponed { wait: Duration::from_secs(1) }, "full");
        publisher.publish(&message("other", 0)).await.unwrap();
        assert_eq!(drain_ids(&host).await, (0..accepted).collect::<Vec<_>>());
        until(async || publisher.publish(&message("small", accepted)).await.ok()).await;
    }
}

#[tokio::test]
async fn a_message_over_a_limit_fails_alone_with_its_size_or_the_rule() {
    let host = host_with_queue("classic", "#");
    let build = || Message::builder("shop", "t").limits(Limits::UNBOUNDED);
    let mut messages: Vec<_> = (0..20).map(|n| message("t", n)).collect();
    let odd = [
        build().body(vec![0; RabbitMq::BODY_BYTES_MAX + 1]),
        build().header("large", "x".repeat(200_000)),
        build().header("%".repeat(100), "x"),
        // Unescaped, the server would close the channel.
        build().id("20").header("CC", "x").header("BCC", "x"),
    ];
    messages.splice(10..10, odd.map(|message| message.build().unwrap()));
    let mut results = publish_all(&publisher(&host.url(), ""), &messages).await;
    assert_fails(
        results.remove(10),
        TooLarge,
        "2097153 bytes; RabbitMQ's max_message_size is 2097152",
    );
    assert_fails(results.remove(10), TooLarge, "frame_max");
    assert_fails(results.remove(10), Permanent, "AMQP allows 255");
    assert_eq!(results, vec![Ok(()); 21]);
    assert_eq!(drain_ids(&host).await, (0..21).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_channel_closed_by_one_message_fails_no_other() {
    let host = host_with_queue("quorum", "#");
    let permission = json!({"exchange": "amq.topic", "write": "^allowed$", "read": ".*"});
    host.api("PUT", "topic-permissions/VHOST/guest", &permission).unwrap();
    let publisher = publisher(&host.url(), "");
    // The server truncates its error, so a long topic has to be found by bisection.
    for denied in ["denied", &"d".repeat(250)] {
        for is_retry in [false, true] {
            let mut messages: Vec<_> = (0..100).map(|n| message("allowed", n)).collect();
            messages.insert(37, message(denied, 100));
            let mut results = publish_all(&publisher, &messages).await;
            let postponed = Postponed { wait: Duration::from_secs(5) };
            assert_fails(results.remove(37), postponed, "topic permissions");
            assert_eq!(results, vec![Ok(()); 100]);
            let mut ids = drain_ids(&host).await;
            if !is_retry {
                ids.dedup();
            }
            assert_eq!(ids, (0..100).collect::<Vec<_>>());
        }
    }
}

#[tokio::test]
async fn a_missing_exchange_is_an_outage_until_it_is_created() {
    let host = rabbitmq().unwrap();
    let url = format!("{}?exchange=orders&{PATIENT}", host.url());
    let waiting = RabbitMqPublisher::new(&url).unwrap();
    for result in publish_all(&waiting, &[message("t", 0), message("t", 1)]).await {
        assert_fails(result, Unreachable, "no exchange 'orders'");
    }
    let creating = RabbitMqPublisher::new(&format!("{url}&queue=q&create=true")).unwrap();
    creating.publish(&message("t", 2)).await.unwrap();
    waiting.publish(&message("t", 3)).await.unwrap();
    assert_eq!(drain_ids(&host).await, [2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resource_alarm_is_reported_and_uses_no_attempts() {
    let node = RabbitMq::start().unwrap();
    let host = node.virtual_host().unwrap();
    host.queue("q", "#", &json!({})).unwrap();
    let publisher = Arc::new(publisher(&host.url(), ""));
    node.control(&["set_vm_memory_high_watermark", "0"]).unwrap();
    until(async || host.api("GET", "health/checks/alarms", &json!({})).err()).await;

    let store = Arc::new(MemoryStore::new());
    store.send_all(&(0..50).map(|n| message("t", n)).collect::<Vec<_>>()).await.unwrap();
    let settings = RelaySettings { attempts_max: Some(1), ..RelaySettings::default() };
    let relay =
        Relay::builder(store.clone(), publisher.clone()).settings(settings).build().unwrap();
    let alarm = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let blocked = until(async || {
            publisher.publish(&message("t", 0)).await.err().filter(|it| it.class() == Unreachable)
        });
        assert_fails(Err(blocked.await), Unreachable, "resource alarm (low on memory)");
        node.control(&["set_vm_memory_high_watermark", "0.9"]).unwrap();
        until(async || {
            let stats = store.stats().await.unwrap();
            assert_eq!(stats.quarantined, 0);
            (stats.pending == 0).then_some(())
        })
        .await;
    };
    let running = tokio::spawn(relay.run(std::future::pending()));
    Box::pin(alarm).await;
    running.abort();
    let mut ids = drain_ids(&host).await;
    ids.dedup();
    assert_eq!(ids, (0..50).collect::<Vec<_>>());
}
