//! What a lane relay calls: the `OutboxStore` implementation.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::inbox::InboxAdmin;
use sendoff_core::store::delivery::DeliveryStore;
use sendoff_core::store::{
    ActionRequest, Backlog, FetchRequest, FetchResult, HeldRequest, LaneCursor, LeaseGrant,
    LeaseRequest, OpenSender, OutboxStore, ProgressCheck, PublishFailure, PublishResult,
    RelayHeartbeat, RelayId, ResumeRequest, ResumeResult, Settled, Stall,
};
use sendoff_core::{Message, PublishError, Result};

use super::store::MySqlStore;
use super::{
    action, backlog, fetch, history, lease, pause, settle, sql, stall, sweep, uncommitted,
};
use crate::sql::time::micros;
use crate::sweep::Sweep;

#[async_trait]
impl OutboxStore for MySqlStore {
    fn address(&self) -> &str {
        self.admin.address.as_str()
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        lease::lease(self, request).await
    }

    async fn heartbeats(&self) -> Result<Vec<RelayHeartbeat>> {
        lease::heartbeats(self).await
    }

    async fn look(&self, request: &FetchRequest) -> Result<FetchResult> {
        let mut result = fetch::fetch(self, request).await?;
        action::withhold_cancelled(self, &mut result).await?;
        Ok(result)
    }

    async fn open_senders(&self, ranges: &[(LaneCursor, i64)]) -> Result<Option<Vec<OpenSender>>> {
        uncommitted::open(self, ranges).await
    }

    async fn still_open(&self, ids: &[u64]) -> Result<Vec<u64>> {
        uncommitted::still_open(self, ids).await
    }

    fn hides_stalled_senders(&self) -> bool {
        true
    }

    async fn passed_rows(&self, lanes: &[LaneCursor], known: &[i64]) -> Result<Vec<LaneCursor>> {
        let mut connection = self.fetches.get("reading the outbox").await?;
        uncommitted::passed(&mut connection, lanes, known).await
    }

    async fn is_idle(&self, lanes: &[LaneCursor], within: Duration) -> Result<bool> {
        let query = sql::fetch::is_idle(lanes, micros(within));
        Ok(self.fetches.get("reading the outbox").await?.row(query).await?.bool(0))
    }

    async fn delivery_locks(&self) -> Result<Vec<Stall>> {
        self.locks.get(super::delivery_locks::find(self)).await
    }

    fn subscribed(&self) -> Option<Arc<dyn DeliveryStore>> {
        self.deliveries.if_subscribed()
    }

    fn reads_held(&self) -> bool {
        true
    }

    async fn fetch_held(&self, request: &HeldRequest) -> Result<FetchResult> {
        fetch::fetch_held(self, request).await
    }

    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled> {
        settle::settle(self, relay, results, None).await
    }

    async fn try_settle(
        &self,
        relay: &RelayId,
        results: &[PublishResult],
        lock_wait: Duration,
    ) -> Result<Settled> {
        settle::settle(self, relay, results, Some(lock_wait)).await
    }

    async fn record_failures(&self, failures: &[PublishFailure]) -> Result<()> {
        history::record(self, failures).await
    }

    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        action::requests(self).await
    }

    async fn check_progress(&self) -> Result<ProgressCheck> {
        stall::check(self, true).await
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        let mut connection = self.admin.get("counting the backlog").await?;
        Ok(backlog::read(&mut connection, count_max).await?.0)
    }

    async fn news(&self) -> Result<()> {
        std::future::pending().await
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        let mut sweep = Sweep::default();
        sweep.record("message_keys", sweep::keys(self, rows_max as usize).await)?;
        sweep.record("blockers", sweep::blockers(self, rows_max as usize).await)?;
        sweep.record("failures", history::sweep(self, rows_max as usize).await)?;
        self.deliveries.sweep(&mut sweep, rows_max).await?;
        sweep.record("inbox", self.sweep_inbox(rows_max).await)?;
        sweep.record("stalled_barriers", self.resume_stalled().await)?;
        sweep.record(
            "barriers",
            self.deliveries.sweep_barriers(self.sweep_barriers(rows_max)).await,
        )?;
        sweep.finish()
    }

    fn member_store(&self) -> Option<Arc<dyn DeliveryStore>> {
        Some(self.deliveries.clone())
    }

    async fn attend(&self, message: &Message) -> Result<(), PublishError> {
        crate::sql::barrier::tasks::run(self, message).await
    }

    async fn tend(&self, request: &ResumeRequest) -> Result<ResumeResult> {
        pause::resume(self, request).await
    }
}
