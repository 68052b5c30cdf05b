//! One run: the database, the brokers and the senders, on one thread in virtual time.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use sendoff_core::memory::{MemoryStore, MemoryTransaction, PlainRow};
use sendoff_core::relay::{Hold, RelaySettings, RowLockSettings};
use sendoff_core::store::{OutboxAdmin, Which};
use sendoff_core::time::Clock;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::broker::{Broker, BrokerModel};
use crate::ledger::{Draft, Ledger, Order, Rules};
use crate::link::LinkModel;
use crate::trace::{self, note};
use crate::workers::{Application, Audit, Targets};

pub(crate) const SOURCE: &str = "simulation";

static BODY: [u8; 100_000] = [0; 100_000];

pub(crate) const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub(crate) const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[derive(Debug, Clone)]
pub(crate) enum Mode {
    Lanes(RelaySettings),
    RowLocks(RowLockSettings, Hold),
}

/// What stays the same throughout a run.
#[derive(Debug, Clone)]
pub(crate) struct Setup {
    pub(crate) mode: Mode,
    pub(crate) order: Order,
    pub(crate) link: LinkModel,
    /// The seqs skipped after each message, as if other traffic had passed.
    pub(crate) seq_gap: i64,
    /// Replaces every higher size threshold in the relay.
    pub(crate) bounds: usize,
    /// The second one, if any, gets the topic `b`.
    pub(crate) brokers: Vec<BrokerModel>,
    pub(crate) application: Option<Application>,
}

impl Setup {
    pub(crate) fn publish_timeout(&self) -> Duration {
        match &self.mode {
            Mode::Lanes(settings) => settings.publish_timeout,
            Mode::RowLocks(settings, _) => settings.publish_timeout,
        }
    }

    fn rules(&self) -> Rules {
        let (passes_quarantined, attempts_max) = match &self.mode {
            Mode::Lanes(settings) => (settings.hold == Hold::All, settings.attempts_max),
            Mode::RowLocks(settings, _) => (true, settings.attempts_max),
        };
        let publishes = self.application.as_ref().is_none_or(|one| one.targets != Targets::None);
        Rules { publishes, order: self.order, passes_quarantined, attempts_max }
    }
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) setup: Setup,
    pub(crate) clock: Clock,
    pub(crate) store: MemoryStore,
    pub(crate) brokers: Vec<Broker>,
    /// Tells open transactions that the database has crashed.
    pub(crate) crashed: Notify,
    ledger: Mutex<Ledger>,
    audit: Mutex<Audit>,
}

/// Runs `script` in a new world. The same arguments give the same events.
pub(crate) fn simulate<T>(
    seed: u64,
    setup: Setup,
    records: bool,
    script: impl AsyncFnOnce(&Arc<World>) -> T,
) -> T {
    // The relay draws its jitter from this generator too.
    fastrand::seed(seed);
    sendoff_core::relay::set_bounds_ceiling(setup.bounds);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().unwrap().block_on(async {
        trace::begin(records);
        let clock = Clock::tokio();
        let world = World {
            store: MemoryStore::with_clock(clock.clone()),
            brokers: setup.brokers.iter().map(Broker::new).collect(),
            ledger: Mutex::new(Ledger::new(setup.rules())),
            audit: Mutex::default(),
            crashed: Notify::new(),
            clock,
            setup,
        };
        // Scaled with the window. Total order holds no more rows than a database releases.
        if let Mode::Lanes(settings) = &world.setup.mode
            && settings.hold != Hold::All
        {
            world.store.set_released_max(settings.window_rows / 12);
        }
        script(&Arc::new(world)).await
    })
}

impl World {
    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        // There is one thread, so waiting for the lock would never end.
        self.ledger.try_lock().unwrap()
    }

    pub(crate) fn audit(&self) -> MutexGuard<'_, Audit> {
        self.audit.try_lock().unwrap()
    }

    /// Inserts messages in a transaction that stays open. Returns it with their ids.
    pub(crate) async fn insert(&self, drafts: Vec<Draft>) -> (MemoryTransaction, Range<usize>) {
        let mut transaction = self.store.begin();
        let first = self.ledger().messages.len();
        let ids = first..first + drafts.len();
        for (id, draft) in ids.clone().zip(drafts) {
            let row = PlainRow {
                id: id.to_string(),
                source: SOURCE.to_owned(),
                topic: draft.topic.to_owned(),
                key: draft.key.clone(),
                headers: "{}".to_owned(),
                body: Bytes::from_static(&BODY[..draft.bytes]),
                due_at: draft.delay.map(|delay| self.clock.now() + delay),
            };
            let seq = transaction.insert(row).await.unwrap();
            self.store.set_last_seq(seq + self.setup.seq_gap);
            note!("insert m{id} at seq {seq}: {draft:?}");
            self.ledger().inserted(seq, draft);
        }
        (transaction, ids)
    }

    pub(crate) async fn commit(&self, transaction: MemoryTransaction, ids: Range<usize>) {
        transaction.commit().await.unwrap();
        note!("commit {ids:?}");
        ids.for_each(|id| self.ledger().committed(id));
    }

    pub(crate) async fn send(&self, drafts: impl Iterator<Item = Draft>) -> Range<usize> {
        let (transaction, ids) = self.insert(drafts.collect()).await;
        self.commit(transaction, ids.clone()).await;
        ids
    }

    /// Rolls back the open transactions, and reissues the seqs above the last committed one.
    pub(crate) fn crash(&self) {
        self.crashed.notify_waiters();
        self.store.set_last_seq(self.ledger().last_committed_seq());
    }

    pub(crate) async fn requeue_all(&self) {
        self.store.requeue(&Which::All).await.unwrap();
        let mut ledger = self.ledger();
        ledger.pending.clone().into_iter().for_each(|id| ledger.retried(id, false));
    }

    /// Waits up to `limit` for a condition. Returns how long that took, if it came true.
    pub(crate) async fn until(
        &self,
        limit: Duration,
        holds: impl Fn(&Ledger) -> bool,
    ) -> Option<Duration> {
        let start = Instant::now();
        while !holds(&self.ledger()) {
            if start.elapsed() >= limit {
                return None;
            }
            sleep(millis(10).max(start.elapsed() / 50)).await;
        }
        Some(start.elapsed())
    }

    /// Waits up to `limit` for the outbox to be empty. Returns how long that took, if it is.
    pub(crate) async fn drained(&self, limit: Duration) -> Option<Duration> {
        let took = self.until(limit, |ledger| ledger.pending.is_empty()).await?;
        let stats = self.store.stats().await.unwrap();
        assert_eq!(stats.pending + stats.quarantined, 0, "the ledger disagrees with the store");
        Some(took)
    }
}
