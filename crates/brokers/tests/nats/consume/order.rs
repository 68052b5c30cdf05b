//! A key's messages are applied in order across failures, crashes and takeovers.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sendoff_brokers::nats::SubscriptionOptions;
use sendoff_core::Message;
use sendoff_core::consumer::{ConsumerSettings, HandlerError, Subscription};
use sendoff_core::inbox::{DeliveryQuery, InboxAdmin, WhichDelivery};
use sendoff_core::store::Which;

use super::{ACK_WAIT, Fixture, Log, eventually, message, quick, quick_options};

/// A short lease, so that the successor takes over before the server redelivers anything.
fn short_lease() -> ConsumerSettings {
    ConsumerSettings { lease: Duration::from_millis(300), ..quick() }
}

/// Returns messages `0..count`, cycling through `keys` keys.
fn messages(count: u32, keys: u32) -> Vec<Message> {
    (0..count).map(|n| message(n, &(n % keys).to_string())).collect()
}

/// Asserts that every message was applied once, in key order.
fn assert_in_order(applied: &[String], count: u32, keys: u32) {
    let mut last: HashMap<u32, u32> = HashMap::new();
    for id in applied {
        let n: u32 = id.parse().unwrap();
        if let Some(before) = last.insert(n % keys, n) {
            assert!(before < n, "{n} after {before}: {applied:?}");
        }
    }
    let mut all: Vec<u32> = applied.iter().map(|id| id.parse().unwrap()).collect();
    all.sort_unstable();
    assert_eq!(all, (0..count).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_message_holds_only_its_own_key() {
    let fixture = Fixture::new().await;
    fixture.publish(&messages(12, 3)).await;
    let log = Log::failing("0", 5, false);
    let worker = fixture.consume("billing", quick(), &log);
    let applied = log.until(12).await;
    assert_in_order(&applied, 12, 3);
    let position = |id: &str| applied.iter().position(|of| of == id).unwrap();
    assert!(position("11") < position("0"), "the other keys went on: {applied:?}");
    let counters = worker.stop().await;
    assert_eq!((counters.handled, counters.retried, counters.repeats), (12, 5, 0));
}

/// A key's first message was delivered to a process that died. Its later messages wait for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deliveries_of_a_crashed_process_are_applied_before_later_ones() {
    let fixture = Fixture::new().await;
    fixture.publish(&messages(6, 2)).await;
    let hangs = Log::of(|_, _, _| Box::pin(std::future::pending()));
    let options = || SubscriptionOptions { ack_wait: 3 * ACK_WAIT, ..quick_options() };
    let dies = fixture.consume_with("billing", options(), short_lease(), &hangs);
    eventually("it is at work", || async { !hangs.attempts("0").is_empty() }).await;
    dies.kill().await;
    let later: Vec<Message> = messages(12, 2).split_off(6);
    fixture.publish(&later).await;
    let log = Log::new();
    let next = fixture.consume_with("billing", options(), short_lease(), &log);
    assert_in_order(&log.until(12).await, 12, 2);
    next.stop().await;
}

/// A crashed server forgets its last deliveries. Its pending count can then be lower than the
/// number that the consumer holds, although some pending messages are still missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn order_holds_when_the_server_forgets_its_last_deliveries() {
    // It forgets the last deliveries or all. If all, the dead consumer's count as never delivered.
    for everything in [false, false, true] {
        let mut fixture = Fixture::new().await;
        fixture.publish(&messages(6, 2)).await;
        let hangs = Log::of(|_, _, _| Box::pin(std::future::pending()));
        let options = || SubscriptionOptions { ack_wait: 3 * ACK_WAIT, ..quick_options() };
        let dies = fixture.consume_with("billing", options(), short_lease(), &hangs);
        let observer = fixture.subscription("billing", options());
        eventually("all are with it", || async {
            observer.outstanding().await.unwrap().messages == 6
        })
        .await;
        dies.kill().await;
        // The server persists its state several times a second.
        tokio::time::sleep(Duration::from_millis(400)).await;
        let log = Log::new();
        let next = fixture.consume_with("billing", options(), short_lease(), &log);
        eventually("it has the work", || async { next.progress.status().is_active }).await;
        let later: Vec<Message> = messages(40, 2).split_off(6);
        fixture.publish(&later).await;
        eventually("they are with it", || async {
            observer.outstanding().await.unwrap().messages == 40
        })
        .await;
        fixture.server.nats.kill().unwrap();
        if everything {
            fixture.server.nats.forget_deliveries().unwrap();
        }
        fixture.server.nats.restart().unwrap();
        assert_in_order(&log.until(40).await, 40, 2);
        next.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_at_random_keep_each_keys_order_and_apply_everything_once() {
    const COUNT: u32 = 300;
    let fixture = Fixture::new().await;
    fixture.publish(&messages(COUNT, 5)).await;
    let log = Log::of(|_, message, attempt| {
        // Some messages fail their first attempt.
        let fails = attempt == 1 && message.id().ends_with('7');
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(4)).await;
            if fails { Err(HandlerError::retry("not yet")) } else { Ok(()) }
        })
    });
    for _ in 0..4 {
        let worker = fixture.consume("billing", quick(), &log);
        let before = log.applied().len();
        eventually("it works", || async { log.applied().len() > before + 10 }).await;
        tokio::time::sleep(Duration::from_millis(fastrand::u64(0..50))).await;
        worker.kill().await;
    }
    let worker = fixture.consume("billing", quick(), &log);
    assert_in_order(&log.until(COUNT as usize).await, COUNT, 5);
    worker.stop().await;
    assert_eq!(log.applied().len(), COUNT as usize);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_process_stands_by_and_takes_over() {
    let fixture = Fixture::new().await;
    let (one, other) = (Log::new(), Log::new());
    let first = fixture.consume("billing", quick(), &one);
    fixture.publish(&messages(4, 2)).await;
    one.until(4).await;
    let second = fixture.consume("billing", quick(), &other);
    fixture.publish(&messages(8, 2).split_off(4)).await;
    one.until(8).await;
    assert!(other.applied().is_empty(), "it stands by");
    // After a graceful stop, the successor starts at once.
    first.stop().await;
    fixture.publish(&messages(10, 2).split_off(8)).await;
    other.until(2).await;
    // After a crash, it starts when the dead consumer's lease expires.
    let third = fixture.consume("billing", quick(), &one);
    second.kill().await;
    fixture.publish(&messages(12, 2).split_off(10)).await;
    let mut all = one.until(10).await;
    all.splice(8..8, other.applied());
    assert_in_order(&all, 12, 2);
    third.stop().await;
}

