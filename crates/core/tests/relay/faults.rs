//! During a database failure the relay is not ready, loses nothing and recovers on its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::memory::{Act, MemoryStore, On};
use sendoff_core::relay::{Backoff, RelaySettings};
use sendoff_core::store::delivery::DeliveryStore;
use sendoff_core::store::{
    Backlog, FetchRequest, FetchResult, LeaseGrant, LeaseRequest, OutboxAdmin, OutboxStore,
    PublishResult, RelayId, ResumeRequest, ResumeResult, Settled,
};
use sendoff_core::{Error, ErrorKind, Message, PublishError, Result};

use crate::relay::fixture::{Fixture, assert_key_order, message, quick, until};

/// A store whose connection can fail or hang.
#[derive(Debug)]
pub(crate) struct Faulty {
    inner: MemoryStore,
    fetch_latency: Option<Duration>,
    lease_latency: Option<Duration>,
    down: AtomicBool,
    stalled: AtomicBool,
    settles_stalled: AtomicBool,
    /// The next settle call that releases a key commits, but its response is lost.
    loses_answer: AtomicBool,
}

impl Faulty {
    pub(crate) fn new(inner: MemoryStore) -> Self {
        Self {
            inner,
            fetch_latency: None,
            lease_latency: None,
            down: AtomicBool::new(false),
            stalled: AtomicBool::new(false),
            settles_stalled: AtomicBool::new(false),
            loses_answer: AtomicBool::new(false),
        }
    }

    /// Adds fetch latency. Paused time cannot advance while the relay repeats instant fetches.
    pub(crate) fn with_latency(inner: MemoryStore) -> Self {
        Self { fetch_latency: Some(Duration::from_millis(1)), ..Self::new(inner) }
    }

    pub(crate) fn down(&self, down: bool) {
        self.down.store(down, Ordering::SeqCst);
    }

    pub(crate) fn stall(&self, stalled: bool) {
        self.stalled.store(stalled, Ordering::SeqCst);
    }

    async fn pass(&self) -> Result<()> {
        while self.stalled.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        if self.down.load(Ordering::SeqCst) {
            return Err(Error::new(ErrorKind::Unreachable, "asking the store"));
        }
        Ok(())
    }
}

#[async_trait]
impl OutboxStore for Faulty {
    fn address(&self) -> &str {
        self.inner.address()
    }

    fn subscribed(&self) -> Option<Arc<dyn DeliveryStore>> {
        self.inner.subscribed()
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        self.pass().await?;
        let grant = self.inner.lease(request).await;
        if let Some(latency) = self.lease_latency {
            tokio::time::sleep(latency).await;
        }
        grant
    }

    async fn look(&self, request: &FetchRequest) -> Result<FetchResult> {
        self.pass().await?;
        if let Some(latency) = self.fetch_latency {
            tokio::time::sleep(latency).await;
        }
        self.inner.look(request).await
    }

    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled> {
        while self.settles_stalled.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        self.pass().await?;
        let settled = self.inner.settle(relay, results).await?;
        if settled.released > 0 && self.loses_answer.swap(false, Ordering::SeqCst) {
            return Err(Error::new(ErrorKind::Unreachable, "settling"));
        }
        Ok(settled)
    }

    async fn tend(&self, request: &ResumeRequest) -> Result<ResumeResult> {
        self.inner.tend(request).await
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        self.pass().await?;
        self.inner.backlog(count_max).await
    }

