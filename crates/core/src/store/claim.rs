//! The store interface for relays that claim rows in batches.
//!
//! `RowLockRelay` uses it. A store with row locks keeps a transaction open during a claim;
//! others hold a lease. An external table needs only three statements.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::{
    ActionRequest, Age, Backlog, Content, ProgressCheck, PublishFailure, QuarantineReason, RelayId,
    Stats,
};
use crate::error::{Error, ErrorKind, Result};
use crate::message::Message;
use crate::publisher::PublishError;

/// A store whose rows are claimed, published during the claim, and then marked.
///
/// Every method must be safe to call concurrently and to cancel. Cancelling releases the claim and
/// marks nothing.
#[async_trait]
pub trait ClaimStore: fmt::Debug + Send + Sync + 'static {
    /// The store's address for logs and errors, without credentials.
    fn address(&self) -> &str;

    /// Claims the oldest due rows, in seq order, that are not published, quarantined or claimed.
    /// Returns `None` if there are none. It skips other relays' rows instead of waiting; a store
    /// without row locks returns nothing while another relay has a claim.
    ///
    /// An earlier failure of the same key is ignored: a key's remaining rows come in seq order.
    ///
    /// Paused rows are not claimed: those with a paused key or topic, and all rows while
    /// [`ClaimRequest::target_name`] is paused. If a due row's topic is paused, its whole key
    /// waits, to preserve order. Internal tasks ([`Message::is_reserved`]) are never paused.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Locked`] while a lane relay is live on the store: it reads without
    /// locks, so both would publish the same rows. Otherwise database errors.
    async fn claim<'a>(&'a self, request: &ClaimRequest) -> Result<Option<Box<dyn Claimed + 'a>>>;

    /// Like [`ClaimStore::claim`], but skips rows that wait for a retry or for their turn.
    /// Implement it together with [`Claimed::row_name`].
    ///
    /// # Errors
    /// See [`ClaimStore::claim`].
    async fn claim_except<'a>(
        &'a self,
        request: &ClaimRequest,
        _excluded: &Excluded,
    ) -> Result<Option<Box<dyn Claimed + 'a>>> {
        self.claim(request).await
    }

    /// The highest seq, at most `up_to`, at which claims can start instead of at `after`. No row in
    /// between is due, even if it is paused or locked, and none can still commit there.
    ///
    /// With `None`, the default, a `RowLockRelay` starts every claim at 0.
    ///
    /// # Errors
    /// Database errors.
    async fn low_watermark(&self, _after: i64, _up_to: i64) -> Result<Option<i64>> {
        Ok(None)
    }

    /// Rows per claim for a `RowLockRelay` that is given no settings.
    fn default_batch(&self) -> usize {
        1
    }

    /// Whether rows can be marked as quarantined. If not, a row that can never be published blocks
    /// later rows like any other failure.
    fn can_quarantine(&self) -> bool {
        true
    }

    /// Whether a quarantined row holds back the later rows of its key. Claims then leave those out,
    /// and [`ClaimStore::count`] reports them as held.
    fn holds_keys(&self) -> bool {
        false
    }

    /// Whether any pause is active, so that some due rows may not be claimable.
    ///
    /// # Errors
    /// Database errors.
    async fn has_pauses(&self) -> Result<bool> {
        Ok(false)
    }

    /// Reads operators' requests, like [`super::OutboxStore::action_requests`].
    ///
    /// # Errors
    /// Database errors.
    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        Ok(Vec::new())
    }

    /// Waits for a notification of new rows, like [`super::OutboxStore::news`]. A store without
    /// notifications waits forever, and the relay polls.
    ///
    /// # Errors
    /// Database errors. The relay keeps polling.
    async fn news(&self) -> Result<()> {
        std::future::pending().await
    }

    /// Deletes expired rows, like [`super::OutboxStore::sweep`], and returns their number.
    ///
    /// # Errors
    /// Database errors.
    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        let _ = rows_max;
        Ok(0)
    }

    /// Runs an internal task, like [`super::OutboxStore::attend`].
    ///
    /// # Errors
    /// A [`PublishError`] whose class tells the relay how to react.
    async fn attend(&self, message: &Message) -> Result<(), PublishError> {
        let topic = message.topic();
        Err(PublishError::permanent(format!(
            "this store does not support the internal task {topic}"
        )))
    }

    /// Counts messages, like [`super::OutboxAdmin::stats`], so that a relay can drain a store
    /// without its admin API. An external table reports only `pending`, `due` (the same number),
    /// `quarantined` and, if its rows have a creation time, `oldest_due_ms`.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] if the store cannot count, or database errors.
    async fn count(&self) -> Result<Stats> {
        Err(Error::invalid("counting pending messages", "this store has no count statement")
            .subject(self.address()))
    }

    /// Measures the backlog for alerts and metrics, like [`super::OutboxStore::backlog`]. The age
    /// is omitted if unknown. The default uses [`ClaimStore::count`], which is unbounded.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] if the store cannot count, or database errors.
    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        let _ = count_max;
        let Stats { due, held, quarantined, oldest_due_ms, .. } = self.count().await?;
        let oldest_due = oldest_due_ms.map(Duration::from_millis);
        Ok(Backlog { oldest_due, due, held, quarantined })
    }

    /// Reads the facts for stall detection, like [`super::OutboxStore::check_progress`].
    ///
    /// # Errors
    /// Database errors.
    async fn check_progress(&self) -> Result<ProgressCheck> {
        match self.backlog(ProgressCheck::COUNT_MAX).await {
            // The store cannot count.
            Err(error) if error.kind() == ErrorKind::Invalid => Ok(ProgressCheck::default()),
            backlog => backlog.map(ProgressCheck::from),
        }
    }

    /// Deregisters a stopping relay, so that the store can drop any state it holds between claims.
    ///
    /// # Errors
    /// Database errors. The state then expires by itself.
    async fn leave(&self, relay: &RelayId) -> Result<()> {
        let _ = relay;
        Ok(())
    }

    /// See [`super::OutboxStore::member_store`].
    fn member_store(&self) -> Option<Arc<dyn super::delivery::DeliveryStore>> {
        None
    }
}

