//! The interfaces to a store: the database that holds the outbox.
//!
//! - For relays: [`OutboxStore`] (lease, fetch, settle) and [`ClaimStore`] (claim, mark).
//! - For workers: [`delivery::DeliveryStore`].
//! - For operators: [`OutboxAdmin`], [`PauseAdmin`], [`RetentionAdmin`], [`TailAdmin`] and
//!   [`Doctor`].
//! - For external tables and formats: [`ReadRow`] and [`EnvelopeStore`].
//!
//! Senders use [`crate::outbox`]. Ordering, retry and batching decisions belong to the relay, so
//! they are not reimplemented per database.

mod action;
mod action_plan;
mod action_request;
mod admin;
mod attempt;
mod backlog;
mod browse;
mod claim;
pub mod delivery;
mod details;
pub mod doctor;
mod envelope;
mod external;
mod fetch;
mod filter;
mod held;
mod lease;
mod pause;
mod resend;
mod result;
mod retention;
mod slot;
mod stall;
mod tail;
#[doc(hidden)]
pub mod task_name;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;

pub use action::{ActionOutcome, ActionResult, MessageAction, MessageRef, QUARANTINED_BY_OPERATOR};
pub use action_plan::{ActionPlan, ActionRow};
pub use action_request::ActionRequest;
pub use admin::{
    Holder, OutboxAdmin, QuarantinedMessage, RepairResult, Schema, SchemaState, Stats, Which,
};
pub(crate) use attempt::Undecodable;
pub use attempt::{FailedAttempt, PublishFailure};
pub use backlog::Backlog;
pub use browse::{Activity, ListedMessage, LiveRelay, MessageStatus, Place, QuarantineGroup};
pub use claim::{
    ClaimRequest, ClaimResult, ClaimStore, Claimed, ClaimedRow, Excluded, Mark, Marked, Refused,
};
pub use details::{MessageDetails, WaitsFor};
pub use doctor::{Doctor, Finding, Grade};
pub use envelope::{EnvelopeRecord, EnvelopeStore};
pub use external::{
    Cell, ColumnKind, ExternalColumn, ExternalRow, MessageRows, ReadRow, TableColumn, Unreadable,
};
pub use fetch::{
    Age, AgeFrom, Content, FetchRequest, FetchResult, Horizon, LaneCursor, OpenSender, Reading,
    Row, Share,
};
pub(crate) use filter::SCAN_STEP;
pub use filter::{
    MessageCounts, MessageCursor, MessageFilter, MessagePage, RetainedPage, TopicCount,
};
pub use held::{HeldRequest, KeyCursor};
pub use lease::{Ask, LaneLease, LaneState, LeaseGrant, LeaseRequest, RelayHeartbeat, RelayId};
pub use pause::{
    PAUSE_REASON_CHARS_MAX, ParkedFor, Pause, PauseAdmin, PauseFilter, PauseScope, PauseStatus,
    ResumeRequest, ResumeResult, TargetCapacity,
};
pub use resend::{Resend, Resending, Wanted};
pub use result::{Outcome, PublishResult, Settled};
pub use retention::{
    Resent, RetainedCursor, RetainedMessage, RetainedQuery, Retention, RetentionAdmin,
};
pub use slot::SlotStatus;
pub use stall::{LockHolder, ProgressCheck, Stall, StallCause};
pub use tail::TailAdmin;

pub use crate::publisher::failure::{ERROR_CHARS_MAX, QuarantineReason, clean_error};

use crate::error::Result;
use crate::message::Message;
use crate::publisher::PublishError;

