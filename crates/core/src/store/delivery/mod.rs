//! Subscribers, and their deliveries: one row for each message and subscriber.
//!
//! The deliveries of one subscriber and key form a *line*, in seq order. A delivery is *ready* if it
//! is first in its line or has none, and is neither claimed nor quarantined. Workers claim ready
//! deliveries from their *queue* once [`DeliveryRow::run_at`] has passed. A queue has its
//! subscriber's name, and a suffix if a worker has set its deliveries aside.

mod abort;
mod activity;
mod admin;
mod batch;
mod blocked_key;
mod broker_queue;
mod command;
mod details;
mod exchange;
mod followers;
mod give_up;
mod grant;
mod group;
mod handling;
mod history;
mod intake;
mod intake_status;
mod intake_summary;
mod lifecycle;
mod limit;
mod limit_status;
mod line;
mod listing;
mod location;
mod member;
mod peers;
pub(crate) mod prefixed;
mod published;
pub(crate) mod queue;
mod queue_mark;
mod queue_readers;
mod record_counts;
mod row;
mod schedule;
mod send_order;
mod stage;
mod status;
mod subscriber_state;
mod subscribers;
mod totals;

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;

#[doc(hidden)]
pub use abort::{Abort, AbortStore};
pub use activity::{Attempts, Period, Running, RunningDelivery, WorkerReport};
pub use admin::{Snapshot, SubscriberAdmin};
#[doc(hidden)]
pub use batch::{BatchBarrier, BatchStore, Cancellation, Membership, PendingMembers, Unhandled};
#[doc(hidden)]
pub use broker_queue::BrokerQueue;
pub use command::{BatchAction, BatchCommand};
#[doc(hidden)]
pub use details::HandlingStore;
pub use details::{DeliveryDetails, HandlingCounts, HandlingDetails, HandlingFilter, HandlingPage};
#[doc(hidden)]
pub use exchange::TickResult;
pub use exchange::{Change, Claims, Exchange, FanOut, Original, Queues, Release, Update, Want};
#[doc(hidden)]
pub use followers::{Follower, Followers};
pub use give_up::GiveUp;
#[doc(hidden)]
pub use grant::{
    Assigned, Grant, GrantStore, GroupWant, Holder, LimitChange, QueueFront, QueueScan, StoredLimit,
};
#[doc(hidden)]
pub use group::group_name;
pub(crate) use group::group_of;
pub use handling::{DeliveryStatus, HandlingState, HandlingStatus};
pub use history::{EndedDelivery, HistoryOf};
pub(crate) use intake::to_broker_pattern;
#[doc(hidden)]
pub use intake::{Incoming, IntakeStore};
pub use intake_status::IntakeStatus;
pub(crate) use lifecycle::{Failure, Order, Quarantine, Transition};
pub use limit::Limit;
pub(crate) use limit::Rate;
pub(crate) use limit_status::LimitReport;
pub use limit_status::LimitStatus;
pub(crate) use line::Line;
pub(crate) use listing::{Listing, TargetsOf};
pub use location::LocationQuery;
pub(crate) use member::MemberFailure;
pub use member::{BATCH_HEADER, BatchMember, MemberResult, MemberStore, UndeliveredMember};
pub use peers::Peers;
pub(crate) use queue::{Queue, QueueKind};
pub(crate) use queue_mark::QueueMark;
pub(crate) use record_counts::RecordCounts;
#[doc(hidden)]
pub use row::Inherited;
pub use row::{DeliveryCount, DeliveryFilter, DeliveryRow, DeliveryState, MessageNames};
#[doc(hidden)]
pub use schedule::{NewTick, ScheduleChange, ScheduleRow, ScheduleState, ScheduleStore};
pub use schedule::{ScheduleResults, ScheduleStatus};
pub(crate) use send_order::SendOrder;
pub(crate) use stage::{Stage, Turn, Wait};
pub use status::SubscriberStatus;
pub use subscriber_state::SubscriberState;
pub(crate) use subscribers::NO_SUBSCRIBER;
pub use subscribers::{NewDelivery, Subscribers};
pub(crate) use totals::Totals;

use crate::error::{Error, Result};