    async fn news(&self) -> Result<()> {
        self.pass().await?;
        self.inner.news().await
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        self.pass().await?;
        self.inner.sweep(rows_max).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_database_that_goes_away_makes_the_relay_unready_until_it_is_back() {
    let fixture = Fixture::new();
    let store = std::sync::Arc::new(Faulty::new(fixture.store.another()));
    let target = std::sync::Arc::new(fixture.target.clone());
    let relay = fixture.relay_between(store.clone(), target, quick());
    fixture.send(&[message(1, Some("k"))]).await;
    fixture.delivered(1).await;
    assert!(relay.readiness.is_ready());
    store.down(true);
    until("it is not ready", async || !relay.readiness.is_ready()).await;
    assert!(relay.has_report("store"));
    fixture.send(&(2..=100).map(|n| message(n, Some("k"))).collect::<Vec<_>>()).await;
    // Longer than the lease, so the relay must reacquire its lanes.
    tokio::time::sleep(Duration::from_millis(900)).await;
    store.down(false);
    fixture.delivered(100).await;
    until("it is ready again", async || relay.readiness.is_ready()).await;
    assert_key_order(&fixture.target.deliveries());
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn confirmations_are_settled_after_a_database_outage() {
    let fixture = Fixture::new();
    fixture.target.always(On::Any, Act::Delay(Duration::from_millis(150)));
    let store = std::sync::Arc::new(Faulty::new(fixture.store.another()));
    let target = std::sync::Arc::new(fixture.target.clone());
    let settings = RelaySettings { lease: Duration::from_secs(30), ..quick() };
    let relay = fixture.relay_between(store.clone(), target, settings);
    fixture.send(&(1..=50).map(|n| message(n, None)).collect::<Vec<_>>()).await;
    until("all are in flight", async || relay.progress.tally().in_flight == 50).await;
    store.down(true);
    fixture.delivered(50).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(fixture.store.stats().await.expect("stats").published, 0);
    store.down(false);
    fixture.settled().await;
    assert_eq!(fixture.target.tally().repeated, 0, "nothing is published again");
    assert_eq!(fixture.store.stats().await.expect("stats").published, 50);
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_released_key_keeps_its_order_after_a_lost_settle_response() {
    let fixture = Fixture::new();
    fixture.target.next(1, On::Id("1".into()), Act::Refuse(PublishError::failed("not yet")));
    let store = std::sync::Arc::new(Faulty::new(fixture.store.another()));
    store.loses_answer.store(true, Ordering::SeqCst);
    let target = std::sync::Arc::new(fixture.target.clone());
    // Long enough for the low watermark to pass the held message.
    let wait = Duration::from_secs(3);
    let settings = RelaySettings { backoff: Backoff { first: wait, max: wait }, ..quick() };
    let relay = fixture.relay_between(store.clone(), target, settings);
    fixture.send(&[message(1, Some("k")), message(2, Some("k"))]).await;
    let mut other = 100;
    while store.loses_answer.load(Ordering::SeqCst) {
        fixture.send(&[message(other, None)]).await;
        other += 1;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // The settle call has committed, but the relay does not know it.
    fixture.send(&[message(3, Some("k"))]).await;
    fixture.delivered(3 + other - 100).await;
    assert_key_order(&fixture.target.deliveries());
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rows_and_bytes_in_memory_stay_within_their_bounds() {
    let fixture = Fixture::new();
    fixture.target.always(On::Any, Act::Delay(Duration::from_millis(2)));
    let body = vec![7; 100_000];
    let messages: Vec<Message> = (0..400)
        .map(|n| {
            let builder = Message::builder("test", "topic").id(n.to_string()).body(body.clone());
            builder.build().expect("valid")
        })
        .collect();
    fixture.send(&messages).await;
    let settings =
        RelaySettings { window_rows: 64, in_flight_max: 16, window_bytes: 1_000_000, ..quick() };
    let relay = fixture.relay(settings);
    let mut most = (0, 0);
    while fixture.target.deliveries().len() < 400 {
        let counters = relay.progress.tally();
        most = (most.0.max(counters.window_rows), most.1.max(counters.window_bytes));
        tokio::time::sleep(Duration::from_micros(200)).await;
    }
    assert!(most.0 <= 64, "{} rows", most.0);
    // The limit, plus one row of overshoot for each of the two fetches.
    assert!(most.1 <= 1_000_000 + 2 * 100_100, "{} bytes", most.1);
    assert!(fixture.target.tally().in_flight_peak <= 16);
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pending_reports_count_towards_the_memory_limit() {
    let fixture = Fixture::new();
    let store = std::sync::Arc::new(Faulty::new(fixture.store.another()));
    fixture.target.always(On::Any, Act::Refuse(PublishError::failed("not now")));
    let body = vec![7; 100_000];
    let message = |n: u32| Message::builder("test", "topic").id(n.to_string()).body(body.clone());
    let messages: Result<Vec<Message>> = (0..100).map(|n| message(n).build()).collect();
    fixture.send(&messages.expect("valid")).await;
    store.settles_stalled.store(true, Ordering::SeqCst);
    let settings = RelaySettings { window_bytes: 1_000_000, ..quick() };
    let target = std::sync::Arc::new(fixture.target.clone());
    let relay = fixture.relay_between(store.clone(), target, settings);
    until("some have failed", async || relay.progress.tally().failed >= 5).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    let failed = relay.progress.tally().failed;
    assert!(failed <= 12, "{failed} of 100 kB each are kept");
    store.settles_stalled.store(false, Ordering::SeqCst);
    until("all have failed", async || relay.progress.tally().failed >= 100).await;
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_relay_asks_the_store_seldom() {
    let fixture = Fixture::new();
    let relay = fixture.relay(RelaySettings { poll: Duration::from_millis(200), ..quick() });
    until("it runs", async || relay.progress.tally().looks > 0).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    let (before, begun) = (relay.progress.tally().looks, tokio::time::Instant::now());
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (fetches, passed) = (relay.progress.tally().looks - before, begun.elapsed());
    // At most one fetch per 160 ms, plus a concurrent one per 100 ms if a fetch is slow.
    let most = u64::try_from(passed.as_millis() / 160 + passed.as_millis() / 100).unwrap();
    assert!((5..=most).contains(&fetches), "{fetches} fetches in {passed:?} with a poll of 200 ms");
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn dropping_a_relay_is_as_safe_as_a_crash() {
    let fixture = Fixture::new();
    fixture.target.always(On::Any, Act::Delay(Duration::from_millis(1)));
    fixture
        .send(&(0..500).map(|n| message(n, Some(&format!("k{}", n % 5)))).collect::<Vec<_>>())
        .await;
    for _ in 0..5 {
        let relay = fixture.relay(quick());
        let count = fixture.target.deliveries().len();
        until("it delivers", async || fixture.target.deliveries().len() > count + 20).await;
        relay.kill().await;
    }
    let relay = fixture.relay(quick());
    fixture.settled().await;
    assert_key_order(&fixture.target.deliveries());
    let mut ids = fixture.target.ids();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 500);
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_stop_waits_neither_for_the_poll_nor_for_a_retry_nor_for_a_target_that_is_down() {
    let fixture = Fixture::new();
    let day = Duration::from_secs(86_400);
    let settings = RelaySettings {
        poll: day,
        lease: day,
        backoff: Backoff { first: day / 2, max: day },
        ..RelaySettings::default()
    };
    fixture.target.always(On::Id("1".into()), Act::Refuse(PublishError::failed("no")));
    fixture.target.always(On::Id("2".into()), Act::Refuse(PublishError::unreachable("nobody")));
    fixture.send(&[message(1, None), message(2, None)]).await;
    let relay = fixture.relay(settings);
    until("both were tried", async || fixture.target.tally().begun >= 2).await;
    until("the failure is settled", async || relay.has_report("failed 1")).await;
    let asked = tokio::time::Instant::now();
    relay.stop().await;
    assert!(asked.elapsed() < Duration::from_secs(20), "{:?}", asked.elapsed());
    assert_eq!(fixture.store.stats().await.expect("stats").pending, 2);
}

#[tokio::test(start_paused = true)]
async fn a_relay_stopped_while_it_acquires_lanes_releases_them() {
    let fixture = Fixture::new();
    let lease_latency = Some(Duration::from_millis(100));
    let store =
        std::sync::Arc::new(Faulty { lease_latency, ..Faulty::new(fixture.store.another()) });
    let target = std::sync::Arc::new(fixture.target.clone());
    let relay = fixture.relay_between(store, target, RelaySettings::default());
    let leased = async || fixture.store.stats().await.expect("stats").lanes_leased;
    until("the store has granted lanes", async || leased().await > 0).await;
    relay.stop().await;
    assert_eq!(leased().await, 0);
}