/// What to claim.
#[derive(Debug, Clone)]
pub struct ClaimRequest {
    /// The claiming relay.
    pub relay: RelayId,
    /// The target's address, recorded with retained messages.
    pub target: Option<String>,
    /// The target's name in pauses.
    pub target_name: String,
    /// Rows with a seq above this one. Seqs are positive: 0 asks for all.
    pub after: i64,
    /// Maximum rows.
    pub rows_max: usize,
    /// Maximum bytes of bodies and headers. The first row may exceed it.
    pub bytes_max: usize,
    /// How long the claim may last. Unmarked rows are then released, even if the relay is still
    /// running.
    pub lasts: Duration,
}

/// The rows that [`ClaimStore::claim_except`] skips.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Excluded {
    /// Rows, by [`Claimed::row_name`].
    pub rows: BTreeSet<String>,
    /// Keys whose rows the store should skip too. If it cannot, the relay names those rows.
    pub keys: BTreeSet<String>,
    pub(crate) is_total_order: bool,
}

impl Excluded {
    /// Whether no row may be published, because in total order it could overtake a skipped one.
    #[must_use]
    pub fn is_everything(&self) -> bool {
        self.is_total_order && !self.rows.is_empty()
    }

    /// Whether to skip a row, in a store that names rows by their seqs in decimal.
    #[must_use]
    pub fn covers(&self, seq: i64, key: Option<&str>) -> bool {
        key.is_some_and(|key| self.keys.contains(key))
            || (!self.rows.is_empty() && self.rows.contains(&seq.to_string()))
    }

    /// Adds the rows that operators have asked for, and their keys, which must keep their order.
    pub fn add_handovers(&mut self, requests: &[ActionRequest]) {
        for request in requests.iter().filter(|request| request.mark.is_some()) {
            self.rows.insert(request.seq.to_string());
            self.keys.extend(request.key.as_deref().map(str::to_owned));
        }
    }
}

