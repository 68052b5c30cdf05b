//! The row-lock relay under skewed traffic, failing keys, slow links and quotas.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::memory::MemoryStore;
use sendoff_core::publisher::{PublishClass, PublisherLimits};
use sendoff_core::relay::{Hold, Progress, Report, RowLockRelay, RowLockSettings};
use sendoff_core::store::{ClaimRequest, ClaimStore, Claimed, Excluded};
use sendoff_core::{Message, PublishError, Publisher, Result};
use tokio::time::{Instant, sleep, sleep_until};

use crate::relay::fixture::{Fixture, message};

const MILLI: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// A database behind a link that takes `row_micros` for each row.
#[derive(Debug)]
struct Database {
    store: MemoryStore,
    row_micros: AtomicU64,
    /// What it takes to scan past excluded keys.
    skip_seconds: AtomicU64,
    has_key_column: bool,
    claims: AtomicU64,
}

#[async_trait]
impl ClaimStore for Database {
    fn address(&self) -> &str {
        "link:"
    }

    async fn claim<'a>(&'a self, request: &ClaimRequest) -> Result<Option<Box<dyn Claimed + 'a>>> {
        self.claim_except(request, &Excluded::default()).await
    }

    async fn claim_except<'a>(
        &'a self,
        request: &ClaimRequest,
        excluded: &Excluded,
    ) -> Result<Option<Box<dyn Claimed + 'a>>> {
        let mut excluded = excluded.clone();
        excluded.keys.retain(|_| self.has_key_column);
        if !excluded.keys.is_empty() {
            sleep(Duration::from_secs(self.skip_seconds.load(Ordering::Relaxed))).await;
        }
        let claimed = self.store.claim_except(request, &excluded).await?;
        let rows = claimed.as_ref().map_or(0, |claimed| claimed.rows().len() as u64);
        self.claims.fetch_add(1, Ordering::Relaxed);
        sleep(MILLI + Duration::from_micros(rows * self.row_micros.load(Ordering::Relaxed))).await;
        Ok(claimed)
    }
}

/// Takes one request per `spacing`, even if its sender gave up, and answers after `latency`. It
/// rejects keys that start with `bad`, and never answers those that start with `hang`.
#[derive(Debug)]
struct Target {
    slots: usize,
    latency: Duration,
    spacing: Mutex<Duration>,
    rejection: Mutex<Option<PublishError>>,
    free_at: Mutex<Instant>,
    requests: AtomicU64,
    taken: Mutex<Vec<(String, usize)>>,
}

#[async_trait]
impl Publisher for Target {
    fn address(&self) -> &str {
        "target:"
    }

    fn limits(&self) -> PublisherLimits {
        PublisherLimits { in_flight_max: self.slots, ..PublisherLimits::default() }
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        let key = message.key().unwrap_or_default().to_owned();
        self.requests.fetch_add(1, Ordering::Relaxed);
        if key.starts_with("hang") {
            return std::future::pending().await;
        }
        let rejection = self.rejection.lock().expect("no panic").clone();
        let rejection = rejection.filter(|_| key.starts_with("bad"));
        if rejection.is_none() {
            let id = message.id().parse().expect("ids are numbers");
            self.taken.lock().expect("no panic").push((key, id));
        }
        let at = {
            let mut free_at = self.free_at.lock().expect("no panic");
            *free_at = Instant::now().max(*free_at) + *self.spacing.lock().expect("no panic");
            *free_at
        };
        sleep_until(at + self.latency).await;
        rejection.map_or(Ok(()), Err)
    }
}

struct World {
    fixture: Fixture,
    database: Arc<Database>,
    target: Arc<Target>,
    sent: usize,
    reasons: Arc<Mutex<Vec<String>>>,
}

impl World {
    fn new(slots: usize, latency: Duration) -> Self {
        Self::with(slots, latency, true)
    }

    fn with(slots: usize, latency: Duration, has_key_column: bool) -> Self {
        let fixture = Fixture::new();
        let store = fixture.store.another();
        let database = Database {
            store,
            row_micros: 10.into(),
            skip_seconds: 0.into(),
            has_key_column,
            claims: 0.into(),
        };
        let target = Target {
            slots,
            latency,
            spacing: Mutex::default(),
            rejection: Mutex::default(),
            free_at: Mutex::new(Instant::now()),
            requests: 0.into(),
            taken: Mutex::default(),
        };
        let (database, target) = (Arc::new(database), Arc::new(target));
        Self { fixture, database, target, sent: 0, reasons: Arc::default() }
    }

