//! Adaptive polling, with default settings and a store that sends no notifications.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use sendoff_core::memory::MemoryStore;
use sendoff_core::relay::{Progress, RelaySettings, RowLockRelay};
use sendoff_core::store::delivery::DeliveryStore;
use sendoff_core::store::{
    Backlog, ClaimRequest, ClaimStore, Claimed, FetchRequest, FetchResult, LaneCursor, LeaseGrant,
    LeaseRequest, OutboxAdmin, OutboxStore, PauseAdmin, PauseScope, PublishResult, RelayId,
    ResumeRequest, ResumeResult, Settled,
};
use sendoff_core::{Relay, Result};
use tokio::time::{Instant, sleep};

use crate::relay::fixture::{Fixture, message};

#[derive(Debug)]
struct Silent {
    store: MemoryStore,
    quick: bool,
    /// Calls of `look` and `tend`.
    costly_calls: AtomicU64,
    look_delay_ms: AtomicU64,
}

impl Silent {
    fn of(fixture: &Fixture, quick: bool) -> Arc<Self> {
        let store = fixture.store.another();
        Arc::new(Self { store, quick, costly_calls: 0.into(), look_delay_ms: 0.into() })
    }
}

#[async_trait::async_trait]
impl OutboxStore for Silent {
    fn address(&self) -> &str {
        "silent:"
    }

    fn subscribed(&self) -> Option<Arc<dyn DeliveryStore>> {
        self.store.subscribed()
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        self.store.lease(request).await
    }

    async fn look(&self, request: &FetchRequest) -> Result<FetchResult> {
        self.costly_calls.fetch_add(1, Ordering::Relaxed);
        if let delay_ms @ 1.. = self.look_delay_ms.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(delay_ms)).await;
        }
        self.store.look(request).await
    }

    async fn tend(&self, request: &ResumeRequest) -> Result<ResumeResult> {
        self.costly_calls.fetch_add(1, Ordering::Relaxed);
        self.store.tend(request).await
    }

    async fn is_idle(&self, _: &[LaneCursor], _: Duration) -> Result<bool> {
        let stats = self.store.stats().await?;
        Ok(stats.pending + stats.paused == 0 && self.store.pauses().await?.is_empty())
    }

    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled> {
        self.store.settle(relay, results).await
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        OutboxStore::backlog(&self.store, count_max).await
    }

    async fn news(&self) -> Result<()> {
        pending().await
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        OutboxStore::sweep(&self.store, rows_max).await
    }

    fn allows_quick_polls(&self) -> bool {
        self.quick
    }
}

#[async_trait::async_trait]
impl ClaimStore for Silent {
    fn address(&self) -> &str {
        "silent:"
    }

    async fn claim<'a>(&'a self, request: &ClaimRequest) -> Result<Option<Box<dyn Claimed + 'a>>> {
        ClaimStore::claim(&self.store, request).await
    }
}

/// Starts a relay that ends with the test's runtime, and lets it become idle.
async fn start(row_locks: bool, quick: bool) -> (Fixture, Progress) {
    let fixture = Fixture::new();
    let store = Silent::of(&fixture, quick);
    let (target, wake) = (Arc::new(fixture.target.clone()), fixture.wake.clone());
    let progress;
    if row_locks {
        let relay = RowLockRelay::builder(store, target).wake(wake).build().expect("defaults");
        progress = relay.progress();
        tokio::spawn(relay.run(pending()));
    } else {
        let relay = Relay::builder(store, target).clock(fixture.clock.clone()).wake(wake);
        let relay = relay.build().expect("defaults");
        progress = relay.progress();
        tokio::spawn(relay.run(pending()));
    }
    sleep(Duration::from_millis(1_050)).await;
    (fixture, progress)
}

/// The longest latency in a steady flow, after its first message.
async fn latency(fixture: &Fixture) -> Duration {
    let mut latencies = Vec::new();
    for n in 1..=200 {
        sleep(Duration::from_millis(1)).await;
        fixture.store.send_all(&[message(n, None)]).await.expect("sent");
        let sent = Instant::now();
        fixture.delivered(n).await;
        latencies.push(sent.elapsed());
    }
    latencies.into_iter().skip(1).max().expect("not empty")
}

async fn polls_in(seconds: u64, progress: &Progress) -> u64 {
    let before = progress.tally().looks;
    sleep(Duration::from_secs(seconds)).await;
    progress.tally().looks - before
}

#[tokio::test(start_paused = true)]
async fn polls_are_quick_while_messages_flow_and_slow_down_afterwards() {
    for row_locks in [false, true] {
        let (fixture, progress) = start(row_locks, true).await;
        let latency = latency(&fixture).await;
        assert!(latency <= Duration::from_millis(4), "row locks {row_locks}: {latency:?}");
        let (slowing, idle) = (polls_in(2, &progress).await, polls_in(10, &progress).await);
        assert!(slowing <= 62, "row locks {row_locks}: {slowing}");
        assert!((49..=60).contains(&idle), "row locks {row_locks}: {idle}");
    }
}