/// Claimed rows. Dropping it releases them.
#[async_trait]
pub trait Claimed: Send {
    /// The rows, at least one, in seq order.
    fn rows(&self) -> &[ClaimedRow];

    /// A name for the row that is the same in every claim. `None` if the store cannot exclude rows.
    fn row_name(&self, _seq: i64) -> Option<String> {
        None
    }

    /// The first ready row up to the seq `after` that one of these rows could overtake. Only a store that
    /// [hides stalled senders](super::OutboxStore::hides_stalled_senders) has to look.
    ///
    /// # Errors
    /// Database errors.
    async fn passed_row(&mut self, _after: i64, _is_total_order: bool) -> Result<Option<i64>> {
        Ok(None)
    }

    /// Adds failed publishes to their rows' histories before the rows are marked, like
    /// [`super::OutboxStore::record_failures`].
    ///
    /// # Errors
    /// Database errors.
    async fn record_failures(&mut self, _failures: &[PublishFailure]) -> Result<()> {
        Ok(())
    }

    /// Marks rows and ends the claim, in one transaction and with one statement for all marks. Rows
    /// without a mark are unchanged.
    ///
    /// # Errors
    /// Database errors. Nothing was marked, unless the response was lost: the outcome is then
    /// unknown.
    async fn mark(self: Box<Self>, marks: &[Mark]) -> Result<Marked>;

    /// Releases the rows unchanged.
    ///
    /// # Errors
    /// Database errors. The rows are then released when the claim expires, at the latest.
    async fn give_back(self: Box<Self>) -> Result<()>;
}

/// A claimed row.
#[derive(Debug, Clone)]
pub struct ClaimedRow {
    /// Its position.
    pub seq: i64,
    /// Its key.
    pub key: Option<Arc<str>>,
    /// Failed attempts, or `None` if the store does not count them. The relay then counts in
    /// memory.
    pub attempts: Option<u32>,
    /// Its age when claimed, by the database's clock, if known.
    pub age: Option<Age>,
    /// [`Content::Message`] or [`Content::Undecodable`].
    pub content: Content,
}

/// A claimed row and its publish result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mark {
    /// The row.
    pub seq: i64,
    /// Its publish result.
    pub verdict: ClaimResult,
}

/// The publish result of a claimed row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClaimResult {
    /// The target confirmed it. It is retained if retention is enabled.
    Published,
    /// The publish failed. The row stays pending and can be claimed again immediately.
    Failed {
        /// The error, cleaned by [`super::clean_error`]. Stored if the table has a column for it.
        error: String,
        /// Whether this counts as an attempt.
        counts: bool,
    },
    /// Quarantined: it is not claimed again. Unless the store
    /// [holds keys](ClaimStore::holds_keys), it holds nothing back, even for a lane relay.
    Quarantined {
        /// Why.
        reason: QuarantineReason,
        /// The error, cleaned by [`super::clean_error`].
        error: String,
    },
}

/// The result of marking rows.
#[derive(Debug, Default)]
pub struct Marked {
    /// Rows that were recorded as published.
    pub published: u64,
    /// Seqs of rows whose claim had already ended. Successful publishes are still recorded; other
    /// results are ignored.
    pub fenced: Vec<i64>,
    /// Marks that the table rejected, if any. The others were written.
    pub refused: Option<Refused>,
}

/// Rows that the table refused to mark as failed or quarantined. They are unchanged.
#[derive(Debug)]
pub struct Refused {
    /// Their seqs.
    pub seqs: Vec<i64>,
    /// Why the first one was refused.
    pub error: Error,
}

impl Marked {
    /// Whether a row's mark was not written.
    #[must_use]
    pub fn leaves(&self, seq: i64) -> bool {
        self.fenced.contains(&seq)
            || self.refused.as_ref().is_some_and(|refused| refused.seqs.contains(&seq))
    }
}

impl Refused {
    /// Adds a row, keeping only the first error.
    pub fn add(refused: &mut Option<Self>, seq: i64, error: impl FnOnce() -> Error) {
        refused.get_or_insert_with(|| Self { seqs: Vec::new(), error: error() }).seqs.push(seq);
    }
}