/// The operations a lane relay needs from a store.
///
/// Every method must be safe to call concurrently and to cancel. All times use the database's
/// clock. A *blocker* is a retrying or quarantined row that holds back later rows of its key.
/// `ARCHITECTURE.md` describes the protocol.
#[async_trait]
pub trait OutboxStore: fmt::Debug + Send + Sync + 'static {
    /// The store's address for logs and errors, without credentials.
    fn address(&self) -> &str;

    /// Records a heartbeat, then releases, renews and acquires lanes, in one transaction.
    ///
    /// 1. Set the relay's own row to expire after `ttl`. With [`Ask::Leave`], delete it.
    /// 2. Release the lanes in `release` that it still owns at that epoch, storing their floors.
    /// 3. Renew the lanes in `keep` that it still owns at that epoch, storing their floors. An
    ///    expired lease that nobody took is renewed with the same epoch.
    /// 4. Acquire free and expired lanes, incrementing their epochs: up to `ceil(lanes / live
    ///    relays)` with [`Ask::Share`], all or none with [`Ask::All`].
    /// 5. In its lanes, give each key that has held rows but no blocker a new one: release the
    ///    lowest held row with a retry time of now. Releasing all of them would put them below the
    ///    read position, where a later message could overtake them.
    ///
    /// # Errors
    /// Database errors.
    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant>;

    /// Up to 1,000 unexpired heartbeats, by relay. A relay that finds one with other targets stands by.
    /// By default there are none. A store that wraps another one should pass this on.
    ///
    /// # Errors
    /// Database errors.
    async fn heartbeats(&self) -> Result<Vec<RelayHeartbeat>> {
        Ok(Vec::new())
    }

    /// Fetches due rows without locking or writing.
    ///
    /// [`FetchRequest`] specifies which rows are returned, and in what order.
    /// A row that an open transaction has cancelled is left out.
    ///
    /// # Errors
    /// Database errors. A row that cannot be decoded is returned as [`Content::Undecodable`].
    async fn look(&self, request: &FetchRequest) -> Result<FetchResult>;

    /// An optional, cheap check that replaces both [`Self::look`] and [`Self::tend`] while a relay
    /// has nothing to do. Return `true` only if there is no pause, parked row or
    /// [`ActionRequest`], and `lanes` have neither a ready row above their `after` nor a waiting
    /// row that is due `within` this time.
    /// Return `false` if the sequence was reset below an `after`, so that the relay notices.
    ///
    /// # Errors
    /// Database errors.
    async fn is_idle(&self, lanes: &[LaneCursor], within: Duration) -> Result<bool> {
        let _ = (lanes, within);
        Ok(false)
    }

    /// Lists the transactions that may still commit a ready row in a lane's range, which is above
    /// its `after` and up to the given seq. Listing others too is harmless.
    ///
    /// This lets a relay stop rereading those ranges while a transaction stays open. Return `None`
    /// if the senders are not known.
    ///
    /// # Errors
    /// Database errors.
    async fn open_senders(&self, ranges: &[(LaneCursor, i64)]) -> Result<Option<Vec<OpenSender>>> {
        let _ = ranges;
        Ok(None)
    }

    /// Returns those of the ids from [`Self::open_senders`] that had not ended when the call began.
    ///
    /// # Errors
    /// Database errors.
    async fn still_open(&self, ids: &[u64]) -> Result<Vec<u64>> {
        let _ = ids;
        Ok(Vec::new())
    }

    /// Whether a sender can reserve a seq, and write its row much later, without holding back the
    /// [`Horizon`]. The relay then calls [`Self::passed_rows`] after its fetches.
    fn hides_stalled_senders(&self) -> bool {
        false
    }

    /// Searches each lane up to its `after` for ready rows that are not `known`. For each lane that has
    /// one, returns the cursor just below the first.
    ///
    /// # Errors
    /// Database errors.
    async fn passed_rows(&self, lanes: &[LaneCursor], known: &[i64]) -> Result<Vec<LaneCursor>> {
        let _ = (lanes, known);
        Ok(Vec::new())
    }

    /// The lasting locks that keep workers from deliveries. A lock without a [`Stall::subscriber`]
    /// blocks every subscriber. Confirming a lock takes a few seconds, and the result may be as old.
    ///
    /// # Errors
    /// Database errors.
    async fn delivery_locks(&self) -> Result<Vec<Stall>> {
        Ok(Vec::new())
    }

    /// Where to fan out the fetched rows. `None` if the store has no subscribers, as of its latest
    /// fetch.
    ///
    /// While there are subscribers, a settlement must hold no row that was not fetched.
    fn subscribed(&self) -> Option<Arc<dyn delivery::DeliveryStore>>;

    /// Where a relay checks and reports the members of batches, even if there is no subscriber.
    /// A store that wraps another one should pass this on.
    fn member_store(&self) -> Option<Arc<dyn delivery::DeliveryStore>> {
        None
    }

    /// The random id that tells this outbox from every other, or `None` if it has none. A restored
    /// copy has the same id. The default asks [`Self::member_store`].
    ///
    /// # Errors
    /// Database errors.
    async fn outbox_id(&self) -> Result<Option<String>> {
        match self.member_store() {
            Some(store) => store.outbox_id().await,
            None => Ok(None),
        }
    }

    /// Whether a relay may poll every few milliseconds while messages flow. Return `false` if
    /// reads are billed.
    fn allows_quick_polls(&self) -> bool {
        true
    }

    /// Whether the store supports [`Reading::Roots`]. The first such fetch may create an index.
    fn reads_roots(&self) -> bool {
        false
    }

    /// Whether the store supports both [`Self::fetch_held`] and [`Self::tend`]. Without them, the
    /// relay cannot move a busy or rejected backlog out of the way of other messages.
    fn reads_held(&self) -> bool {
        false
    }

    /// Fetches each key's held rows and blockers in seq order, from one snapshot and without
    /// writing. The relay publishes them as they are, so that they need not be released.
    ///
    /// A blocker is returned as [`Content::Blocked`], because ready rows may precede it.
    /// [`FetchResult::truncated`] says that the byte limit was reached. Each key's rows are then
    /// still a prefix.
    ///
    /// # Errors
    /// Database errors.
    async fn fetch_held(&self, request: &HeldRequest) -> Result<FetchResult> {
        let _ = request;
        Ok(FetchResult::default())
    }

    /// Writes publish results in one transaction.
    ///
    /// - Lock the lanes' rows (shared, in lane order) and compare epochs in the same statement.
    /// - Record [`Outcome::Published`] at any epoch. Write other outcomes only if the relay still
    ///   owns the lane at that epoch, and otherwise list them in [`Settled::fenced`].
    /// - Ignore rows that no longer exist. A held row that fails or is parked is no longer held.
    /// - For a published blocker with `releases`, make its key's held rows ready and lower the
    ///   lane's floor to its seq if the floor is higher. If there are too many, promote one instead.
    /// - If held rows lose their blocker without being released, promote the lowest one as
    ///   [`OutboxStore::lease`] does. This happens when the published row has a stale epoch or was
    ///   not a blocker when fetched, or when a blocker fails under a policy that holds nothing.
    /// - With [`Retention`], move published rows to the retained messages in the same statement, in
    ///   the order given. Skip internal tasks, and resent messages that are already retained.
    ///
    /// # Errors
    /// Database errors. Nothing was written, except that after [`crate::ErrorKind::Timeout`] or
    /// [`crate::ErrorKind::Unreachable`] the outcome is unknown. Retrying is safe.
    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled>;

    /// Like [`OutboxStore::settle`], but waits at most `lock_wait` for a lock. The relay calls this
    /// one. The default suits stores without row locks.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Locked`] or [`crate::ErrorKind::Invalid`] if a row is locked or violates
    /// a constraint, and nothing was written. The relay then splits the batch to isolate that row.
    async fn try_settle(
        &self,
        relay: &RelayId,
        results: &[PublishResult],
        lock_wait: Duration,
    ) -> Result<Settled> {
        let _ = lock_wait;
        self.settle(relay, results).await
    }

    /// Adds failed publishes to their rows' histories, without waiting long for a lock. The relay
    /// calls it once, before it settles them. By default nothing is kept.
    ///
    /// # Errors
    /// Database errors. The relay settles the rows regardless.
    async fn record_failures(&self, failures: &[PublishFailure]) -> Result<()> {
        let _ = failures;
        Ok(())
    }

    /// Returns up to [`ActionRequest::READ_MAX`] unexpired requests, those that last longest first.
    /// Leave out handover requests for rows that are gone or quarantined.
    ///
    /// # Errors
    /// Database errors.
    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        Ok(Vec::new())
    }

    /// Reads the facts for stall detection. It must be cheap, and must not wait for a fetch or for
    /// long on a lock. The default uses [`OutboxStore::backlog`].
    ///
    /// # Errors
    /// Database errors.
    async fn check_progress(&self) -> Result<ProgressCheck> {
        self.backlog(ProgressCheck::COUNT_MAX).await.map(ProgressCheck::from)
    }

    /// Measures the backlog for alerts and metrics, scanning about `count_max` rows per count at
    /// most. The oldest age is approximate: it considers the first ready row above each lane's
    /// floor and up to `count_max` delayed or failed rows.
    ///
    /// # Errors
    /// Database errors.
    async fn backlog(&self, count_max: u32) -> Result<Backlog>;

    /// The replication slots that feed this outbox. By default there are none.
    ///
    /// # Errors
    /// Database errors.
    async fn replication_slots(&self) -> Result<Vec<SlotStatus>> {
        Ok(Vec::new())
    }

    /// Waits for a notification that new rows may exist. The relay also polls, so a store without
    /// notifications may wait forever. After reconnecting it should return once.
    ///
    /// # Errors
    /// Database errors. The relay keeps polling.
    async fn news(&self) -> Result<()>;

    /// When a sender's own commit last caused such a notification.
    #[doc(hidden)]
    fn last_notified_send(&self) -> Option<Instant> {
        None
    }

    /// Deletes up to `rows_max` expired deduplication entries, as many members of expired barriers,
    /// and expired retained messages, and compacts the published counter. Completes any open
    /// barrier left without pending members by an outside change, and logs it. Returns the number
    /// of rows deleted, excluding dropped partitions. A job that fails must not stop the others.
    ///
    /// # Errors
    /// Database errors that affect every job.
    async fn sweep(&self, rows_max: u32) -> Result<u64>;

    /// Reads the pauses and resumes parked rows, in one transaction.
    ///
    /// For each mark ([`ParkedFor`]) in the relay's lanes, the rows with the lowest seqs lose the
    /// mark and get a retry time of now: none for an active pause, up to [`TargetCapacity::rows_max`]
    /// for one of the relay's targets, and up to [`ResumeRequest::rows_max`] for an ended pause or unknown
    /// target. The cost must not depend on how many rows are parked.
    ///
    /// The default implementation reports no pauses and resumes nothing.
    ///
    /// # Errors
    /// Database errors.
    async fn tend(&self, request: &ResumeRequest) -> Result<ResumeResult> {
        let _ = request;
        Ok(ResumeResult::default())
    }

    /// Runs an internal task ([`Message::is_reserved`]), such as a barrier deadline. It must be
    /// idempotent and do bounded work.
    ///
    /// # Errors
    /// A [`PublishError`] whose class tells the relay how to react. By default the error is
    /// permanent, so the task is quarantined.
    async fn attend(&self, message: &Message) -> Result<(), PublishError> {
        let topic = message.topic();
        Err(PublishError::permanent(format!(
            "this store does not support the internal task {topic}"
        )))
    }
}
