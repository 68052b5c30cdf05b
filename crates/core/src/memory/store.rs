//! The memory store's handle, and the API that relays use.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::Notify;

use super::delivery::MemoryDeliveries;
use super::row::{PlainRow, Stored};
use super::shared::{Shared, later};
use super::state::{ADDRESS, Pair, SCHEMA_VERSION, State};
use super::transaction::MemoryTransaction;
use crate::barrier::members::renew_for_task;
use crate::barrier::{KeySource, run_task};
use crate::error::Result;
use crate::lane::LANES_DEFAULT;
use crate::message::Message;
use crate::publisher::PublishError;
use crate::store::delivery::{BatchCommand, DeliveryStore};
use crate::store::{
    ActionRequest, Backlog, FetchRequest, FetchResult, HeldRequest, LaneCursor, LeaseGrant,
    LeaseRequest, OpenSender, OutboxStore, PublishFailure, PublishResult, RelayHeartbeat, RelayId,
    ResumeRequest, ResumeResult, Settled,
};
use crate::time::{Clock, Timestamp};

/// How long a source and id are remembered for deduplication.
const HORIZON: Duration = Duration::from_secs(24 * 60 * 60);

/// An outbox in memory, which behaves like the databases.
///
/// Clones and [`MemoryStore::another`] share the data. Its clock acts as the database's clock; pass
/// a manual clock to control time in tests.
///
/// ```
/// # use sendoff_core::memory::MemoryStore;
/// # use sendoff_core::store::OutboxAdmin;
/// # use sendoff_core::Outbox;
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> sendoff_core::Result<()> {
/// let store = MemoryStore::new();
/// let outbox = Outbox::new("shop");
/// let mut transaction = store.begin();
/// outbox.send(&mut transaction, &outbox.message("orders.placed").build()?).await?;
/// assert_eq!(store.stats().await?.pending, 0);
/// transaction.commit().await?;
/// assert_eq!(store.stats().await?.pending, 1);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct MemoryStore {
    pub(super) shared: Arc<Shared>,
    /// The last notification count that this handle reported.
    notified: Arc<AtomicU64>,
    pub(super) keys: Option<Arc<dyn KeySource>>,
}

