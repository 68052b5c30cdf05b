//! Claims without row locks.
//!
//! SQLite has one write lock, and holding it during a publish would block every sender. A claim
//! therefore takes the store's single lease. Rows are read, published, and then marked in a short
//! transaction that checks the lease's epoch.
//!
//! One relay claims at a time; the others stand by until it leaves or its lease expires. A claim
//! that has lost the lease is fenced, and its messages may be published again.

use std::sync::Arc;

use async_trait::async_trait;
use rusqlite::{Connection, OptionalExtension};
use sendoff_core::publisher::PublishError;
use sendoff_core::store::delivery::{DeliveryStore, Subscribers};
use sendoff_core::store::{
    ActionRequest, Ask, Backlog, ClaimRequest, ClaimResult, ClaimStore, Claimed, ClaimedRow,
    Content, Excluded, LaneLease, LeaseRequest, Mark, Marked, OutboxAdmin, OutboxStore,
    ProgressCheck, PublishFailure, RelayId, Stats,
};
use sendoff_core::{Message, Result};

use super::action;
use super::error::Failure;
use super::fetch;
use super::history;
use super::pause;
use super::retention;
use super::settle::HeldKey;
use super::sql;
use super::store::SqliteStore;
use super::worker::Session;
use crate::sql::outbox::ANY_SUBSCRIBER;

const CLAIMING: &str = "claiming messages";

/// Rows that are claimed under the lease's epoch.
struct SqliteClaim<'a> {
    store: &'a SqliteStore,
    relay: RelayId,
    epoch: i64,
    rows: Vec<ClaimedRow>,
}

#[async_trait]
impl ClaimStore for SqliteStore {
    fn address(&self) -> &str {
        &self.file.address
    }

    async fn claim<'a>(&'a self, request: &ClaimRequest) -> Result<Option<Box<dyn Claimed + 'a>>> {
        self.claim_except(request, &Excluded::default()).await
    }

    async fn claim_except<'a>(
        &'a self,
        request: &ClaimRequest,
        excluded: &Excluded,
    ) -> Result<Option<Box<dyn Claimed + 'a>>> {
        let lease = LeaseRequest {
            relay: request.relay.clone(),
            target: request.target.clone(),
            ttl: request.lasts,
            keep: Vec::new(),
            release: Vec::new(),
            ask: Ask::Share,
        };
        let cursor = Arc::clone(&self.held_cursor);
        let grant = self.writes.run("leasing the lane", move |session| {
            // The workers need the lane.
            refuse_if_subscribed(session)?;
            super::lease::lease(session, &lease, &cursor)
        });
        let grant = grant.await?;
        let Some(LaneLease { epoch, .. }) = grant.lanes.first().copied() else {
            // Another relay holds the lease.
            return Ok(None);
        };
        let (asked, excluded) = (request.clone(), excluded.clone());
        let rows =
            self.writes.run(CLAIMING, move |session| read_rows(session, &asked, excluded)).await?;
        if rows.is_empty() {
            return Ok(None);
        }
        Ok(Some(Box::new(SqliteClaim { store: self, relay: request.relay.clone(), epoch, rows })))
    }

    async fn low_watermark(&self, after: i64, up_to: i64) -> Result<Option<i64>> {
        // With one writer at a time, nothing commits late.
        let read = move |tx: &Connection| -> Result<Option<i64>, Failure> {
            let mut first = tx.prepare_cached(sql::claim::FIRST_DUE)?;
            Ok(first.query_row((after, up_to, Session::now(tx)?), |row| row.get(0)).optional()?)
        };
        let first = self.fetches.run(CLAIMING, move |session| session.read(read)).await?;
        Ok(Some(first.map_or(up_to, |seq| seq - 1)))
    }

    async fn has_pauses(&self) -> Result<bool> {
        self.fetches
            .run(CLAIMING, |session| session.read(|tx| Ok(!pause::pauses(tx)?.is_empty())))
            .await
    }

    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        OutboxStore::action_requests(self).await
    }

    async fn check_progress(&self) -> Result<ProgressCheck> {
        OutboxStore::check_progress(self).await
    }

    async fn count(&self) -> Result<Stats> {
        OutboxAdmin::stats(self).await
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        OutboxStore::backlog(self, count_max).await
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

    async fn leave(&self, relay: &RelayId) -> Result<()> {
        let mut request = LeaseRequest {
            relay: relay.clone(),
            target: None,
            ttl: std::time::Duration::from_secs(1),
            keep: Vec::new(),
            release: Vec::new(),
            ask: Ask::Nothing,
        };
        request.release = self.lease(&request).await?.lanes;
        request.ask = Ask::Leave;
        self.lease(&request).await.map(drop)
    }
}

