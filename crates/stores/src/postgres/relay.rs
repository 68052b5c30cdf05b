//! What a lane relay calls: the `OutboxStore` implementation.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use sendoff_core::barrier::members::renew_for_task;
use sendoff_core::barrier::run_task;
use sendoff_core::publisher::PublishError;
use sendoff_core::store::delivery::BatchCommand;
use sendoff_core::store::delivery::DeliveryStore;
use sendoff_core::store::{
    ActionRequest, Backlog, FetchRequest, FetchResult, HeldRequest, LaneCursor, LeaseGrant,
    LeaseRequest, OpenSender, OutboxStore, ProgressCheck, PublishFailure, PublishResult, Reading,
    RelayHeartbeat, RelayId, ResumeRequest, ResumeResult, Settled, SlotStatus, Stall,
};
use sendoff_core::{Message, Result};

use super::store::PostgresStore;
use super::wal::{slots, waits};
use super::{action, backlog, fetch, history, lease, pause, settle};

#[async_trait]
impl OutboxStore for PostgresStore {
    fn address(&self) -> &str {
        self.connector.address()
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        let leased = lease::lease(&self.leases, request);
        let grant = self.leases.bounded(lease::OPERATION, leased).await?;
        if self.has_no_holds.swap(false, Ordering::Relaxed) {
            return Ok(grant);
        }

        // The lease has succeeded, so a failure here is left for the next call to repair.
        let repaired = lease::release_orphaned_holds(&self.leases, &request.relay, &self.cursor);
        if let Err(error) = self.leases.bounded(lease::OPERATION, repaired).await {
            tracing::debug!(%error, "failed to check held messages");
        }
        Ok(grant)
    }

    async fn heartbeats(&self) -> Result<Vec<RelayHeartbeat>> {
        lease::heartbeats(&self.leases).await
    }

    async fn look(&self, request: &FetchRequest) -> Result<FetchResult> {
        let by_lanes;
        let mut request = request;
        if matches!(request.reading, Reading::Roots(_)) && !self.roots.ensure(&self.admin).await {
            by_lanes = FetchRequest { reading: Reading::Lanes, ..request.clone() };
            request = &by_lanes;
        }
        let pool = if request.background { &self.scans } else { &self.fetches };
        let read = fetch::assigning_lanes(pool, || fetch::fetch(pool, &self.fetch_state, request));
        let fetched = Box::pin(pool.bounded(fetch::OPERATION, read)).await;
        let mut result = fetched.inspect_err(|_| self.fetch_state.senders.forget())?;
        let checked = Box::pin(action::withhold_cancelled(pool, &mut result)).await;
        checked.inspect_err(|_| self.fetch_state.senders.forget()).map(|()| result)
    }

    async fn open_senders(&self, ranges: &[(LaneCursor, i64)]) -> Result<Option<Vec<OpenSender>>> {
        Ok(self.fetch_state.senders.open(ranges.iter().map(|(_, up_to)| *up_to).max().unwrap_or(0)))
    }

    async fn still_open(&self, ids: &[u64]) -> Result<Vec<u64>> {
        fetch::still_open(&self.fetches, ids)
            .await
            .inspect_err(|_| self.fetch_state.senders.forget())
    }

    async fn is_idle(&self, lanes: &[LaneCursor], within: Duration) -> Result<bool> {
        // Once for each lease call is enough. Under an old snapshot, it reads every dead held row.
        let looks_for_holds = !self.has_no_holds.load(Ordering::Relaxed);

        let poll = fetch::idle_poll(&self.fetches, lanes, within, looks_for_holds);
        let result = self.fetches.bounded(fetch::OPERATION, poll).await;
        let found = result.inspect_err(|_| self.fetch_state.senders.forget())?;

        if looks_for_holds || found.has_work {
            self.has_no_holds.store(!found.has_work && !found.has_holds, Ordering::Relaxed);
        }
        Ok(!found.has_work)
    }

    fn reads_roots(&self) -> bool {
        true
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
        let pool = &self.fetches;
        let read = fetch::assigning_lanes(pool, || fetch::fetch_held(pool, request));
        pool.bounded(fetch::OPERATION, read).await
    }

    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled> {
        self.try_settle(relay, results, self.connector.options().answer_timeout).await
    }

    async fn try_settle(
        &self,
        relay: &RelayId,
        results: &[PublishResult],
        lock_wait: Duration,
    ) -> Result<Settled> {
        if results.is_empty() {
            return Ok(Settled::default());
        }
        let settled = settle::settle(&self.settles, &self.retention, relay, results, lock_wait);
        self.settles.bounded(settle::OPERATION, settled).await
    }

    async fn record_failures(&self, failures: &[PublishFailure]) -> Result<()> {
        history::record(&self.settles, failures).await
    }

    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        action::requests(&self.settles).await
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        // Shares the pool of background fetches, whose timeout allows long scans.
        self.scans.bounded(backlog::OPERATION, backlog::backlog(&self.scans, count_max)).await
    }

    async fn check_progress(&self) -> Result<ProgressCheck> {
        let mut check = self.inspect(true).await?;
        // A row lock may be a mere symptom: a commit that waits for a standby keeps its locks.
        if !check
            .fault
            .as_ref()
            .is_some_and(|fault| fault.blocks_reads || fault.cause.is_permanent())
            && let Some(wait) = waits::find(&self.checks).await?.into_iter().next()
        {
            check.fault = Some(wait.stall);
        }
        Ok(check)
    }

    async fn replication_slots(&self) -> Result<Vec<SlotStatus>> {
        Ok(slots::registered(&self.checks).await?.into_iter().map(|slot| slot.status).collect())
    }

    async fn news(&self) -> Result<()> {
        self.listener.wake_ups().for_relay().await;
        Ok(())
    }

    fn last_notified_send(&self) -> Option<Instant> {
        self.listener.connector().wake.last_send().map(Into::into)
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        self.sweep_all(rows_max).await
    }

    async fn tend(&self, request: &ResumeRequest) -> Result<ResumeResult> {
        self.settles
            .bounded(pause::RESUMING_PARKED, pause::resume_parked(&self.settles, request))
            .await
    }

    fn member_store(&self) -> Option<Arc<dyn DeliveryStore>> {
        Some(self.deliveries.clone())
    }

    async fn attend(&self, message: &Message) -> std::result::Result<(), PublishError> {
        renew_for_task(&*self.deliveries, message).await?;
        match BatchCommand::of(message)? {
            Some(command) => command.conclude(self.apply_batch(&command).await),
            None => run_task(self, message).await,
        }
    }
}
