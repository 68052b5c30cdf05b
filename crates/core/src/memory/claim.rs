//! The in-memory [`crate::store::ClaimStore`], using row locks.

use std::sync::Arc;

use async_trait::async_trait;

use super::row::{Quarantine, Stored};
use super::shared::{Shared, later};
use super::state::{ADDRESS, State};
use super::store::MemoryStore;
use crate::error::{Error, ErrorKind, Result};
use crate::message::Message;
use crate::publisher::PublishError;
use crate::store::delivery::{DeliveryStore, Subscribers};
use crate::store::{
    ActionRequest, Age, AgeFrom, Backlog, ClaimRequest, ClaimResult, ClaimStore, Claimed,
    ClaimedRow, Excluded, Mark, Marked, OutboxAdmin, OutboxStore, PauseFilter, PublishFailure,
    Stats,
};
use crate::time::Timestamp;

const OPERATION: &str = "claiming messages";

/// Claimed rows. Dropping this releases their locks.
struct MemoryClaim {
    shared: Arc<Shared>,
    number: u64,
    target: Option<String>,
    rows: Vec<ClaimedRow>,
}

impl Drop for MemoryClaim {
    fn drop(&mut self) {
        self.shared.lock().unlock(self.number);
    }
}

#[async_trait]
impl ClaimStore for MemoryStore {
    fn address(&self) -> &str {
        ADDRESS
    }

    async fn count(&self) -> Result<Stats> {
        OutboxAdmin::stats(self).await
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        OutboxStore::backlog(self, count_max).await
    }

    async fn claim<'a>(&'a self, request: &ClaimRequest) -> Result<Option<Box<dyn Claimed + 'a>>> {
        self.claim_except(request, &Excluded::default()).await
    }

    async fn claim_except<'a>(
        &'a self,
        request: &ClaimRequest,
        excluded: &Excluded,
    ) -> Result<Option<Box<dyn Claimed + 'a>>> {
        let now = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema(OPERATION)?;
        state.claims.retain(|_, until| *until > now);
        if state.deliveries.topics.keys().any(|(name, _)| !name.contains('.')) {
            return Err(Subscribers::need_lanes());
        }
        if let Some(owner) = state.lanes_owner(now) {
            return Err(Error::new(ErrorKind::Locked, OPERATION)
                .subject(ADDRESS)
                .detail(format!("the relay {owner} holds lane leases"))
                .advice("stop that relay, or run this one with lanes too"));
        }
        state.fence_lapsed_lanes();
        let rows = state.claimable(request, excluded, now);
        if rows.is_empty() {
            return Ok(None);
        }
        let number = state.lock(&rows, later(now, request.lasts));
        let (shared, target) = (Arc::clone(&self.shared), request.target.clone());
        Ok(Some(Box::new(MemoryClaim { shared, number, target, rows })))
    }

    async fn low_watermark(&self, after: i64, up_to: i64) -> Result<Option<i64>> {
        let now = self.shared.now();
        let state = self.shared.lock();
        state.need_schema(OPERATION)?;
        let mut rows = state.rows.range(after.saturating_add(1)..);
        let first = rows.find(|(_, row)| is_due(row, now)).map(|(seq, _)| seq - 1);
        Ok(Some(state.running.xids.values().copied().chain(first).fold(up_to, i64::min)))
    }

    async fn has_pauses(&self) -> Result<bool> {
        let state = self.shared.lock();
        state.need_schema(OPERATION)?;
        Ok(!state.pauses.is_empty())
    }

    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        OutboxStore::action_requests(self).await
    }

    async fn news(&self) -> Result<()> {
        OutboxStore::news(self).await
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        OutboxStore::sweep(self, rows_max).await
    }

    fn member_store(&self) -> Option<Arc<dyn DeliveryStore>> {
        OutboxStore::member_store(self)
    }

    async fn attend(&self, message: &Message) -> Result<(), PublishError> {
        OutboxStore::attend(self, message).await
    }
}

#[async_trait]
impl Claimed for MemoryClaim {
    fn rows(&self) -> &[ClaimedRow] {
        &self.rows
    }

    fn row_name(&self, seq: i64) -> Option<String> {
        Some(seq.to_string())
    }

    async fn record_failures(&mut self, failures: &[PublishFailure]) -> Result<()> {
        self.shared.lock().record_failures(failures, self.shared.now());
        Ok(())
    }