    /// Sends `count` messages over `keys` keys that start with `prefix`.
    async fn send(&mut self, prefix: &str, count: usize, keys: usize) {
        let one = |n| message(self.sent + n, Some(&format!("{prefix}{}", n % keys)));
        self.fixture.send(&(0..count).map(one).collect::<Vec<_>>()).await;
        self.sent += count;
    }

    fn start(&self, hold: Hold, batch: usize) -> Progress {
        let reasons = Arc::clone(&self.reasons);
        let relay = RowLockRelay::builder(self.database.clone(), self.target.clone())
            .settings(RowLockSettings { batch, ..RowLockSettings::default() })
            .hold(hold)
            .report(move |report| {
                if let Report::PublishFailed { error, .. } = report {
                    reasons.lock().expect("no panic").push(error.detail().to_owned());
                }
            });
        let relay = relay.build().expect("valid");
        let progress = relay.progress();
        tokio::spawn(relay.run(std::future::pending()));
        progress
    }

    fn reject(&self, error: Option<PublishError>) {
        *self.target.rejection.lock().expect("no panic") = error;
    }

    fn requests(&self) -> u64 {
        self.target.requests.load(Ordering::Relaxed)
    }

    fn taken(&self, prefix: &str) -> usize {
        let taken = self.target.taken.lock().expect("no panic");
        let matching = taken.iter().filter(|(key, _)| key.starts_with(prefix));
        matching.map(|(_, id)| id).collect::<HashSet<_>>().len()
    }

    /// How long it takes until `count` messages with this prefix have arrived, up to two minutes.
    async fn time_until(&self, prefix: &str, count: usize) -> Duration {
        let started = Instant::now();
        while self.taken(prefix) < count && started.elapsed() < SECOND * 120 {
            sleep(MILLI * 100).await;
        }
        started.elapsed()
    }