#[async_trait]
impl Claimed for SqliteClaim<'_> {
    fn rows(&self) -> &[ClaimedRow] {
        &self.rows
    }

    fn row_name(&self, seq: i64) -> Option<String> {
        Some(seq.to_string())
    }

    async fn record_failures(&mut self, failures: &[PublishFailure]) -> Result<()> {
        history::record(self.store, failures).await
    }

    async fn mark(self: Box<Self>, marks: &[Mark]) -> Result<Marked> {
        let Self { store, relay, epoch, rows } = *self;
        let marks: Vec<(Mark, Option<Arc<str>>)> = marks
            .iter()
            .map(|mark| {
                let row = rows.iter().find(|row| row.seq == mark.seq);
                (mark.clone(), row.and_then(|row| row.key.clone()))
            })
            .collect();
        store
            .writes
            .run("marking messages", move |session| {
                mark_all(session, relay.as_str(), epoch, &marks)
            })
            .await
    }

    async fn give_back(self: Box<Self>) -> Result<()> {
        Ok(())
    }
}

/// Reads a claim's rows, except those that operators have asked for or senders have cancelled.
fn read_rows(
    session: &Session<'_>,
    request: &ClaimRequest,
    mut excluded: Excluded,
) -> Result<Vec<ClaimedRow>, Failure> {
    excluded.add_handovers(&action::hand_over(session, &request.relay)?);
    if excluded.is_everything() {
        return Ok(Vec::new());
    }
    let mut rows = fetch::claimable(session, request, &excluded)?;
    let delayed = rows.iter().filter(|row| match &row.content {
        Content::Message(message) => message.due_at().is_some(),
        Content::Undecodable(_) | Content::Blocked => false,
    });
    let gone = action::cancelled(session, &delayed.map(|row| row.seq).collect::<Vec<_>>())?;
    rows.retain(|row| !gone.contains(&row.seq));
    refuse_if_subscribed(session).map(|()| rows)
}

fn refuse_if_subscribed(session: &Session<'_>) -> Result<(), Failure> {
    match session.read(|tx| Ok(tx.prepare_cached(ANY_SUBSCRIBER)?.exists([])?))? {
        true => Err(Subscribers::need_lanes().into()),
        false => Ok(()),
    }
}

/// Writes the marks in one transaction, whose write lock also protects the lease.
fn mark_all(
    session: &Session<'_>,
    relay: &str,
    epoch: i64,
    marks: &[(Mark, Option<Arc<str>>)],
) -> Result<Marked, Failure> {
    session.write(|tx| {
        let now = Session::now(tx)?;
        let held: Option<i64> = tx
            .prepare_cached(sql::LANE_HELD_BY)?
            .query_row([relay], |row| row.get(0))
            .optional()?;
        let is_fenced = held != Some(epoch);
        let retains = retention::retains(tx)?;
        let mut marked = Marked::default();
        for (mark, key) in marks {
            if is_fenced {
                marked.fenced.push(mark.seq);
            }
            match &mark.verdict {
                // A publish is recorded even if the claim is fenced.
                ClaimResult::Published => {
                    let message = (mark.seq, None);
                    if retains {
                        retention::retain(tx, message, relay, now)?;
                    }
                    if tx.prepare_cached(sql::PUBLISHED)?.execute(message)? == 1 {
                        marked.published += 1;
                        unblock_key(tx, key.as_deref(), now)?;
                    }
                }
                _ if is_fenced => {}
                ClaimResult::Failed { error, counts } => {
                    tx.prepare_cached(sql::claim::FAILED)?.execute((mark.seq, counts, error))?;
                }
                ClaimResult::Quarantined { reason, error } => {
                    let mut quarantine = tx.prepare_cached(sql::QUARANTINE)?;
                    quarantine.execute((mark.seq, now, reason.as_str(), error, false))?;
                    unblock_key(tx, key.as_deref(), now)?;
                }
            }
        }
        if marked.published > 0 {
            let published = i64::try_from(marked.published).unwrap_or(i64::MAX);
            tx.prepare_cached(sql::PUBLISHED_COUNT)?.execute([published])?;
        }
        Ok(marked)
    })
}

/// Unblocks rows that a lane relay held behind a row that is now deleted or quarantined.
fn unblock_key(tx: &Connection, key: Option<&str>, now: i64) -> Result<(), Failure> {
    let Some(key) = key else { return Ok(()) };
    if tx.prepare_cached(sql::HAS_HELD)?.query_row([], |row| row.get(0))? {
        HeldKey::of(tx, key.as_bytes())?.promote(tx, now)?;
    }
    Ok(())
}
