//! The relay's view: the outbox, plus one lane that is served from memory.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream, StreamExt};
use sendoff_core::store::delivery::DeliveryStore;
use sendoff_core::store::{
    ActionRequest, Backlog, FetchRequest, FetchResult, HeldRequest, LaneCursor, LeaseGrant,
    LeaseRequest, OpenSender, OutboxStore, ProgressCheck, PublishFailure, PublishResult, ReadRow,
    Reading, RelayHeartbeat, RelayId, ResumeRequest, ResumeResult, Settled, SlotStatus, Stall,
};
use sendoff_core::{Error, ErrorKind, Message, PublishError, Result};
use tokio::sync::Mutex;

use super::lease::{Owner, lease};
use super::options::WalOptions;
use super::queue::{FIRST_SEQ, LANE};
use super::shared::Shared;
use super::source::{External, Source};
use super::waits;
use crate::Layout;
use crate::postgres::PostgresStore;

/// Feeds a [`Relay`](sendoff_core::Relay) the inserts into an external table, in commit order, from
/// PostgreSQL's logical replication. It never changes that table.
///
/// Messages that fail or have to wait move to Sendoff's outbox, which the same relay polls. Of
/// several relays, one reads the slot and all share the outbox.
///
/// ```no_run
/// use std::sync::Arc;
/// use sendoff_core::{Relay, store::MessageRows};
/// use sendoff_stores::postgres::{PostgresStore, WalOptions, WalStore};
/// use sendoff_stores::{Layout, Mapping};
/// # async fn example(outbox: PostgresStore) -> sendoff_core::Result<()> {
/// # let publisher = Arc::new(sendoff_core::memory::MemoryPublisher::new());
/// let layout = Layout::mapped("debezium", Mapping::debezium())?;
/// let store = WalStore::new(outbox, &layout, MessageRows::of_source("shop"), WalOptions::default())?;
/// store.verify().await?; // after `init`, or `sendoff wal init`
/// Relay::builder(Arc::new(store), publisher).build()?.run(std::future::pending()).await;
/// # Ok(()) }
/// ```
pub struct WalStore {
    pub(super) shared: Arc<Shared>,
    owner: Mutex<Option<Owner>>,
    /// The outbox's notifications. As a stream, its wait survives each wake-up from the slot.
    notifications: Mutex<BoxStream<'static, ()>>,
}

impl fmt::Debug for WalStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WalStore")
            .field("address", &self.address())
            .field("options", self.options())
            .finish_non_exhaustive()
    }
}

impl WalStore {
    /// Creates a store for a table in the outbox's database. Connects on first use.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the slot or publication name is invalid.
    pub fn new(
        outbox: PostgresStore,
        layout: &Layout,
        rows: impl ReadRow,
        options: WalOptions,
    ) -> Result<Self> {
        layout.check_for_wal()?;
        let external = External { layout: layout.clone(), reader: Box::new(rows) };
        Self::of(Source::new(outbox, Some(external), options))
    }

    /// Creates a store for the messages of `sendoff.emit` and
    /// [`Within::emitting`](crate::postgres::Within::emitting). A schema can have one such slot. It
    /// publishes no other logical messages, whatever [`WalOptions::prefix`] is.
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn without_layout(outbox: PostgresStore, options: WalOptions) -> Result<Self> {
        Self::of(Source::new(outbox, None, options))
    }

