//! A store wrapper that records marks for fetches and settlements.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::lane::Lane;
use sendoff_core::store::delivery::DeliveryStore;
use sendoff_core::store::{
    Backlog, Content, FetchRequest, FetchResult, HeldRequest, LaneCursor, LeaseGrant, LeaseRequest,
    OpenSender, OutboxStore, Outcome, PublishResult, RelayHeartbeat, RelayId, ResumeRequest,
    ResumeResult, Settled,
};
use sendoff_core::{Message, PublishError, Result};
use uuid::Uuid;

use super::exit_on_error;
use crate::marks::{Marks, Phase, now};

/// A store that records marks for fetches and settlements.
#[derive(Debug)]
pub struct WatchedStore {
    inner: Arc<dyn OutboxStore>,
    marks: Arc<Marks>,
    /// The lease expiry for each lane and epoch, measured from before the renewal was sent.
    leased: Mutex<HashMap<(Lane, i64), u64>>,
}

impl WatchedStore {
    /// Wraps a store.
    #[must_use]
    pub fn new(inner: Arc<dyn OutboxStore>, marks: Arc<Marks>) -> Self {
        Self { inner, marks, leased: Mutex::default() }
    }

    fn leased(&self) -> MutexGuard<'_, HashMap<(Lane, i64), u64>> {
        self.leased.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn mark_read(&self, fetched: FetchResult) -> FetchResult {
        let rows: Vec<(i64, u128, Lane)> = fetched
            .rows
            .iter()
            .filter_map(|row| match &row.content {
                Content::Message(message) => {
                    let id = Uuid::try_parse(message.id()).ok()?;
                    Some((row.seq, id.as_u128(), row.lane))
                }
                Content::Undecodable(_) | Content::Blocked => None,
            })
            .collect();
        exit_on_error(self.marks.read(&rows));
        fetched
    }

    /// Marks fenced publish results. Being fenced while the lease is still valid is a violation.
    fn mark_fenced(&self, results: &[PublishResult], fenced: &[i64]) {
        let at = now();
        for result in results.iter().filter(|result| fenced.contains(&result.seq)) {
            let until = self.leased().get(&(result.lane, result.epoch)).copied();
            let early = until.is_some_and(|until| at < until);
            let phase = if early { Phase::FencedEarly } else { Phase::Fenced };
            exit_on_error(self.marks.rows_enter(phase, std::iter::once(result.seq)));
        }
    }
}

#[async_trait]
impl OutboxStore for WatchedStore {
    fn address(&self) -> &str {
        self.inner.address()
    }

    fn subscribed(&self) -> Option<Arc<dyn DeliveryStore>> {
        self.inner.subscribed()
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        let until = now().saturating_add(u64::try_from(request.ttl.as_nanos()).unwrap_or(u64::MAX));
        let grant = self.inner.lease(request).await?;
        self.leased().extend(grant.lanes.iter().map(|held| ((held.lane, held.epoch), until)));
        let lanes: Vec<Lane> = grant.lanes.iter().map(|lease| lease.lane).collect();
        exit_on_error(self.marks.hold(&lanes, until));
        Ok(grant)
    }

    async fn heartbeats(&self) -> Result<Vec<RelayHeartbeat>> {
        self.inner.heartbeats().await
    }

    async fn look(&self, request: &FetchRequest) -> Result<FetchResult> {
        let fetched = self.inner.look(request).await?;
        // The relay does not keep a scan's rows.
        Ok(if request.background { fetched } else { self.mark_read(fetched) })
    }

    async fn open_senders(&self, ranges: &[(LaneCursor, i64)]) -> Result<Option<Vec<OpenSender>>> {
        self.inner.open_senders(ranges).await
    }

    async fn still_open(&self, ids: &[u64]) -> Result<Vec<u64>> {
        self.inner.still_open(ids).await
    }

    fn hides_stalled_senders(&self) -> bool {
        self.inner.hides_stalled_senders()
    }

    async fn passed_rows(&self, lanes: &[LaneCursor], known: &[i64]) -> Result<Vec<LaneCursor>> {
        self.inner.passed_rows(lanes, known).await
    }

    async fn is_idle(&self, lanes: &[LaneCursor], within: Duration) -> Result<bool> {
        self.inner.is_idle(lanes, within).await
    }

    fn reads_held(&self) -> bool {
        self.inner.reads_held()
    }

    async fn fetch_held(&self, request: &HeldRequest) -> Result<FetchResult> {
        Ok(self.mark_read(self.inner.fetch_held(request).await?))
    }

    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled> {
        self.try_settle(relay, results, std::time::Duration::MAX).await
    }

    async fn try_settle(
        &self,
        relay: &RelayId,
        results: &[PublishResult],
        lock_wait: std::time::Duration,
    ) -> Result<Settled> {
        let published = || {
            results
                .iter()
                .filter(|result| matches!(result.outcome, Outcome::Published { .. }))
                .map(|result| result.seq)
        };
        exit_on_error(self.marks.rows_enter(Phase::Settling, published()));
        match self.inner.try_settle(relay, results, lock_wait).await {
            Ok(settled) => {
                let rows = results.iter().map(|result| {
                    let phase = match result.outcome {
                        Outcome::Published { .. } => Phase::Settled,
                        Outcome::Retry { .. } | Outcome::Parked { .. } => Phase::Retried,
                        Outcome::Quarantined { .. } => Phase::Quarantined,
                        Outcome::Held => Phase::Held,
                    };
                    (result.seq, phase)
                });
                self.mark_fenced(results, &settled.fenced);
                exit_on_error(self.marks.settled(rows));
                Ok(settled)
            }
            Err(error) => {
                exit_on_error(self.marks.rows_enter(Phase::Confirmed, published()));
                Err(error)
            }
        }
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

    async fn tend(&self, request: &ResumeRequest) -> Result<ResumeResult> {
        self.inner.tend(request).await
    }

    async fn attend(&self, message: &Message) -> Result<(), PublishError> {
        self.inner.attend(message).await
    }
}
