//! The traits that a store implements to support steps.

use std::fmt;

use async_trait::async_trait;

use super::item::{Item, ItemQuery, ItemWrite};
use super::operation::{BarrierAnswer, BarrierOperation};
use crate::barrier::{AckBatch, BarrierId, BarrierState, MemberAnswer, Outcomes, Page, Status};
use crate::error::Result;
use crate::message::Message;
use crate::store::OutboxAdmin;

/// A handler's reads and buffered writes.
#[derive(Debug, Clone, Default)]
pub struct Step {
    /// The tenant that owns the items.
    pub tenant: String,
    /// The handler's reads, validated at commit.
    pub assumed: Vec<Assumed>,
    /// Barrier operations, in order.
    pub acts: Vec<BarrierOperation>,
    /// Item writes, in order.
    pub items: Vec<ItemWrite>,
    /// Messages to send, in order.
    pub messages: Vec<Message>,
    /// The message that the step handles; a second step for it does nothing.
    pub handled: Option<Handled>,
}

/// A message that a consumer has handled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handled {
    /// The consumer's name.
    pub consumer: String,
    /// The message's source.
    pub source: String,
    /// Its id.
    pub id: String,
}

/// A read that the commit validates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Assumed {
    /// An item.
    Item {
        /// Its key.
        key: Vec<u8>,
        /// Its version, or `None` if it did not exist.
        version: Option<String>,
    },
    /// A page of items.
    Items {
        /// The query.
        query: ItemQuery,
        /// The keys and versions that it returned.
        found: Vec<(Vec<u8>, String)>,
    },
    /// A barrier.
    Barrier {
        /// Its id.
        id: BarrierId,
        /// Its status, or `None` if it did not exist.
        standing: Option<BarrierSnapshot>,
    },
}

/// The part of a barrier's status that the commit validates. Member counts are excluded: on a busy
/// barrier they would make every step that reads it conflict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BarrierSnapshot {
    /// Distinguishes barriers that reuse the same id.
    pub incarnation: String,
    /// Its state.
    pub state: BarrierState,
    /// Its epoch.
    pub epoch: u32,
    /// Whether the member list was complete.
    pub sealed: bool,
}

impl BarrierSnapshot {
    /// Extracts the validated fields from a status.
    #[must_use]
    pub fn of(status: &Status) -> Self {
        Self {
            incarnation: status.incarnation.clone(),
            state: status.state,
            epoch: status.epoch,
            sealed: status.sealed,
        }
    }
}

/// The result of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepEnd {
    /// All writes were applied.
    Committed,
    /// Another step has already handled the message. Nothing was written.
    Repeated,
    /// Data that the handler read has changed. Nothing was written; run the handler again.
    Conflict(Conflict),
}

/// Describes what changed since the handler read it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// A human-readable description.
    pub detail: String,
    /// The actual results of the step's barrier operations, up to the one that differs. The next
    /// run of the handler gets these, so an unpredictable policy costs one extra run.
    pub answers: Vec<BarrierAnswer>,
}

/// A database that steps are committed to.
#[async_trait]
pub trait StepStore: fmt::Debug + Send + Sync + 'static {
    /// Opens a consistent snapshot for reading. It holds no lock that would block a writer.
    ///
    /// # Errors
    /// If the database fails.
    async fn snapshot<'a>(&'a self) -> Result<Box<dyn StepSnapshot + 'a>>;

    /// Validates the step's reads and applies its writes in one transaction.
    ///
    /// # Errors
    /// If the database fails or a message exceeds its limits. Nothing was written, except that
    /// the outcome is unknown after [`crate::ErrorKind::Timeout`] and
    /// [`crate::ErrorKind::Unreachable`]. On [`crate::ErrorKind::Conflict`], retry the commit.
    /// [`crate::ErrorKind::Duplicate`] if one of the step's messages was already sent.
    async fn commit(&self, step: &Step) -> Result<StepEnd>;

    /// Records a batch's rejected acknowledgements, as
    /// [`crate::barrier::BarrierAdmin::ack_members`] does, up to a limit per barrier. It uses its
    /// own transaction, because a failed step writes nothing and this record explains the failure.
    /// The default does nothing.
    ///
    /// # Errors
    /// If the database fails.
    async fn keep_refused(&self, batch: &AckBatch, answers: &[MemberAnswer]) -> Result<()> {
        let _ = (batch, answers);
        Ok(())
    }

    /// Deletes up to `rows_max` expired items.
    ///
    /// # Errors
    /// If the database fails.
    async fn sweep_items(&self, rows_max: u32) -> Result<u64>;

    /// The most barrier operations that one step may have. The default is `None`, for no limit.
    fn barrier_operations_max(&self) -> Option<usize> {
        None
    }

    /// The outbox that steps send to. A host needs it to discard events that a newer upload has
    /// superseded, and to notice discarded writes. The default is `None`.
    fn outbox_admin(&self) -> Option<&dyn OutboxAdmin> {
        None
    }
}

/// A consistent, read-only view of the store.
#[async_trait]
pub trait StepSnapshot: Send {
    /// Returns one of a tenant's items.
    ///
    /// # Errors
    /// If the database fails.
    async fn item(&mut self, tenant: &str, key: &[u8]) -> Result<Option<Item>>;

    /// Returns a page of a tenant's items.
    ///
    /// # Errors
    /// If the database fails.
    async fn items(&mut self, tenant: &str, query: &ItemQuery) -> Result<Vec<Item>>;

    /// Returns a barrier's status, or `None` if it does not exist.
    ///
    /// # Errors
    /// If the database fails.
    async fn barrier_status(&mut self, id: &BarrierId) -> Result<Option<Status>>;

    /// Returns a page of members with their outcomes, or `None` if the barrier does not exist.
    ///
    /// # Errors
    /// If the database fails.
    async fn barrier_outcomes(&mut self, page: &Page) -> Result<Option<Outcomes>>;
}
