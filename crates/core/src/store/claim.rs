//! The store interface for relays that claim rows in batches.
//!
//! `RowLockRelay` and `BatchRelay` use it. A store with row locks keeps a transaction open during a
//! claim; others hold a lease. An external table needs only three statements.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::{Age, Backlog, Content, ProgressCheck, QuarantineReason, RelayId, Stats};
use crate::error::{Error, ErrorKind, Result};
use crate::message::Message;
use crate::publisher::PublishError;

/// A store whose rows are claimed, published while they are claimed, and marked.
///
/// Every method may be called from several tasks at once and may be cancelled at every await: what was
/// claimed is then free again, and nothing of it is marked.
#[async_trait]
pub trait ClaimStore: fmt::Debug + Send + Sync + 'static {
    /// The store's address for people: no password.
    fn address(&self) -> &str;

    /// Claims the oldest rows, in seq order, that are neither published nor in quarantine, are due, and
    /// that nobody else has claimed; `None` where there is none. Rows that another has claimed are
    /// passed over, not waited for; a store without row locks gives none while another relay claims.
    ///
    /// Whether an earlier row of the same key has failed does not matter here: what is left of a key
    /// comes in seq order.
    ///
    /// What a pause is for is not claimed: rows of its key, rows whose topic is one of its pattern's, and
    /// all rows while it is for [`ClaimRequest::target_name`]. A key of which a due row waits for the end
    /// of a topic's pause waits as a whole, so that its order is kept. The product's own messages
    /// ([`Message::is_reserved`]) are claimed all the same.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Locked`] while a relay that leases lanes is live on the store: it reads
    /// without locks, so both would publish the same rows. And those of the database.
    async fn claim<'a>(&'a self, request: &ClaimRequest) -> Result<Option<Box<dyn Claimed + 'a>>>;

    /// Like [`ClaimStore::claim`], but passes over rows that wait for a retry. Implement it together
    /// with [`Claimed::row_name`].
    ///
    /// # Errors
    /// Those of [`ClaimStore::claim`].
    async fn claim_except<'a>(
        &'a self,
        request: &ClaimRequest,
        _excluded: &Excluded,
    ) -> Result<Option<Box<dyn Claimed + 'a>>> {
        self.claim(request).await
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

    /// Whether anything is paused, so that what is due may not be there to be claimed.
    ///
    /// # Errors
    /// Those of the database.
    async fn has_pauses(&self) -> Result<bool> {
        Ok(false)
    }

    /// Waits until there may be something new, as [`super::OutboxStore::news`]. Without hints it waits
    /// for ever, and the relay polls.
    ///
    /// # Errors
    /// Those of the database; the relay then goes on by polling.
    async fn news(&self) -> Result<()> {
        std::future::pending().await
    }

    /// Housekeeping, as [`super::OutboxStore::sweep`]. Answers how many rows went.
    ///
    /// # Errors
    /// Those of the database.
    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        let _ = rows_max;
        Ok(0)
    }

    /// Runs a message whose topic is the product's own, as [`super::OutboxStore::attend`].
    ///
    /// # Errors
    /// A [`PublishError`] whose class says what the relay does about it.
    async fn attend(&self, message: &Message) -> Result<(), PublishError> {
        let topic = message.topic();
        Err(PublishError::permanent(format!(
            "this store does not support the internal task {topic}"
        )))
    }

    /// Counts, as [`super::OutboxAdmin::stats`], for a relay that runs to the end of a store without its
    /// admin. Of a table of somebody else's only `pending`, `due` (the same) and `quarantined` are known,
    /// and `oldest_due_ms` where it says when its rows were written.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] where the store cannot count, and those of the database.
    async fn count(&self) -> Result<Stats> {
        Err(Error::invalid("counting pending messages", "this store has no count statement")
            .subject(self.address()))
    }

    /// How much there is and how old it is, as [`super::OutboxStore::backlog`], for alerts and figures. A
    /// store that cannot say how old it is leaves that out. Taken from [`ClaimStore::count`] unless the
    /// store counts to a bound.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] where the store cannot count, and those of the database.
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

    /// The relay claims no more: what a store keeps of it between two claims may go.
    ///
    /// # Errors
    /// Those of the database; then it lapses by itself.
    async fn leave(&self, relay: &RelayId) -> Result<()> {
        let _ = relay;
        Ok(())
    }
}

