//! When user code panics, the relay reports it and keeps running.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::memory::{Act, MemoryPublisher, On};
use sendoff_core::publisher::PublisherLimits;
use sendoff_core::relay::RelaySettings;
use sendoff_core::store::{OutboxAdmin, Place};
use sendoff_core::{Message, PublishError, Publisher, Relay};

use crate::relay::fixture::{Fixture, assert_key_order, message, quick, until};

/// A custom publisher whose methods each panic the given number of times.
#[derive(Debug)]
struct Faulty {
    inner: MemoryPublisher,
    limits: AtomicU32,
    /// Applies only to message `1`.
    check: AtomicU32,
    reset: AtomicU32,
}

impl Faulty {
    fn new(inner: &MemoryPublisher, limits: u32, check: u32, reset: u32) -> Arc<Self> {
        Arc::new(Self {
            inner: inner.clone(),
            limits: AtomicU32::new(limits),
            check: AtomicU32::new(check),
            reset: AtomicU32::new(reset),
        })
    }
}

fn panic_while_any(left: &AtomicU32) {
    let more = |left: u32| left.checked_sub(1);
    if left.try_update(Ordering::SeqCst, Ordering::SeqCst, more).is_ok() {
        panic!("on purpose");
    }
}

#[async_trait]
impl Publisher for Faulty {
    fn address(&self) -> &str {
        "faulty:"
    }

    fn limits(&self) -> PublisherLimits {
        panic_while_any(&self.limits);
        self.inner.limits()
    }

    fn check(&self, message: &Message) -> Result<(), PublishError> {
        if message.id() == "1" {
            panic_while_any(&self.check);
        }
        self.inner.check(message)
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        self.inner.publish(message).await
    }

    async fn reset(&self) {
        panic_while_any(&self.reset);
        self.inner.reset().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_that_panics_is_a_failed_attempt_of_its_message_alone() {
    let fixture = Fixture::new();
    let target = Faulty::new(&fixture.target, 0, 3, 0);
    let relay = fixture.relay_between(Arc::new(fixture.store.another()), target, quick());
    fixture.send(&[message(1, Some("k")), message(2, Some("k")), message(3, None)]).await;
    fixture.delivered(3).await;
    fixture.settled().await;
    let ids = fixture.target.ids();
    assert_eq!(ids, ["3", "1", "2"], "its key waits for it, the others do not");
    assert!(relay.has_report("failed 1"));
    // A fetch may find the message again and repeat the check, which is harmless.
    assert!((1..=3).contains(&relay.progress.tally().failed));
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_check_that_always_panics_ends_in_quarantine_where_attempts_are_bounded() {
    let fixture = Fixture::new();
    let target = Faulty::new(&fixture.target, 0, u32::MAX, 0);
    let settings = RelaySettings { attempts_max: Some(3), ..quick() };
    let relay = fixture.relay_between(Arc::new(fixture.store.another()), target, settings);
    fixture.send(&[message(1, Some("k")), message(2, None)]).await;
    until("it is quarantined", async || relay.has_report("quarantined")).await;
    let found = fixture.store.find("1", None).await.expect("found");
    assert_eq!(found[0].place, Place::Quarantined);
    assert!(relay.progress.tally().failed >= 2, "it was tried again before");
    let error = found[0].last_error.clone().expect("it says why");
    assert!(error.contains("panicked"), "{error}");
    assert_eq!(fixture.target.ids(), ["2"]);
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_target_that_panics_over_its_limits_is_down_until_it_does_not() {
    let fixture = Fixture::new();
    // Enough panics for several retries, but few enough to end quickly.
    let target = Faulty::new(&fixture.target, 12, 0, 0);
    let relay = fixture.relay_between(Arc::new(fixture.store.another()), target.clone(), quick());
    fixture.send(&(1..=20).map(|n| message(n, Some("k"))).collect::<Vec<_>>()).await;
    until("it is reported", async || relay.has_report("down")).await;
    fixture.delivered(20).await;
    fixture.settled().await;
    assert_eq!(target.limits.load(Ordering::SeqCst), 0);
    assert!(relay.has_report("up") && !relay.has_report("failed"), "nobody's attempts are used up");
    assert_key_order(&fixture.target.deliveries());
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_reset_that_panics_is_no_failure_of_the_store() {
    let fixture = Fixture::new();
    fixture.target.next(1, On::Id("1".into()), Act::Hang);
    let target = Faulty::new(&fixture.target, 0, 0, 1);
    let relay = fixture.relay_between(Arc::new(fixture.store.another()), target.clone(), quick());
    fixture.send(&[message(1, Some("k")), message(2, Some("k"))]).await;
    fixture.delivered(2).await;
    fixture.settled().await;
    assert_eq!(target.reset.load(Ordering::SeqCst), 0, "it was reset");
    assert!(!relay.has_report("store"));
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_report_hook_that_panics_does_not_end_the_relay() {
    let fixture = Fixture::new();
    fixture.target.next(1, On::Id("1".into()), Act::Refuse(PublishError::failed("not yet")));
    fixture.send(&[message(1, Some("k")), message(2, Some("k"))]).await;
    let relay = Relay::builder(Arc::new(fixture.store.another()), Arc::new(fixture.target.clone()))
        .settings(quick())
        .clock(fixture.clock.clone())
        .report(|_| panic!("on purpose"))
        .build()
        .expect("the settings are in range");
    let stop = tokio::time::sleep(Duration::from_secs(20));
    let once = relay.run_once(Arc::new(fixture.store.another()), stop).await.expect("it drains");
    assert_eq!(once.tally.settled, 2);
    assert_eq!(fixture.target.ids(), ["1", "2"]);
}