    fn of(source: Source) -> Result<Self> {
        source.options.check()?;
        let shared = Arc::new(Shared::new(source));
        let notifications = stream::unfold(Arc::clone(&shared), |shared| async {
            if shared.source.outbox.news().await.is_err() {
                // Polling covers lost notifications, and fetches report an outage.
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            Some(((), shared))
        });
        Ok(Self {
            shared,
            owner: Mutex::default(),
            notifications: Mutex::new(notifications.boxed()),
        })
    }

    /// The outbox, for pauses, retention and the rest of its admin API.
    #[must_use]
    pub fn outbox(&self) -> &PostgresStore {
        &self.shared.source.outbox
    }

    /// The options it was created with.
    #[must_use]
    pub fn options(&self) -> &WalOptions {
        &self.shared.source.options
    }

    /// Waits until this store's relay finds that messages may be missing, as after the loss of the
    /// slot. The relay then reports a stall and publishes only from the outbox.
    pub async fn gap(&self) -> Error {
        let mut failure = self.shared.failure.subscribe();
        loop {
            let has_failed = failure.borrow_and_update().is_some();
            if has_failed
                && let Ok(Some(slot)) = self.shared.source.registration().await
                && let Some(gap) = slot.status.gap
            {
                return self.shared.source.gap(gap);
            }
            // The timeout repeats a check that failed.
            let _ = tokio::time::timeout(Duration::from_secs(10), failure.changed()).await;
        }
    }

    async fn fetch_from_outbox(&self, request: &FetchRequest) -> Result<FetchResult> {
        let changed = &self.shared.outbox_changed;
        // A wake-up from the slot must not wait for the database. Regular polls are no glances.
        if request.glance && request.reading == Reading::Lanes && !changed.swap(false, Relaxed) {
            return Ok(FetchResult::default());
        }
        let mut request = request.clone();
        request.lanes.retain(|lane| lane.lane != LANE);
        request.known.retain(|seq| *seq < FIRST_SEQ);
        if request.lanes.is_empty() {
            return Ok(FetchResult::default());
        }
        if !self.shared.queue().is_empty() {
            // Leave room for the slot's messages.
            (request.rows_max, request.bytes_max) =
                (request.rows_max.div_ceil(2), request.bytes_max.div_ceil(2));
        }
        let result = self.outbox().look(&request).await;
        let is_quiet =
            result.as_ref().is_ok_and(|result| result.rows.is_empty() && !result.truncated);
        changed.fetch_or(!is_quiet || !request.known.is_empty(), Relaxed);
        result
    }

    /// Records the results of the slot's messages, and returns the others. A failure is stored by
    /// a later checkpoint, and the slot waits for that.
    fn settle_queued(&self, results: &[PublishResult]) -> Vec<PublishResult> {
        let (mut queue, mut others) = (self.shared.queue(), Vec::new());
        for result in results {
            if result.lane != LANE {
                others.push(result.clone());
            } else if queue.settle(result.seq, &result.outcome) {
                self.shared.spill.notify_one();
            }
        }
        self.shared.space.notify_one();
        others
    }
}

#[async_trait]
impl OutboxStore for WalStore {
    fn address(&self) -> &str {
        self.outbox().address()
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        let grant = lease(&self.shared, &mut *self.owner.lock().await, request).await;
        self.shared.outbox_changed.store(true, Relaxed);
        grant
    }

    async fn heartbeats(&self) -> Result<Vec<RelayHeartbeat>> {
        self.outbox().heartbeats().await
    }

    async fn look(&self, request: &FetchRequest) -> Result<FetchResult> {
        let mut result = self.fetch_from_outbox(request).await?;
        Box::pin(self.shared.source.reread(&mut result.rows)).await?;
        result.whole.push(LANE);
        // Only head fetches read the queue. They never overlap, so `known` has every earlier offer.
        let Some(lane) = request.lanes.iter().find(|lane| lane.lane == LANE && !request.background)
        else {
            return Ok(result);
        };
        let mut known = request.known.clone();
        known.sort_unstable();
        let bytes: usize = result.rows.iter().map(|row| row.content.size_bytes()).sum();
        let is_capped = lane.after == i64::MAX;
        // Half, so that a slow key does not keep the outbox's rows out of the window.
        let rows_max = if is_capped {
            0
        } else {
            request.rows_max.saturating_sub(result.rows.len()).div_ceil(2)
        };
        let (rows, more) =
            self.shared.queue().offer(&known, rows_max, request.bytes_max.saturating_sub(bytes));
        if more && !is_capped {
            self.shared.wake.notify_one();
        }
        result.rows.extend(rows);
        Ok(result)
    }

    async fn open_senders(&self, ranges: &[(LaneCursor, i64)]) -> Result<Option<Vec<OpenSender>>> {
        let ranges: Vec<_> = ranges.iter().filter(|(from, _)| from.lane != LANE).copied().collect();
        self.outbox().open_senders(&ranges).await
    }