#[tokio::test(start_paused = true)]
async fn polls_keep_up_with_twenty_messages_a_second() {
    for row_locks in [false, true] {
        let (fixture, _) = start(row_locks, true).await;
        let (mut random, mut latencies) = (fastrand::Rng::with_seed(1), Vec::new());
        for n in 1..=320 {
            // The gaps between independent arrivals are exponential.
            sleep(Duration::from_secs_f64(-(1.0 - random.f64()).ln() / 20.0)).await;
            fixture.store.send_all(&[message(n, None)]).await.expect("sent");
            let sent = Instant::now();
            fixture.delivered(n).await;
            latencies.extend((n > 2).then(|| sent.elapsed()));
        }
        latencies.sort();
        let p99 = latencies[314];
        assert!(p99 <= Duration::from_millis(35), "row locks {row_locks}: {p99:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_gap_longer_than_the_interval_does_not_end_quick_polls() {
    for row_locks in [false, true] {
        let (fixture, _) = start(row_locks, true).await;
        for gap_ms in [230, 270, 310, 350] {
            for (n, wait_ms) in [20, 20, 20, 20, gap_ms].into_iter().enumerate() {
                sleep(Duration::from_millis(wait_ms)).await;
                let count = fixture.target.ids().len() + 1;
                fixture.store.send_all(&[message(count, None)]).await.expect("sent");
                let sent = Instant::now();
                fixture.delivered(count).await;
                let waited = sent.elapsed();
                assert!(n < 4 || waited.as_millis() <= 40, "row locks {row_locks}: {waited:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn fetches_and_settlements_are_batched_under_load_only() {
    let (fixture, progress) = start(false, true).await;
    for n in 1..=2_000 {
        let messages: Vec<_> = (0..4).map(|at| message(n * 4 + at, None)).collect();
        fixture.send(&messages).await;
        sleep(Duration::from_millis(1)).await;
    }
    fixture.delivered(8_000).await;
    let tally = progress.tally();
    assert!(tally.looks < 300 && tally.settlements < 300, "2,000 wake-ups: {tally:?}");

    sleep(Duration::from_secs(1)).await;
    for n in 1..=50 {
        fixture.send(&[message(format!("quiet-{n}"), None)]).await;
        sleep(Duration::from_millis(2)).await;
        assert_eq!(fixture.target.ids().len(), 8_000 + n);
    }
}

#[tokio::test(start_paused = true)]
async fn fetches_are_batched_at_a_low_rate_while_the_database_is_congested() {
    let fixture = Fixture::new();
    let store = Silent::of(&fixture, true);
    let relay = Relay::builder(store.clone(), Arc::new(fixture.target.clone()));
    let relay = relay.clock(fixture.clock.clone()).wake(fixture.wake.clone()).build().unwrap();
    let progress = relay.progress();
    tokio::spawn(relay.run(pending()));

    let mut fetches = Vec::new();
    for (phase, delay_ms) in [1, 6, 1].into_iter().enumerate() {
        store.look_delay_ms.store(delay_ms, Ordering::Relaxed);
        let before = progress.tally().looks;
        for n in 0..1_000 {
            fixture.send(&[message(format!("{phase}-{n}"), None)]).await;
            sleep(Duration::from_millis(2)).await;
        }
        fetches.push(progress.tally().looks - before);
    }

    // Back to back, the slow fetches would number 333.
    assert!(fetches[0] >= 900 && fetches[1] < 150 && fetches[2] >= 700, "{fetches:?}");
}

#[tokio::test(start_paused = true)]
async fn a_backlog_does_not_linger_even_with_a_small_window() {
    let fixture = Fixture::new();
    let messages: Vec<_> = (0..4_000).map(|n| message(n, None)).collect();
    fixture.send(&messages).await;
    let started = Instant::now();
    let relay =
        fixture.relay(RelaySettings { window_rows: 100, in_flight_max: 100, ..Default::default() });
    fixture.delivered(4_000).await;
    // 40 windows, each settled after 3 ms.
    assert!(started.elapsed() < Duration::from_millis(400), "{:?}", started.elapsed());
    relay.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_wake_up_causes_no_quick_polls() {
    for row_locks in [false, true] {
        let (fixture, progress) = start(row_locks, true).await;
        fixture.send(&[message(1, None)]).await;
        fixture.delivered(1).await;
        let polls = polls_in(1, &progress).await;
        assert!(polls <= 8, "row locks {row_locks}: {polls}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_can_opt_out_of_quick_polls() {
    let (fixture, _) = start(false, false).await;
    assert!(latency(&fixture).await >= Duration::from_millis(100));
}

#[tokio::test(start_paused = true)]
async fn an_idle_relay_makes_one_cheap_call_per_poll_and_still_notices_a_pause() {
    let fixture = Fixture::new();
    let store = Silent::of(&fixture, true);
    let target = Arc::new(fixture.target.clone());
    let relay = fixture.relay_between(store.clone(), target, RelaySettings::default());
    let polls = polls_in(60, &relay.progress).await;
    let costly = store.costly_calls.load(Ordering::Relaxed);
    assert!(polls >= 300 && costly <= 18, "{costly} costly calls in {polls} polls");

    fixture.store.pause(&PauseScope::Key("k".to_owned()), "").await.expect("paused");
    sleep(Duration::from_millis(202)).await;
    fixture.send(&[message(1, Some("k"))]).await;
    sleep(Duration::from_secs(5)).await;
    assert!(fixture.target.ids().is_empty());
    fixture.store.resume(None).await.expect("resumed");
    fixture.delivered(1).await;
    relay.stop().await;
}