impl fmt::Debug for MemoryStore {
    /// Shows only the address, since bodies must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MemoryStore").field(&ADDRESS).finish()
    }
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryStore {
    /// Creates an empty, migrated store that uses the system clock.
    #[must_use]
    pub fn new() -> Self {
        Self::with(Clock::system(), SCHEMA_VERSION)
    }

    /// Creates an empty, migrated store that uses `clock`.
    #[must_use]
    pub fn with_clock(clock: Clock) -> Self {
        Self::with(clock, SCHEMA_VERSION)
    }

    /// Creates a store with no schema, like a new database. Other operations fail until
    /// [`crate::store::OutboxAdmin::migrate`] has run.
    #[must_use]
    pub fn unmigrated(clock: Clock) -> Self {
        Self::with(clock, 0)
    }

    fn with(clock: Clock, schema: u32) -> Self {
        Self {
            shared: Arc::new(Shared {
                outbox_id: format!("{:016x}", uuid::Uuid::now_v7().as_u64_pair().1),
                state: Mutex::new(State::new(LANES_DEFAULT, schema)),
                clock,
                offset: 0.into(),
                ended: Notify::new(),
                barriers: Arc::default(),
            }),
            notified: Arc::new(AtomicU64::new(0)),
            keys: None,
        }
    }

    /// Sets the source for barriers' key probes, for this handle and those derived from it.
    #[must_use]
    pub fn with_key_source(mut self, source: Arc<dyn KeySource>) -> Self {
        self.keys = Some(source);
        self
    }

    /// Returns a handle to the same data with its own notifications, like another process's.
    #[must_use]
    pub fn another(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            notified: Arc::new(AtomicU64::new(self.shared.lock().notifications)),
            keys: self.keys.clone(),
        }
    }

    /// The subscribers and their deliveries, for [`Store::with_deliveries`](crate::backend::Store::with_deliveries).
    #[must_use]
    pub fn deliveries(&self) -> Arc<dyn DeliveryStore> {
        Arc::new(MemoryDeliveries(Arc::clone(&self.shared)))
    }

    /// Begins a transaction. Several may be open at once; a message is visible when its transaction
    /// has committed.
    #[must_use]
    pub fn begin(&self) -> MemoryTransaction {
        MemoryTransaction::begin(Arc::clone(&self.shared))
    }

    /// Inserts a row in its own transaction, like another program's plain INSERT. Returns its seq.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Duplicate`] if the source and id were already sent,
    /// [`crate::ErrorKind::Invalid`] if a name violates a size limit.
    pub async fn insert(&self, row: PlainRow) -> Result<i64> {
        let mut transaction = self.begin();
        let seq = transaction.insert(row).await?;
        transaction.commit().await?;
        Ok(seq)
    }

    /// Deletes the rows with this id directly, like an operator at a SQL prompt.
    pub fn delete(&self, id: &str) {
        let mut state = self.shared.lock();
        let rows = state.rows.values().filter(|row| row.plain.id == id);
        let seqs: Vec<i64> = rows.map(|row| row.seq).collect();
        for seq in seqs {
            state.remove(seq);
        }
    }

    /// Sets the schema version, as another Sendoff release would. `usable_from` is the oldest
    /// version whose programs can use the schema, and defaults to `version`.
    pub fn set_schema_version(&self, version: u32, usable_from: Option<u32>) {
        let mut state = self.shared.lock();
        state.schema = version;
        state.usable_from = usable_from.unwrap_or(version);
    }

    /// Sets how many held rows of a key one settlement releases, so that a test can reach the
    /// handling of long queues with few rows. The default is 20,000.
    pub fn set_released_max(&self, rows: usize) {
        self.shared.lock().released_max = rows;
    }

    /// Sets the last seq allocated, like PostgreSQL's `setval`. No row may have a higher one.
    pub fn set_last_seq(&self, seq: i64) {
        self.shared.lock().seq_last = seq;
    }

    /// Steps the store's clock to `now`, as a time server might. It runs on from there.
    pub fn set_time(&self, now: Timestamp) {
        let offset = now.as_microsecond() - self.shared.clock.now().as_microsecond();
        self.shared.offset.store(offset, Ordering::Relaxed);
    }

    /// Backdates every deduplication entry by `by`, so that it reaches the horizon sooner.
    pub fn age_pairs(&self, by: Duration) {
        for pair in self.shared.lock().pairs.values_mut() {
            if let Pair::Committed { sent_at, .. } = pair {
                *sent_at = sent_at.checked_sub(by).unwrap_or(Timestamp::MIN);
            }
        }
    }
}

#[async_trait]
impl OutboxStore for MemoryStore {
    fn address(&self) -> &str {
        ADDRESS
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        let now = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("leasing lanes")?;
        Ok(state.lease(request, now))
    }

    async fn heartbeats(&self) -> Result<Vec<RelayHeartbeat>> {
        let now = self.shared.now();
        Ok(self.shared.lock().relay_heartbeats(now))
    }

    async fn look(&self, request: &FetchRequest) -> Result<FetchResult> {
        let now = self.shared.now();
        let state = self.shared.lock();
        state.need_schema("reading the outbox")?;
        let mut result = state.fetch(request, now);
        let seqs = result.rows.iter().map(|row| row.seq);
        let cancelled: Vec<i64> = seqs.filter(|seq| state.cancelling.contains_key(seq)).collect();
        result.withhold(&cancelled);
        drop(state);
        Ok(result)
    }

    async fn open_senders(&self, ranges: &[(LaneCursor, i64)]) -> Result<Option<Vec<OpenSender>>> {
        let state = self.shared.lock();
        let all = state.running.xids.iter().map(|(xid, after)| OpenSender::new(*xid, *after));
        Ok(Some(all.filter(|one| ranges.iter().any(|(_, up_to)| one.after < *up_to)).collect()))
    }

    async fn still_open(&self, ids: &[u64]) -> Result<Vec<u64>> {
        let state = self.shared.lock();
        Ok(ids.iter().copied().filter(|id| state.running.xids.contains_key(id)).collect())
    }

