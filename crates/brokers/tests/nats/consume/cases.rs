//! Basic consumer behaviour against a real server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sendoff_brokers::nats::{NatsOptions, NatsPublisher, NatsSubscription, SubscriptionOptions};
use sendoff_core::consumer::{ConsumerSettings, HandlerError, KeyOrder, Subscription};
use sendoff_core::inbox::{ConsumerName, DeliveryQuery, InboxAdmin};
use sendoff_core::publisher::PublishClass;
use sendoff_core::relay::Backoff;
use sendoff_core::{ErrorKind, Message, Publisher};

use super::{ACK_WAIT, Fixture, Log, eventually, message, name, quick, quick_options};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn round_trip() {
    let fixture = Fixture::new().await;
    let sent =
        Message::builder("shop", "placed").id("1").key("ü").header("h", " x ").body(vec![0, 255]);
    let sent = sent.build().unwrap();
    fixture.publish(std::slice::from_ref(&sent)).await;
    let expected = sent.clone();
    let log = Log::of(move |_, message, _| {
        assert_eq!(*message, expected);
        Box::pin(async { Ok(()) })
    });
    let worker = fixture.consume("billing", quick(), &log);
    log.until(1).await;
    let counters = worker.stop().await;
    assert_eq!((counters.handled, counters.retried, counters.quarantined), (1, 0, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn type_filter() {
    let fixture = Fixture::new().await;
    let of = |topic: &str, id: &str| Message::builder("shop", topic).id(id).build().unwrap();
    fixture
        .publish(&[of("orders.placed", "1"), of("mail.sent", "2"), of("orders.paid", "3")])
        .await;
    let log = Log::new();
    let options = SubscriptionOptions { topics: Some("orders.*".to_owned()), ..quick_options() };
    let worker = fixture.consume_with("billing", options, quick(), &log);
    let mut applied = log.until(2).await;
    applied.sort();
    assert_eq!(applied, ["1", "3"]);
    worker.stop().await;
    assert_eq!(log.applied().len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_each_receive_all() {
    let fixture = Fixture::new().await;
    fixture.publish(&[message(1, "a"), message(2, "a")]).await;
    let (billing, shipping) = (Log::new(), Log::new());
    let workers = [
        fixture.consume("billing", quick(), &billing),
        fixture.consume("shipping", quick(), &shipping),
    ];
    assert_eq!(billing.until(2).await, ["1", "2"]);
    assert_eq!(shipping.until(2).await, ["1", "2"]);
    for worker in workers {
        worker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_splits_work() {
    let fixture = Fixture::new().await;
    let messages: Vec<Message> = (0..40).map(|n| message(n, &format!("k{n}"))).collect();
    let slow = || {
        Log::of(|_, _, _| {
            Box::pin(async {
                tokio::time::sleep(Duration::from_millis(30)).await;
                Ok(())
            })
        })
    };
    let (one, other) = (slow(), slow());
    let free = ConsumerSettings { order: KeyOrder::Free, in_flight_max: 2, window: 4, ..quick() };
    let workers =
        [fixture.consume("billing", free.clone(), &one), fixture.consume("billing", free, &other)];
    fixture.publish(&messages).await;
    eventually("all are applied", || async { one.applied().len() + other.applied().len() == 40 })
        .await;
    for worker in workers {
        worker.stop().await;
    }
    let (one, other) = (one.applied(), other.applied());
    assert!(!one.is_empty() && !other.is_empty(), "{} and {}", one.len(), other.len());
    let mut all: Vec<String> = one.into_iter().chain(other).collect();
    all.sort();
    all.dedup();
    assert_eq!(all.len(), 40, "each is applied once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn error_redelivers_not_before_its_delay() {
    let fixture = Fixture::new().await;
    let log = Log::failing("1", 1, false);
    let wait = Duration::from_millis(400);
    let backoff = Backoff { first: wait, max: wait };
    let worker = fixture.consume("billing", ConsumerSettings { backoff, ..quick() }, &log);
    fixture.publish(&[message(1, "a")]).await;
    log.until(1).await;
    let attempts = log.attempts("1");
    assert_eq!(attempts.len(), 2);
    // Half of the wait is jitter.
    assert!(attempts[1] - attempts[0] >= wait / 2, "{:?}", attempts[1] - attempts[0]);
    let counters = worker.stop().await;
    assert_eq!((counters.handled, counters.retried), (1, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permanent_terminates() {
    let fixture = Fixture::new().await;
    fixture.publish(&[message(1, "a"), message(2, "b")]).await;
    let log = Log::failing("1", u32::MAX, true);
    let worker = fixture.consume("billing", quick(), &log);
    assert_eq!(log.until(1).await, ["2"], "it holds no other key");
    let subscription = fixture.subscription("billing", quick_options());
    eventually("both are settled with the broker", || async {
        subscription.outstanding().await.unwrap().messages == 0
    })
    .await;
    tokio::time::sleep(2 * ACK_WAIT).await;
    assert_eq!(log.attempts("1").len(), 1, "it never comes again");
    let query = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
    let quarantined = fixture.store.quarantined_deliveries(&query).await.unwrap();
    assert_eq!(quarantined.len(), 1);
    assert_eq!((quarantined[0].id.as_str(), quarantined[0].reason.as_str()), ("1", "permanent"));
    assert_eq!(quarantined[0].error.as_deref(), Some("permanent: never"));
    let counters = worker.stop().await;
    assert_eq!((counters.handled, counters.quarantined), (1, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn max_deliver_bounds() {
    let fixture = Fixture::new().await;
    fixture.publish(&[message(1, "a"), message(2, "a")]).await;
    let log = Log::failing("1", u32::MAX, false);
    let settings = ConsumerSettings { attempts_max: Some(3), ..quick() };
    let worker = fixture.consume("billing", settings, &log);
    fixture.until_entries(2).await;
    assert_eq!(log.attempts("1").len(), 3);
    let query = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
    let quarantined = fixture.store.quarantined_deliveries(&query).await.unwrap();
    assert_eq!((quarantined[0].reason.as_str(), quarantined[0].attempts), ("attempts", 3));
    worker.stop().await;
}

/// A dead process sends no acknowledgement, so its message is redelivered after `ack_wait`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ack_wait_redelivers() {
    let fixture = Fixture::new().await;
    fixture.publish(&[message(1, "a")]).await;
    let hangs = Log::of(|_, _, _| Box::pin(std::future::pending()));
    let dies = fixture.consume("billing", quick(), &hangs);
    eventually("it is at work", || async { hangs.attempts("1").len() == 1 }).await;
    dies.kill().await;
    let log = Log::new();
    let next = fixture.consume("billing", quick(), &log);
    assert_eq!(log.until(1).await, ["1"]);
    assert_eq!(next.stop().await.handled, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn durable_resumes() {
    let fixture = Fixture::new().await;
    fixture.publish(&[message(1, "a")]).await;
    let log = Log::new();
    let worker = fixture.consume("billing", quick(), &log);
    log.until(1).await;
    worker.stop().await;
    fixture.publish(&[message(2, "a")]).await;
    let worker = fixture.consume("billing", quick(), &log);
    assert_eq!(log.until(2).await, ["1", "2"]);
    let counters = worker.stop().await;
    assert_eq!(
        (counters.handled, counters.repeats),
        (1, 0),
        "what was acknowledged does not come again"
    );
}

/// A handler that is running at shutdown finishes, and its commit is acknowledged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_keeps_ack() {
    let fixture = Fixture::new().await;
    fixture.publish(&[message(1, "a"), message(2, "a")]).await;
    let log = Log::of(|_, _, _| {
        Box::pin(async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            Ok(())
        })
    });
    let worker = fixture.consume("billing", quick(), &log);
    eventually("it is at work", || async { log.attempts("1").len() == 1 }).await;
    let counters = worker.stop().await;
    assert_eq!(counters.handled, 1, "the second was not begun");
    assert_eq!(log.applied(), ["1"]);
    let subscription = fixture.subscription("billing", quick_options());
    assert_eq!(subscription.outstanding().await.unwrap().messages, 1, "given back");
    let worker = fixture.consume("billing", quick(), &log);
    assert_eq!(log.until(2).await, ["1", "2"]);
    assert_eq!(worker.stop().await.repeats, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ready() {
    let mut fixture = Fixture::new().await;
    let log = Log::new();
    let worker = fixture.consume("billing", quick(), &log);
    let is_ready = worker.ready.clone();
    eventually("it is ready", || async { is_ready.is_ready() }).await;
    fixture.server.nats.kill().unwrap();
    eventually("it is not ready without a broker", || async { !is_ready.is_ready() }).await;
    fixture.server.nats.restart().unwrap();
    eventually("it is ready again", || async { is_ready.is_ready() }).await;
    fixture.publish(&[message(1, "a")]).await;
    log.until(1).await;
    worker.stop().await;
    assert!(!is_ready.is_ready());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscribe_rejects_invalid() {
    let fixture = Fixture::new().await;
    let url = fixture.server.url("SUITE");
    let refused = |options: SubscriptionOptions| {
        NatsSubscription::new(&url, &name("billing"), options).unwrap_err().kind()
    };
    assert!(ConsumerName::new("").is_err());
    for topics in ["", "a..b", "a b", ">.a"] {
        let options = SubscriptionOptions { topics: Some(topics.to_owned()), ..quick_options() };
        assert_eq!(refused(options), ErrorKind::Invalid, "{topics:?}");
    }
    for durable in ["", "a.b", "a b", "a*"] {
        let options = SubscriptionOptions { durable: Some(durable.to_owned()), ..quick_options() };
        assert_eq!(refused(options), ErrorKind::Invalid, "{durable:?}");
    }
    let options = SubscriptionOptions { ack_wait: Duration::ZERO, ..quick_options() };
    assert_eq!(refused(options), ErrorKind::Invalid);
    assert!(NatsSubscription::new("http://x", &name("b"), quick_options()).is_err());
    // An existing durable consumer with a different filter.
    fixture.subscription("billing", quick_options()).outstanding().await.unwrap();
    let other = SubscriptionOptions { topics: Some("mail.>".to_owned()), ..quick_options() };
    let error = fixture.subscription("billing", other).outstanding().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    for settings in [
        ConsumerSettings { in_flight_max: 0, ..quick() },
        ConsumerSettings { window: 1, ..quick() },
        ConsumerSettings { attempts_max: Some(0), ..quick() },
        ConsumerSettings { lease: Duration::ZERO, ..quick() },
        ConsumerSettings { handler_timeout: Duration::ZERO, ..quick() },
        ConsumerSettings { requeue_poll: Duration::ZERO, ..quick() },
    ] {
        assert_eq!(settings.check().unwrap_err().kind(), ErrorKind::Invalid);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publish_rejects_invalid() {
    let fixture = Fixture::new().await;
    for (source, topic, id) in [("", "t", "1"), ("s", "", "1"), ("s", "t", ""), ("s", "t\n", "1")] {
        let built = Message::builder(source, topic).id(id).build();
        assert_eq!(built.unwrap_err().kind(), ErrorKind::Invalid);
    }
    let big = Message::builder("s", "t").body(vec![0; 2 << 20]).build().unwrap();
    let publisher =
        NatsPublisher::new(&fixture.server.url("SUITE"), NatsOptions::default()).unwrap();
    let error = publisher.publish(&big).await.unwrap_err();
    assert_eq!(error.class(), PublishClass::TooLarge, "{error}");
}

/// A handler that times out releases its admission, so two deliveries are applied once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_overrun_releases_the_admission_and_the_work_is_done_once_in_two_deliveries() {
    let fixture = Fixture::new().await;
    fixture.publish(&[message(1, "a")]).await;
    let log = Log::of(|_, _, attempt| {
        Box::pin(async move {
            if attempt == 1 {
                std::future::pending::<()>().await;
            }
            Ok(())
        })
    });
    let settings = ConsumerSettings { handler_timeout: Duration::from_millis(300), ..quick() };
    let worker = fixture.consume("billing", settings, &log);
    assert_eq!(log.until(1).await, ["1"]);
    assert_eq!(log.attempts("1").len(), 2);
    let counters = worker.stop().await;
    assert_eq!((counters.handled, counters.retried, counters.repeats), (1, 1, 0));
}

/// A handler may outlast `ack_wait`, because the consumer extends the deadline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_takes_longer_than_ack_wait_is_not_disturbed() {
    let fixture = Fixture::new().await;
    fixture.publish(&[message(1, "a"), message(2, "a")]).await;
    let twice = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&twice);
    let log = Log::of(move |_, message, attempt| {
        seen.fetch_or(attempt > 1, Ordering::SeqCst);
        let slow = message.id() == "1";
        Box::pin(async move {
            if slow {
                tokio::time::sleep(3 * ACK_WAIT).await;
            }
            Ok::<(), HandlerError>(())
        })
    });
    let worker = fixture.consume("billing", quick(), &log);
    assert_eq!(log.until(2).await, ["1", "2"]);
    assert!(!twice.load(Ordering::SeqCst));
    let counters = worker.stop().await;
    assert_eq!((counters.handled, counters.retried, counters.repeats), (2, 0, 0));
}