    fn assert_once_and_in_order(&self) {
        let mut taken = self.target.taken.lock().expect("no panic").clone();
        taken.sort_by(|a, b| a.0.cmp(&b.0));
        assert!(taken.is_sorted_by(|a, b| a < b));
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_key_does_not_starve_others() {
    for (batch, has_key_column) in [(1_000, true), (1_000, false), (1, true)] {
        let mut world = World::with(64, MILLI * 100, has_key_column);
        world.send("hot", 20_000, 1).await;
        world.start(Hold::Key, batch);
        sleep(SECOND * 5).await;
        world.send("new", 1, 1).await;
        assert!(world.time_until("new", 1).await <= SECOND);
        if batch > 1 {
            world.send("other", 640, 640).await;
            assert!(world.time_until("other", 640).await <= SECOND * 2);
        }
        let before = world.taken("hot");
        sleep(SECOND * 10).await;
        assert!(world.taken("hot") - before >= 90, "{}", world.taken("hot") - before);
        world.assert_once_and_in_order();
    }
}

#[tokio::test(start_paused = true)]
async fn busy_keys_take_turns_in_order() {
    let mut world = World::new(64, MILLI * 100);
    for prefix in ["a", "b", "c"] {
        world.send(prefix, 9_000, 1).await;
    }
    world.start(Hold::Key, 100);
    sleep(SECOND * 20).await;
    world.send("new", 1, 1).await;
    assert!(world.time_until("new", 1).await <= SECOND);
    assert!(["a", "b", "c"].iter().all(|prefix| world.taken(prefix) >= 40));
    world.assert_once_and_in_order();
}

#[tokio::test(start_paused = true)]
async fn a_backlog_too_long_to_skip_still_drains() {
    let mut world = World::new(64, MILLI * 100);
    world.database.skip_seconds.store(6, Ordering::Relaxed);
    world.send("hot", 500, 1).await;
    world.send("new", 1, 1).await;
    world.start(Hold::Key, 100);
    assert!(world.time_until("", 501).await <= SECOND * 60);
    world.assert_once_and_in_order();
}

#[tokio::test(start_paused = true)]
async fn an_even_backlog_keeps_the_target_busy() {
    for (keys, count, millis) in [(4, 1_000, 25_500), (100, 6_400, 10_500), (6_400, 6_400, 10_500)]
    {
        let mut world = World::new(64, MILLI * 100);
        world.send("k", count, keys).await;
        world.start(Hold::Key, 1_000);
        assert!(world.time_until("k", count).await <= MILLI * millis);
        world.assert_once_and_in_order();
    }
}

#[tokio::test(start_paused = true)]
async fn failing_keys_neither_starve_others_nor_flood_the_target() {
    let mut world = World::new(64, MILLI * 100);
    world.reject(Some(PublishError::unreachable("404").ambiguous()));
    world.send("bad", 10_000, 10_000).await;
    world.start(Hold::Key, 1_000);
    sleep(SECOND * 20).await;
    let before = world.requests();
    world.send("new", 1, 1).await;
    let took = world.time_until("new", 1).await;
    sleep((SECOND * 20).saturating_sub(took)).await;
    let retries = world.requests() - before;
    assert!(took <= SECOND && retries <= 1_600, "{took:?}, {retries} retries");
    world.reject(None);
    assert!(world.time_until("bad", 10_000).await <= SECOND * 25);
    world.assert_once_and_in_order();
}

#[tokio::test(start_paused = true)]
async fn messages_that_hang_do_not_starve_others() {
    let mut world = World::new(2, MILLI * 100);
    world.send("hang", 3, 3).await;
    world.send("k", 100, 100).await;
    world.start(Hold::Key, 1_000);
    assert!(world.time_until("k", 100).await <= SECOND * 90);
}

#[tokio::test(start_paused = true)]
async fn claims_fit_a_slow_link_and_grow_back() {
    let mut world = World::new(64, Duration::ZERO);
    world.database.row_micros.store(50_000, Ordering::Relaxed);
    world.send("k", 11_000, 11_000).await;
    let progress = world.start(Hold::Key, 200);
    // The first claim takes 10 s, and the link needs 50 s for these.
    assert!(world.time_until("k", 1_000).await <= SECOND * 65);
    assert_eq!(progress.tally().store_failures, 1);
    world.database.row_micros.store(10, Ordering::Relaxed);
    world.database.claims.store(0, Ordering::Relaxed);
    world.time_until("k", 11_000).await;
    assert!(world.database.claims.load(Ordering::Relaxed) < 70);
}

#[tokio::test(start_paused = true)]
async fn under_a_quota_nothing_is_sent_twice() {
    let mut world = World::new(4_096, MILLI);
    *world.target.spacing.lock().expect("no panic") = MILLI * 10;
    world.send("k", 3_000, 1_000).await;
    world.start(Hold::Key, 1_000);
    assert!(world.time_until("k", 3_000).await <= SECOND * 32);
    world.assert_once_and_in_order();
}

#[tokio::test(start_paused = true)]
async fn timeouts_end_soon_after_a_quota_begins() {
    let mut world = World::new(4_096, MILLI);
    world.send("fast", 3_000, 1_000).await;
    let progress = world.start(Hold::Key, 1_000);
    world.time_until("fast", 3_000).await;
    sleep(SECOND).await;
    *world.target.spacing.lock().expect("no panic") = MILLI * 10;
    world.send("k", 5_000, 1_000).await;
    assert!(world.time_until("k", 5_000).await <= SECOND * 65);
    assert!(progress.tally().unknown <= 700, "{}", progress.tally().unknown);
}

#[tokio::test(start_paused = true)]
async fn repeated_refusals_back_off_and_say_why() {
    let wait = MILLI * 100;
    for (hold, class, requests_max) in [
        (Hold::All, PublishClass::Postponed { wait }, 10),
        (Hold::All, PublishClass::Throttled { wait }, 10),
        (Hold::Key, PublishClass::Postponed { wait }, 100),
        (Hold::Key, PublishClass::Throttled { wait }, 100),
        (Hold::Key, PublishClass::Unreachable, 200),
    ] {
        let mut world = World::new(64, MILLI);
        world.reject(Some(PublishError::new(class, "the queue is full")));
        world.send("bad", 10, 10).await;
        world.start(hold, 1_000);
        sleep(SECOND * 60).await;
        assert!(world.requests() <= requests_max, "{hold} {class:?}: {}", world.requests());
        assert_eq!(world.reasons.lock().expect("no panic")[0], "the queue is full");
        world.reject(None);
        assert!(world.time_until("bad", 10).await <= SECOND * 60);
    }
}

#[tokio::test(start_paused = true)]
async fn a_target_that_is_slow_at_any_load_keeps_its_concurrency() {
    let mut world = World::new(4_096, SECOND * 3);
    world.send("hang", 1, 1).await;
    world.send("k", 3_000, 3_000).await;
    world.start(Hold::Key, 1_000);
    assert!(world.time_until("k", 3_000).await <= SECOND * 30);
}

#[tokio::test(start_paused = true)]
async fn a_long_queue_lowers_the_limit_before_anything_times_out() {
    let mut world = World::new(4_096, MILLI);
    *world.target.spacing.lock().expect("no panic") = MILLI * 100;
    world.send("first", 40, 40).await;
    let progress = world.start(Hold::Key, 1_000);
    sleep(SECOND * 5).await;
    world.send("k", 200, 200).await;
    sleep(SECOND * 30).await;
    assert_eq!((progress.tally().settled, progress.tally().unknown), (240, 0));
}
