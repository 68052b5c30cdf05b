//! What a lane relay calls: the `OutboxStore` implementation.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use sendoff_core::inbox::InboxAdmin;
use sendoff_core::store::delivery::DeliveryStore;
use sendoff_core::store::{
    ActionRequest, Backlog, FetchRequest, FetchResult, HeldRequest, LeaseGrant, LeaseRequest,
    OutboxStore, ProgressCheck, PublishFailure, PublishResult, Reading, RelayHeartbeat, RelayId,
    ResumeRequest, ResumeResult, Settled, Stall,
};
use sendoff_core::{ErrorKind, Message, PublishError, Result};

use super::error::Failure;
use super::store::SqliteStore;
use super::worker::{Session, Worker, Written};
use super::{
    action, backlog, barrier, fetch, history, key_sweep, lease, pause, retention, settle, sql,
    stall,
};
use crate::sweep::Sweep;

/// A cleanup job, which returns the number of rows it deleted.
type Job = Box<dyn FnOnce(&Session<'_>) -> Result<u64, Failure> + Send>;

impl SqliteStore {
    /// Runs a fetch, and then looks for subscribers.
    async fn fetch_on(
        &self,
        thread: &Worker,
        fetch: impl FnOnce(&Session<'_>) -> Result<FetchResult, Failure> + Send + 'static,
    ) -> Result<FetchResult> {
        let has_subscribers = Arc::clone(&self.deliveries.has_subscribers);
        let read = thread.run("reading the outbox", move |session| {
            let result = fetch(session)?;
            if !result.rows.is_empty()
                && session.connection.prepare_cached(sql::HAS_SUBSCRIBERS)?.exists([])?
            {
                has_subscribers.store(true, Ordering::Relaxed);
            }
            Ok(result)
        });
        read.await
    }
}

#[async_trait]
impl OutboxStore for SqliteStore {
    fn address(&self) -> &str {
        &self.file.address
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        let request = request.clone();
        let cursor = Arc::clone(&self.held_cursor);
        self.writes
            .renew("leasing the lane", move |session| lease::lease(session, &request, &cursor))
            .await
    }

    async fn heartbeats(&self) -> Result<Vec<RelayHeartbeat>> {
        self.fetches.run("listing relays", |session| session.read(lease::heartbeats)).await
    }

    async fn look(&self, request: &FetchRequest) -> Result<FetchResult> {
        let request = request.clone();
        let by_roots = matches!(request.reading, Reading::Roots(_));
        if by_roots && !self.has_roots.load(Ordering::Relaxed) {
            self.writes.run("indexing the outbox", fetch::roots::index).await?;
            self.has_roots.store(true, Ordering::Relaxed);
        }
        let worker = if request.background { &self.admin } else { &self.fetches };
        let seen = self.fetch_on(worker, move |session| fetch::fetch(session, &request)).await;
        if by_roots && seen.is_err() {
            // The file may have been replaced by one without the index.
            self.has_roots.store(false, Ordering::Relaxed);
        }
        let mut result = seen?;
        action::withhold_cancelled(self, &mut result).await?;
        Ok(result)
    }

    fn reads_roots(&self) -> bool {
        true
    }

    async fn delivery_locks(&self) -> Result<Vec<Stall>> {
        self.locks.get(stall::delivery_locks(&self.admin)).await
    }

    fn subscribed(&self) -> Option<Arc<dyn DeliveryStore>> {
        self.deliveries.if_subscribed()
    }

    fn reads_held(&self) -> bool {
        true
    }

    async fn fetch_held(&self, request: &HeldRequest) -> Result<FetchResult> {
        let request = request.clone();
        self.fetch_on(&self.fetches, move |session| fetch::fetch_held(session, &request)).await
    }

    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled> {
        let relay = relay.clone();
        let results = results.to_vec();
        self.writes
            .write("settling messages", move |tx| {
                Ok(Written::Applied(settle::settle(tx, relay.as_str(), &results)?))
            })
            .await
    }

    async fn record_failures(&self, failures: &[PublishFailure]) -> Result<()> {
        history::record(self, failures).await
    }

    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        let read = |session: &Session<'_>| session.read(action::requests);
        self.fetches.run("reading operators' requests", read).await
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        let count = move |session: &Session<'_>| backlog::backlog(session, count_max);
        self.admin.run("counting the backlog", count).await
    }

    async fn check_progress(&self) -> Result<ProgressCheck> {
        self.admin.run("checking the outbox", stall::check).await
    }

    async fn news(&self) -> Result<()> {
        self.notifier.wait().await
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        let cursors = Arc::clone(&self.key_cursors);
        let open = Arc::clone(&self.open_cursor);
        let jobs: [(&str, Job); 3] = [
            (
                "message_keys",
                Box::new(move |session| key_sweep::sweep(session, rows_max, &cursors)),
            ),
            (
                "retained",
                Box::new(move |session| session.write(|tx| retention::sweep(tx, rows_max))),
            ),
            (
                "stalled_barriers",
                Box::new(move |session| barrier::sweep::resume_stalled(session, &open).map(|()| 0)),
            ),
        ];
        let mut sweep = Sweep::default();
        for (name, job) in jobs {
            match self.writes.run("sweeping the outbox", job).await {
                // Every job needs the same write lock.
                Err(error) if error.kind() == ErrorKind::Conflict => return Err(error),
                result => sweep.record(name, result)?,
            }
        }
        let barriers = async {
            self.writes
                .run("sweeping the outbox", move |session| barrier::sweep::sweep(session, rows_max))
                .await
        };
        sweep.record("barriers", self.deliveries.sweep_barriers(barriers).await)?;
        self.deliveries.sweep(&mut sweep, rows_max).await?;
        sweep.record("inbox", self.sweep_inbox(rows_max).await)?;
        sweep.finish()
    }

    async fn tend(&self, request: &ResumeRequest) -> Result<ResumeResult> {
        pause::resume(self, request).await
    }

    fn member_store(&self) -> Option<Arc<dyn DeliveryStore>> {
        Some(self.deliveries.clone())
    }

    async fn attend(&self, message: &Message) -> Result<(), PublishError> {
        crate::sql::barrier::tasks::run(self, message).await
    }
}
