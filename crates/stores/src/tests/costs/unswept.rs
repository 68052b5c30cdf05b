//! A store whose relay does not sweep.
//!
//! A relay first sweeps after a few seconds. On a slow machine that falls into a measurement, and takes the
//! rows that are meant for the measured sweeps.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use sendoff_core::backend::Store;
use sendoff_core::store::delivery::DeliveryStore;
use sendoff_core::store::{
    ActionRequest, Backlog, FetchRequest, FetchResult, HeldRequest, LaneCursor, LeaseGrant,
    LeaseRequest, OpenSender, OutboxAdmin, OutboxStore, ProgressCheck, PublishFailure,
    PublishResult, RelayHeartbeat, RelayId, ResumeRequest, ResumeResult, Settled, SlotStatus,
    Stall,
};
use sendoff_core::{Message, PublishError, Result};

/// Two views of the same connections.
pub(super) struct Stores {
    pub(super) whole: Store,
    /// Has only the parts that a worker uses.
    pub(super) unswept: Store,
}

impl Stores {
    /// `outbox_admin` is the backend's own, since that of `whole` includes the deliveries.
    pub(super) fn new(outbox_admin: Arc<dyn OutboxAdmin>, whole: Store) -> Self {
        let mut unswept = Store::from_parts(Arc::new(Unswept(whole.outbox())), outbox_admin)
            .with_deliveries(whole.deliveries().unwrap());
        if let Ok(items) = whole.items() {
            unswept = unswept.with_items(items);
        }
        Self { whole, unswept }
    }
}

#[derive(Debug)]
struct Unswept(Arc<dyn OutboxStore>);

// A default method would hide the store's statements from the test.
#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl OutboxStore for Unswept {
    async fn sweep(&self, _rows_max: u32) -> Result<u64> {
        Ok(0)
    }

    fn address(&self) -> &str {
        self.0.address()
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        self.0.lease(request).await
    }

    async fn heartbeats(&self) -> Result<Vec<RelayHeartbeat>> {
        self.0.heartbeats().await
    }

    async fn look(&self, request: &FetchRequest) -> Result<FetchResult> {
        self.0.look(request).await
    }

    fn hides_stalled_senders(&self) -> bool {
        self.0.hides_stalled_senders()
    }

    async fn passed_rows(&self, lanes: &[LaneCursor], known: &[i64]) -> Result<Vec<LaneCursor>> {
        self.0.passed_rows(lanes, known).await
    }

    async fn is_idle(&self, lanes: &[LaneCursor], within: Duration) -> Result<bool> {
        self.0.is_idle(lanes, within).await
    }

    async fn open_senders(&self, ranges: &[(LaneCursor, i64)]) -> Result<Option<Vec<OpenSender>>> {
        self.0.open_senders(ranges).await
    }

    async fn still_open(&self, ids: &[u64]) -> Result<Vec<u64>> {
        self.0.still_open(ids).await
    }

    async fn delivery_locks(&self) -> Result<Vec<Stall>> {
        self.0.delivery_locks().await
    }

    fn subscribed(&self) -> Option<Arc<dyn DeliveryStore>> {
        self.0.subscribed()
    }

    async fn outbox_id(&self) -> Result<Option<String>> {
        self.0.outbox_id().await
    }

    fn member_store(&self) -> Option<Arc<dyn DeliveryStore>> {
        self.0.member_store()
    }

    fn allows_quick_polls(&self) -> bool {
        self.0.allows_quick_polls()
    }

    fn reads_roots(&self) -> bool {
        self.0.reads_roots()
    }

    fn reads_held(&self) -> bool {
        self.0.reads_held()
    }

    async fn fetch_held(&self, request: &HeldRequest) -> Result<FetchResult> {
        self.0.fetch_held(request).await
    }

    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled> {
        self.0.settle(relay, results).await
    }

    async fn try_settle(
        &self,
        relay: &RelayId,
        results: &[PublishResult],
        lock_wait: Duration,
    ) -> Result<Settled> {
        self.0.try_settle(relay, results, lock_wait).await
    }

    async fn record_failures(&self, failures: &[PublishFailure]) -> Result<()> {
        self.0.record_failures(failures).await
    }

    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        self.0.action_requests().await
    }

    async fn check_progress(&self) -> Result<ProgressCheck> {
        self.0.check_progress().await
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        self.0.backlog(count_max).await
    }

    async fn replication_slots(&self) -> Result<Vec<SlotStatus>> {
        self.0.replication_slots().await
    }

    async fn news(&self) -> Result<()> {
        self.0.news().await
    }

    fn last_notified_send(&self) -> Option<Instant> {
        self.0.last_notified_send()
    }

    async fn tend(&self, request: &ResumeRequest) -> Result<ResumeResult> {
        self.0.tend(request).await
    }

    async fn attend(&self, message: &Message) -> Result<(), PublishError> {
        self.0.attend(message).await
    }
}