/// What to claim.
#[derive(Debug, Clone)]
pub struct ClaimRequest {
    /// Who claims.
    pub relay: RelayId,
    /// Where it publishes to, as people see it: kept with what is published, where that is kept.
    pub target: Option<String>,
    /// What pauses call the target.
    pub target_name: String,
    /// Rows with a seq above this one. Seqs are positive: 0 asks for all.
    pub after: i64,
    /// At most so many rows.
    pub rows_max: usize,
    /// At most so many bytes of bodies and headers; the first row is given whatever it weighs.
    pub bytes_max: usize,
    /// How long the claim may last. What is not marked by then is free again, whatever has become of
    /// the relay.
    pub lasts: Duration,
}

/// What [`ClaimStore::claim_except`] passes over.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Excluded {
    /// Rows, by [`Claimed::row_name`].
    pub rows: BTreeSet<String>,
    /// Their keys. The store may pass over all rows of these too.
    pub keys: BTreeSet<String>,
}

/// Rows that are claimed. Dropping it gives them back.
#[async_trait]
pub trait Claimed: Send {
    /// The rows, at least one, in seq order.
    fn rows(&self) -> &[ClaimedRow];

    /// A name for the row that is the same in every claim. `None` if the store cannot exclude rows.
    fn row_name(&self, _seq: i64) -> Option<String> {
        None
    }

    /// Marks rows and ends the claim, in one transaction: the marks are one statement, however many
    /// they are. Rows without a mark are as they were.
    ///
    /// # Errors
    /// Those of the database; then nothing was marked, or (where the answer was lost) it is unknown.
    async fn mark(self: Box<Self>, marks: &[Mark]) -> Result<Marked>;

    /// Gives the rows back as they were.
    ///
    /// # Errors
    /// Those of the database; the rows are then free once the claim's time is over, at the latest.
    async fn give_back(self: Box<Self>) -> Result<()>;
}

/// A row that is claimed.
#[derive(Debug, Clone)]
pub struct ClaimedRow {
    /// Its position.
    pub seq: i64,
    /// Its key.
    pub key: Option<Arc<str>>,
    /// How often its own publish has failed; `None` where the store does not count that. The relay then
    /// counts for itself.
    pub attempts: Option<u32>,
    /// How old it was when it was claimed, by the database's clock, where the store tells.
    pub age: Option<Age>,
    /// What it says: [`Content::Message`] or [`Content::Undecodable`].
    pub content: Content,
}

/// What became of one claimed row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mark {
    /// The row.
    pub seq: i64,
    /// What became of it.
    pub verdict: MarkVerdict,
}

/// What became of a claimed row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MarkVerdict {
    /// The target has confirmed it. It is kept where the store's retention says so.
    Published,
    /// The publish failed; the row stays to be published and can be claimed at once.
    Failed {
        /// What went wrong, as [`super::clean_error`] gives it. Kept where the store has a place for it.
        error: String,
        /// Whether this counts as an attempt of the message's own.
        counts: bool,
    },
    /// Set aside: it is not claimed again. Nothing is held behind it, also not by a relay with lanes.
    Quarantined {
        /// Why.
        reason: QuarantineReason,
        /// What went wrong, as [`super::clean_error`] gives it.
        error: String,
    },
}

/// What marking did.
#[derive(Debug, Default)]
pub struct Marked {
    /// Rows that were recorded as published.
    pub published: u64,
    /// Seqs of rows whose claim had ended before. What was published of them is recorded all the same;
    /// the rest changed nothing.
    pub fenced: Vec<i64>,
    /// What the table refuses to take, where it does: the rest is marked all the same.
    pub refused: Option<Refused>,
}

/// Rows that the table refuses to mark as failed or set aside. They are as they were.
#[derive(Debug)]
pub struct Refused {
    /// Their seqs.
    pub seqs: Vec<i64>,
    /// Why the first one was refused.
    pub error: Error,
}

impl Marked {
    /// Whether what was to be said of a row was not written.
    #[must_use]
    pub fn leaves(&self, seq: i64) -> bool {
        self.fenced.contains(&seq)
            || self.refused.as_ref().is_some_and(|refused| refused.seqs.contains(&seq))
    }
}

impl Refused {
    /// Adds a row; the first error stays.
    pub fn add(refused: &mut Option<Self>, seq: i64, error: impl FnOnce() -> Error) {
        refused.get_or_insert_with(|| Self { seqs: Vec::new(), error: error() }).seqs.push(seq);
    }
}