/// When memory is short, messages held behind a failed one return to the broker and stay in order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_is_bounded_where_a_failed_message_holds_many() {
    let fixture = Fixture::new().await;
    let mut sent: Vec<Message> = (0..60).map(|n| message(n, "stuck")).collect();
    sent.extend((60..70).map(|n| message(n, "well")));
    fixture.publish(&sent).await;
    let open = Arc::new(AtomicBool::new(false));
    let opened = Arc::clone(&open);
    let log = Log::of(move |_, message, _| {
        let fails = message.id() == "0" && !opened.load(Ordering::SeqCst);
        Box::pin(async move { if fails { Err(HandlerError::retry("stuck")) } else { Ok(()) } })
    });
    let settings = ConsumerSettings { in_flight_max: 2, window: 8, ..quick() };
    let worker = fixture.consume("billing", settings, &log);
    // Sixty messages exceed the window, but the other key's later messages still arrive.
    let healthy = log.until(10).await;
    assert_eq!(healthy, (60..70).map(|n| n.to_string()).collect::<Vec<_>>());
    open.store(true, Ordering::SeqCst);
    let applied = log.until(70).await;
    assert_eq!(applied[10..], (0..60).map(|n| n.to_string()).collect::<Vec<_>>()[..]);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requeued_message_is_handled_before_the_next_of_its_key() {
    let fixture = Fixture::new().await;
    fixture.publish(&[message(1, "a"), message(2, "a")]).await;
    let log = Log::failing("1", 1, true);
    let worker = fixture.consume("billing", quick(), &log);
    eventually("the second is held", || async {
        let query = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
        let entries = fixture.store.quarantined_deliveries(&query).await.unwrap();
        entries.iter().any(|entry| entry.reason == "held")
    })
    .await;
    let all = WhichDelivery { consumer: None, which: Which::All };
    assert_eq!(fixture.store.requeue_deliveries(&all).await.unwrap(), 1);
    assert_eq!(log.until(2).await, ["1", "2"]);
    let query = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
    eventually("it is gone from the quarantine", || async {
        fixture.store.quarantined_deliveries(&query).await.unwrap().is_empty()
    })
    .await;
    let counters = worker.stop().await;
    assert_eq!((counters.handled, counters.quarantined), (2, 1));
}

/// A message that was deleted from the stream holds its key only temporarily.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_message_does_not_block_its_key() {
    let fixture = Fixture::new().await;
    fixture.publish(&[message(1, "a"), message(2, "a")]).await;
    let log = Log::failing("1", u32::MAX, false);
    let wait = Duration::from_secs(2);
    let backoff = sendoff_core::relay::Backoff { first: wait, max: wait };
    let worker = fixture.consume("billing", ConsumerSettings { backoff, ..quick() }, &log);
    eventually("it has failed", || async { !log.attempts("1").is_empty() }).await;
    tokio::time::sleep(ACK_WAIT / 4).await;
    let stream = fixture.server.context().await.get_stream("SUITE").await.unwrap();
    assert!(stream.delete_message(1).await.unwrap());
    assert_eq!(log.until(1).await, ["2"]);
    assert_eq!(worker.stop().await.gone, 1);
    let subscription = fixture.subscription("billing", quick_options());
    assert_eq!(subscription.outstanding().await.unwrap().messages, 0);
}

/// The same bound applies to the total size of the held messages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_is_bounded_in_bytes_too() {
    let fixture = Fixture::new().await;
    let big = |n: u32, key: &str| {
        let message = Message::builder("shop", "placed").id(n.to_string()).key(key);
        message.body(vec![0; 10_000]).build().unwrap()
    };
    let mut sent: Vec<Message> = (0..20).map(|n| big(n, "stuck")).collect();
    sent.push(big(20, "well"));
    fixture.publish(&sent).await;
    let open = Arc::new(AtomicBool::new(false));
    let opened = Arc::clone(&open);
    let log = Log::of(move |_, message, _| {
        let fails = message.id() == "0" && !opened.load(Ordering::SeqCst);
        Box::pin(async move { if fails { Err(HandlerError::retry("stuck")) } else { Ok(()) } })
    });
    let settings = ConsumerSettings { window_bytes: 35_000, ..quick() };
    let worker = fixture.consume("billing", settings, &log);
    assert_eq!(log.until(1).await, ["20"]);
    open.store(true, Ordering::SeqCst);
    let applied = log.until(21).await;
    assert_eq!(applied[1..], (0..20).map(|n| n.to_string()).collect::<Vec<_>>()[..]);
    worker.stop().await;
}
