//! Locked rows affect only their keys, and a relay that makes no progress says why.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::memory::{Act, MemoryStore, On};
use sendoff_core::relay::RelaySettings;
use sendoff_core::store::delivery::DeliveryStore;
use sendoff_core::store::{
    Backlog, FetchRequest, FetchResult, LeaseGrant, LeaseRequest, OutboxAdmin, OutboxStore,
    PublishResult, RelayId, Settled, StallCause,
};
use sendoff_core::{Error, ErrorKind, PublishError, Result};
use tokio::time::sleep;

use crate::relay::fixture::{Fixture, Running, assert_key_order, message, quick, until};

#[derive(Debug)]
struct Obstructed {
    inner: MemoryStore,
    locked: Mutex<HashSet<i64>>,
    fetches_hang: AtomicBool,
}

impl Obstructed {
    fn start(fixture: &Fixture, locked: &[i64], settings: RelaySettings) -> (Arc<Self>, Running) {
        let locked = Mutex::new(locked.iter().copied().collect());
        let store =
            Arc::new(Self { inner: fixture.store.another(), locked, fetches_hang: false.into() });
        (store.clone(), fixture.relay_between(store, Arc::new(fixture.target.clone()), settings))
    }

    fn unlock(&self) {
        self.locked.lock().expect("no panic").clear();
    }
}

#[async_trait]
impl OutboxStore for Obstructed {
    fn address(&self) -> &str {
        self.inner.address()
    }

    fn subscribed(&self) -> Option<Arc<dyn DeliveryStore>> {
        self.inner.subscribed()
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        self.inner.lease(request).await
    }

    async fn look(&self, request: &FetchRequest) -> Result<FetchResult> {
        sleep(Duration::from_millis(2)).await;
        while self.fetches_hang.load(Ordering::SeqCst) {
            sleep(Duration::from_secs(1)).await;
        }
        self.inner.look(request).await
    }

    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled> {
        sleep(Duration::from_millis(2)).await;
        if results.iter().any(|one| self.locked.lock().expect("no panic").contains(&one.seq)) {
            return Err(Error::new(ErrorKind::Locked, "settling"));
        }
        self.inner.settle(relay, results).await
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        self.inner.backlog(count_max).await
    }

    async fn news(&self) -> Result<()> {
        self.inner.news().await
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        self.inner.sweep(rows_max).await
    }
}

fn fail(fixture: &Fixture, id: i64, times: u16) {
    for _ in 0..times {
        fixture.target.next(1, On::Id(id.to_string()), Act::Refuse(PublishError::failed("later")));
    }
}

fn cause(relay: &Running) -> Option<StallCause> {
    relay.progress.stall().map(|stall| stall.cause)
}

#[tokio::test(start_paused = true)]
async fn whichever_rows_are_locked_other_keys_drain_and_order_holds() {
    for seed in 0..12 {
        let (mut random, fixture) = (fastrand::Rng::with_seed(seed), Fixture::new());
        // Odd ids share three hot keys, whose rows fail and are locked. Even ids have their own.
        let key =
            |id: i64| if id % 2 == 0 { format!("own-{id}") } else { format!("hot-{}", id % 3) };
        let locked: Vec<i64> = (0..8).map(|_| random.i64(0..40) * 2 + 1).collect();
        for id in (1..80).step_by(2) {
            fail(&fixture, id, random.u16(0..6).saturating_sub(3));
        }
        let settings = RelaySettings { window_rows: 64, in_flight_max: 16, ..quick() };
        let (store, relay) = Obstructed::start(&fixture, &locked, settings);
        let messages: Vec<_> = (1..=600).map(|id| message(id, Some(&key(id)))).collect();
        for batch in messages.chunks(12) {
            fixture.send(batch).await;
            sleep(Duration::from_millis(random.u64(0..15))).await;
        }
        until(&format!("seed {seed}: the other keys are delivered"), async || {
            sleep(Duration::from_millis(200)).await;
            let is_own = |key: Option<&str>| key.is_some_and(|key| key.starts_with("own"));
            fixture.target.deliveries().iter().filter(|one| is_own(one.message.key())).count()
                == 300
        })
        .await;
        assert!(relay.readiness.is_ready(), "seed {seed}");
        store.unlock();
        fixture.delivered(600).await;
        fixture.settled().await;
        assert_eq!(fixture.target.deliveries().len(), 600, "seed {seed}");
        assert_key_order(&fixture.target.deliveries());
        relay.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_locked_row_is_reported_once_and_does_not_hold_up_a_stop() {
    let fixture = Fixture::new();
    let settings =
        RelaySettings { cancel_after: Duration::from_secs(600), ..RelaySettings::default() };
    let (_, relay) = Obstructed::start(&fixture, &[2], settings);
    fixture.send(&(1..=3).map(|id| message(id, Some("k"))).collect::<Vec<_>>()).await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!((relay.count("Waiting"), cause(&relay)), (1, Some(StallCause::Locked)));
    assert_eq!(relay.stop().await.confirmed, 3);
    let stats = fixture.store.stats().await.expect("stats");
    assert_eq!((stats.pending, stats.lanes_leased), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_fetch_that_hangs_is_a_stall_while_the_relay_stays_ready() {
    let fixture = Fixture::new();
    let (store, relay) = Obstructed::start(&fixture, &[], RelaySettings::default());
    store.fetches_hang.store(true, Ordering::SeqCst);
    sleep(Duration::from_secs(61)).await;
    assert_eq!(cause(&relay), None, "nothing is due");
    fixture.send(&[message(1, None)]).await;
    sleep(Duration::from_secs(29)).await;
    assert_eq!(cause(&relay), None);
    sleep(Duration::from_secs(11)).await;
    assert_eq!(cause(&relay), Some(StallCause::Unknown));
    assert!(relay.readiness.is_ready());
    sleep(Duration::from_secs(60)).await;
    store.fetches_hang.store(false, Ordering::SeqCst);
    until("it resumes", async || cause(&relay).is_none()).await;
    assert_eq!((relay.count("Stalled"), relay.count("Resumed")), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_failing_target_is_named_as_the_cause_and_a_slow_one_is_no_stall() {
    for (action, expected) in [
        (Act::Refuse(PublishError::unreachable("refused")), Some(StallCause::Target)),
        (Act::Refuse(PublishError::failed("rejected")), Some(StallCause::Publish)),
        (Act::Delay(Duration::from_secs(4)), None),
    ] {
        let fixture = Fixture::new();
        fixture.target.always(On::Any, action);
        fixture.send(&(1..=50).map(|id| message(id, Some("k"))).collect::<Vec<_>>()).await;
        let relay = fixture.relay(RelaySettings::default());
        sleep(Duration::from_secs(65)).await;
        assert_eq!((cause(&relay), relay.has_report("Stalled")), (expected, expected.is_some()));
        relay.kill().await;
    }
}