    fn subscribed(&self) -> Option<Arc<dyn DeliveryStore>> {
        let has_subscribers = !self.shared.lock().deliveries.topics.is_empty();
        has_subscribers.then(|| self.deliveries())
    }

    fn reads_held(&self) -> bool {
        true
    }

    async fn fetch_held(&self, request: &HeldRequest) -> Result<FetchResult> {
        let now = self.shared.now();
        let state = self.shared.lock();
        state.need_schema("reading held messages")?;
        Ok(state.fetch_held(request, now))
    }

    fn reads_roots(&self) -> bool {
        true
    }

    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled> {
        let now = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("settling messages")?;
        Ok(state.settle(relay, results, now))
    }

    async fn record_failures(&self, failures: &[PublishFailure]) -> Result<()> {
        self.shared.lock().record_failures(failures, self.shared.now());
        Ok(())
    }

    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        Ok(self.shared.lock().action_requests(self.shared.now()))
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        let now = self.shared.now();
        let state = self.shared.lock();
        state.need_schema("counting the backlog")?;
        Ok(state.backlog(count_max, now))
    }

    async fn news(&self) -> Result<()> {
        loop {
            let mut ended = std::pin::pin!(self.shared.ended.notified());
            // Register before reading the counter, so that a commit in between is not missed.
            ended.as_mut().enable();
            let current = self.shared.lock().notifications;
            if self.notified.swap(current, Ordering::SeqCst) != current {
                return Ok(());
            }
            ended.await;
        }
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        let now = self.shared.now();
        let before = now.checked_sub(HORIZON).unwrap_or(Timestamp::MIN);
        let pairs = {
            let mut state = self.shared.lock();
            state.need_schema("sweeping the outbox")?;
            state.sweep(before, rows_max)
                + state.sweep_retained(now, rows_max)
                + state.sweep_inbox(rows_max, now)
        };
        Ok(pairs + self.sweep_barriers(rows_max).await?)
    }

    async fn tend(&self, request: &ResumeRequest) -> Result<ResumeResult> {
        let now = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("resuming parked messages")?;
        Ok(state.resume_parked(request, now))
    }

    fn member_store(&self) -> Option<Arc<dyn DeliveryStore>> {
        Some(self.deliveries())
    }

    async fn attend(&self, message: &Message) -> Result<(), PublishError> {
        renew_for_task(&MemoryDeliveries(Arc::clone(&self.shared)), message).await?;
        match BatchCommand::of(message)? {
            Some(command) => command.conclude(self.apply_batch(&command).await),
            None => run_task(self, message).await,
        }
    }
}

impl State {
    /// Commits rows of a transaction.
    pub(super) fn commit(&mut self, rows: Vec<Stored>) {
        if rows.is_empty() {
            return;
        }
        for row in rows {
            self.insert(row);
        }
        self.notifications += 1;
    }

    /// An inbox would skip a new message with this id and source, so a send must still refuse it.
    fn may_be_in_an_inbox(
        &self,
        id: &str,
        source: &str,
        sent_at: Timestamp,
        before: Timestamp,
    ) -> bool {
        let is_generated = uuid::Uuid::try_parse(id).is_ok_and(|uuid| uuid.get_version_num() == 7);
        let is_recent = later(sent_at, self.inbox.keep_for) >= before;

        (is_recent && (!is_generated || !self.deliveries.topics.is_empty()))
            || self
                .deliveries
                .rows
                .values()
                .any(|row| row.names.id == id && row.names.source == source)
            || self.inbox.admitted.keys().any(|(_, of, known)| of == source && known == id)
    }

    fn sweep(&mut self, before: Timestamp, rows_max: u32) -> u64 {
        let old: Vec<(String, String)> = self
            .pairs
            .iter()
            .filter(|((id, source), pair)| {
                matches!(pair, Pair::Committed { sent_at, seq: None, .. }
                    if *sent_at < before && !self.may_be_in_an_inbox(id, source, *sent_at, before))
            })
            .map(|(pair, _)| pair.clone())
            .take(usize::try_from(rows_max).unwrap_or(usize::MAX))
            .collect();
        let mut swept = 0;
        for pair in old {
            self.pairs.remove(&pair);
            swept += 1;
        }
        swept
    }
}