    async fn still_open(&self, ids: &[u64]) -> Result<Vec<u64>> {
        self.outbox().still_open(ids).await
    }

    async fn is_idle(&self, lanes: &[LaneCursor], within: Duration) -> Result<bool> {
        let lanes: Vec<_> = lanes.iter().filter(|lane| lane.lane != LANE).copied().collect();
        Ok(self.outbox().is_idle(&lanes, within).await? && self.shared.queue().is_empty())
    }

    async fn delivery_locks(&self) -> Result<Vec<Stall>> {
        self.outbox().delivery_locks().await
    }

    fn subscribed(&self) -> Option<Arc<dyn DeliveryStore>> {
        self.outbox().subscribed()
    }

    fn reads_held(&self) -> bool {
        true
    }

    async fn fetch_held(&self, request: &HeldRequest) -> Result<FetchResult> {
        let mut result = self.outbox().fetch_held(request).await?;
        Box::pin(self.shared.source.reread(&mut result.rows)).await?;
        Ok(result)
    }

    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled> {
        self.try_settle(relay, results, self.outbox().connector.options().answer_timeout).await
    }

    async fn try_settle(
        &self,
        relay: &RelayId,
        results: &[PublishResult],
        lock_wait: Duration,
    ) -> Result<Settled> {
        self.outbox().try_settle(relay, &self.settle_queued(results), lock_wait).await
    }

    /// The failures of the slot's messages are written when those move to the outbox.
    async fn record_failures(&self, failures: &[PublishFailure]) -> Result<()> {
        let (queued, stored): (Vec<_>, Vec<_>) =
            failures.iter().cloned().partition(|failure| failure.seq >= FIRST_SEQ);
        queued.into_iter().for_each(|failure| self.shared.queue().record_failure(failure));
        if stored.is_empty() { Ok(()) } else { self.outbox().record_failures(&stored).await }
    }

    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        self.outbox().action_requests().await
    }

    async fn check_progress(&self) -> Result<ProgressCheck> {
        let mut check = self.outbox().check_progress().await?;
        let (queued, age) = self.shared.queue().backlog();
        let failure = self.shared.failure.borrow().clone();
        if check.fault.is_none() {
            check.fault = match self.shared.source.intact().await {
                Ok(_) => failure.clone().filter(|stall| stall.cause.is_permanent()),
                Err(error) if error.kind() == ErrorKind::SchemaMissing => Some(Stall::from(&error)),
                Err(error) => return Err(error),
            };
        }
        let invisible = self.shared.queue().invisible;
        if let Some((xid, since)) = invisible
            && since.elapsed() >= waits::REPORT_AFTER
        {
            check.fault.get_or_insert_with(|| waits::invisible(&self.options().slot, xid));
        }
        if queued > 0 || failure.is_some() {
            (check.has_due, check.oldest_due) = (Some(true), check.oldest_due.max(age));
        }
        check.hint = failure.or(check.hint);
        Ok(check)
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        let backlog = self.outbox().backlog(count_max).await?;
        let (queued, age) = self.shared.queue().backlog();
        Ok(Backlog {
            due: backlog.due + queued,
            oldest_due: backlog.oldest_due.max(age),
            ..backlog
        })
    }

    async fn replication_slots(&self) -> Result<Vec<SlotStatus>> {
        self.outbox().replication_slots().await
    }

    async fn news(&self) -> Result<()> {
        let mut notifications = self.notifications.lock().await;
        tokio::select! {
            () = self.shared.wake.notified() => {}
            _ = notifications.next() => self.shared.outbox_changed.store(true, Relaxed),
        }
        Ok(())
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        self.outbox().sweep(rows_max).await
    }

    async fn tend(&self, request: &ResumeRequest) -> Result<ResumeResult> {
        self.outbox().tend(request).await
    }

    fn member_store(&self) -> Option<Arc<dyn DeliveryStore>> {
        self.outbox().member_store()
    }

    async fn attend(&self, message: &Message) -> Result<(), PublishError> {
        self.outbox().attend(message).await
    }
}