    async fn mark(self: Box<Self>, marks: &[Mark]) -> Result<Marked> {
        let now = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("marking messages")?;
        let holds = state.claims.get(&self.number).is_some_and(|until| *until > now);
        let mut marked = Marked::default();
        for mark in marks {
            if !holds {
                marked.fenced.push(mark.seq);
            }
            match &mark.verdict {
                ClaimResult::Published => {
                    marked.published += u64::from(state.publish(mark.seq, &self.target, now))
                }
                result if holds => state.set_mark(mark.seq, result, now),
                _ => {}
            }
        }
        Ok(marked)
    }

    async fn give_back(self: Box<Self>) -> Result<()> {
        Ok(())
    }
}

fn is_due(row: &Stored, now: Timestamp) -> bool {
    row.quarantine.is_none() && row.plain.due_at.is_none_or(|due| due <= now)
}

impl State {
    /// Returns a relay with an unexpired lane lease, if any.
    fn lanes_owner(&self, now: Timestamp) -> Option<&str> {
        self.lanes.iter().filter(|lane| lane.until > now).find_map(|lane| lane.owner.as_deref())
    }

    /// Fences relays whose leases have expired, so that they cannot write publish results.
    fn fence_lapsed_lanes(&mut self) {
        for lane in self.lanes.iter_mut().filter(|lane| lane.owner.is_some()) {
            lane.owner = None;
            lane.epoch += 1;
        }
    }

    fn claimable(
        &self,
        request: &ClaimRequest,
        excluded: &Excluded,
        now: Timestamp,
    ) -> Vec<ClaimedRow> {
        let mut kept_back = PauseFilter::by(&self.pauses, &request.target_name);
        if kept_back.has_topics() {
            for row in self.rows.values().filter(|row| is_due(row, now)) {
                if let Some(key) = row.key() {
                    kept_back.waits(&row.plain.topic, key);
                }
            }
        }
        let mut rows = Vec::new();
        let mut bytes = 0_usize;
        for row in self.rows.range(request.after.saturating_add(1)..).map(|(_, row)| row) {
            let lock = self.locked.get(&row.seq);
            let is_locked = lock.is_some_and(|claim| self.claims.contains_key(claim))
                || self.cancelling.contains_key(&row.seq);
            let is_skipped = is_locked || excluded.covers(row.seq, row.key());
            if !is_due(row, now) || is_skipped || kept_back.keeps(&row.plain.topic, row.key()) {
                continue;
            }
            bytes = bytes.saturating_add(row.size_bytes());
            if rows.len() == request.rows_max || (bytes > request.bytes_max && !rows.is_empty()) {
                break;
            }
            rows.push(ClaimedRow {
                seq: row.seq,
                key: row.plain.key.as_deref().map(Arc::from),
                attempts: Some(row.attempts),
                age: Some(Age { so_far: row.due_for(now), from: AgeFrom::Creation }),
                content: row.decode(),
            });
        }
        rows
    }

    fn lock(&mut self, rows: &[ClaimedRow], until: Timestamp) -> u64 {
        self.claim_last += 1;
        self.claims.insert(self.claim_last, until);
        self.locked.extend(rows.iter().map(|row| (row.seq, self.claim_last)));
        self.claim_last
    }

    fn unlock(&mut self, number: u64) {
        self.claims.remove(&number);
        self.locked.retain(|_, by| *by != number);
    }

    /// Removes a published row. Returns whether it existed.
    fn publish(&mut self, seq: i64, target: &Option<String>, now: Timestamp) -> bool {
        let Some(row) = self.remove(seq) else {
            return false;
        };
        self.published += 1;
        let key = row.plain.key.clone();
        self.retain_row(row, target.clone(), now);
        self.resume_key(key.as_deref(), now);
        true
    }

    /// Resumes the rows that a lane relay held behind a row with this key.
    fn resume_key(&mut self, key: Option<&str>, now: Timestamp) {
        if let Some(key) = key {
            self.promote(key, now);
        }
    }

    fn set_mark(&mut self, seq: i64, result: &ClaimResult, now: Timestamp) {
        self.change(seq, |row| match result {
            ClaimResult::Published => {}
            ClaimResult::Failed { error, counts } => {
                row.attempts = row.attempts.saturating_add(u32::from(*counts));
                row.last_error = Some(error.clone());
            }
            ClaimResult::Quarantined { reason, error } => {
                row.quarantine.get_or_insert(Quarantine { at: now, reason: reason.as_str() });
                row.retry_at = None;
                row.held = false;
                row.holds = false;
                row.last_error = Some(error.clone());
            }
        });
        if let ClaimResult::Quarantined { .. } = result {
            let key = self.rows.get(&seq).and_then(|row| row.plain.key.clone());
            self.resume_key(key.as_deref(), now);
        }
    }
}