/// The operations that relays, workers and operators need on deliveries.
///
/// Writes to deliveries are atomic, and run one at a time across all processes. So an append to a line
/// cannot miss the end of its last delivery. A write must not wait for its caller once it has begun, or a
/// frozen process would stop the others. For the same reason, a write leaves out the deliveries that
/// another session has locked. A large call may take several writes, in order. All times use the database's clock.
#[async_trait]
pub trait DeliveryStore: MemberStore + SubscriberAdmin + fmt::Debug + 'static {
    /// Reads the subscribers.
    ///
    /// # Errors
    /// Database errors.
    async fn subscribers(&self) -> Result<Subscribers>;

    /// Records these subscribers' topics, and forgets those of their other topics that were last
    /// recorded `keep` ago or earlier. A subscriber without topics no longer exists. No delivery changes.
    ///
    /// # Errors
    /// Database errors.
    async fn register(&self, subscribers: &Subscribers, keep: Duration) -> Result<()>;

    /// Appends each message's [deliveries](Subscribers::deliveries), in the order given, and returns
    /// their subscribers. A failed call may have done so for the first messages.
    ///
    /// It skips a message that has left the outbox, or for which deliveries were made before. The
    /// message stays for its relay to settle, unless it is a [copy](NewDelivery::prefix_bytes).
    ///
    /// # Errors
    /// Database errors. Retrying is safe.
    async fn fan_out(
        &self,
        subscribers: &Subscribers,
        messages: &[Original],
    ) -> Result<BTreeSet<String>>;

    /// Keeps a worker's claims for `lease` from now, and stores its report. Returns the deliveries that
    /// this worker or a dead one has claimed, without their content.
    ///
    /// # Errors
    /// Database errors.
    async fn heartbeat(
        &self,
        worker: &str,
        lease: Duration,
        report: &WorkerReport,
    ) -> Result<Vec<DeliveryRow>>;

    /// Lists the queues that have ready deliveries, at a cost that does not depend on their length.
    ///
    /// # Errors
    /// Database errors.
    async fn queues(&self) -> Result<Queues>;

    /// Applies a worker's results and then makes its next claims. A crash of the database may undo the
    /// latest exchanges, but none that precedes a handler's commit.
    ///
    /// # Errors
    /// Database errors. Repeating the results is safe, and [`Self::heartbeat`] shows any claims.
    async fn exchange(&self, exchange: &Exchange) -> Result<Claims>;

    /// Applies updates durably, and returns whether each was applied. An update is not applied if its
    /// delivery has another claim, or is locked by another session.
    ///
    /// # Errors
    /// Database errors.
    async fn update(&self, updates: &[Update]) -> Result<Vec<bool>>;

    /// Lists deliveries in seq order.
    ///
    /// # Errors
    /// Database errors.
    async fn list(&self, filter: &DeliveryFilter) -> Result<Vec<DeliveryRow>>;

    /// Counts deliveries by state, queue and reason. Each state's counts may stop at `count_max`.
    ///
    /// # Errors
    /// Database errors.
    async fn count(&self, count_max: u32) -> Result<Vec<DeliveryCount>>;

    /// Lists the live workers and relays. Every idle worker calls this, so it should be one cheap query.
    ///
    /// # Errors
    /// Database errors.
    async fn peers(&self) -> Result<Peers> {
        let mut peers = Peers::default();
        for (id, running) in self.snapshot(1).await?.workers {
            peers.workers.insert(id, running.into_keys().collect());
        }
        Ok(peers)
    }

    /// Reads a message's state from one snapshot of the outbox, the deliveries and the outcomes.
    ///
    /// # Errors
    /// Database errors. The default implementation always fails.
    async fn message_status(&self, _source: &str, _id: &str) -> Result<HandlingStatus> {
        Err(Error::invalid("reading a message's status", "this store does not support that"))
    }

    /// Without this, an application cannot list its messages.
    #[doc(hidden)]
    fn handling(&self) -> Option<&dyn HandlingStore> {
        None
    }

    /// Without this, a message cannot be aborted.
    #[doc(hidden)]
    fn aborts(&self) -> Option<&dyn AbortStore> {
        None
    }

    /// Without this, a worker whose subscribers have limits or groups refuses to start.
    #[doc(hidden)]
    fn grants(&self) -> Option<&dyn GrantStore> {
        None
    }

    /// `None` if its subscribers cannot read from a broker.
    #[doc(hidden)]
    fn intake(&self) -> Option<&dyn IntakeStore> {
        None
    }

    /// Completes when a relay may have made deliveries that no worker has claimed. Without this, workers only poll.
    #[doc(hidden)]
    async fn news(&self) {
        std::future::pending().await
    }

    /// Without this, the header alone makes a message a member, and batches expire like any barrier.
    #[doc(hidden)]
    fn batches(&self) -> Option<&dyn BatchStore> {
        None
    }

    /// Without this, a worker with a schedule refuses to start.
    #[doc(hidden)]
    fn schedules(&self) -> Option<&dyn ScheduleStore> {
        None
    }

    /// Whether it supports [`Release::keeps_claim`]. Without that, a timeout is stored only when its claim ends.
    #[doc(hidden)]
    fn has_timed_out_claims(&self) -> bool {
        false
    }

    /// If the database has one write lock, the file in which its workers note whose turn it is.
    #[doc(hidden)]
    fn write_turns_file(&self) -> Option<PathBuf> {
        None
    }

    /// Reads up to `rows_max` deliveries behind each line and seq, in the order given. Without this, nothing is coalesced.
    #[doc(hidden)]
    async fn followers(&self, _of: &[(i64, i64)], _rows_max: usize) -> Result<Vec<Followers>> {
        Ok(Vec::new())
    }

    /// See [`OutboxStore::outbox_id`](super::OutboxStore::outbox_id).
    #[doc(hidden)]
    async fn outbox_id(&self) -> Result<Option<String>> {
        Ok(None)
    }

    /// The last row that is still in the outbox from before it got its id, or 0.
    #[doc(hidden)]
    async fn last_seq_before_id(&self) -> Result<i64> {
        Ok(0)
    }

    /// The query that tells whether another connection reaches this store's database, if there is one.
    fn location_query(&self) -> Option<LocationQuery> {
        None
    }

    /// Runs [`Self::location_query`] on the store's own connection.
    ///
    /// # Errors
    /// Database errors.
    async fn location(&self) -> Result<String> {
        Ok(String::new())
    }
}
