//! The interfaces that a database implements for barriers.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::future::Future;

use async_trait::async_trait;

use super::Answer;
use super::answer::{AckBatch, AckedBatch, Change, Changed, Created};
use super::name::{BarrierId, MemberName};
use super::outcome::Outcome;
use super::plan::{Member, Plan};
use super::status::{Outcomes, Page, Status, Which, Why};
use super::task::InternalTask;
use crate::error::{Error, Result};
use crate::message::Message;
use crate::outbox::{BlockingTransaction, Transaction};
use crate::publisher::PublishError;

/// Barriers in a transaction that the caller opened.
///
/// The acknowledgement, the caller's own rows, the completion and the continuation commit together
/// or not at all. A refusal changes nothing and leaves the transaction usable.
pub trait BarrierTransaction<D>: Transaction<D> {
    /// Creates a barrier, or reports that it exists.
    ///
    /// An expired barrier's id can be reused. An empty sealed list completes immediately.
    ///
    /// # Errors
    /// The driver's own error.
    fn create_barrier(
        &mut self,
        plan: &Plan,
    ) -> impl Future<Output = Result<Answer<Created>, Self::Error>> + Send;

    /// Applies acknowledgements. Only each member's first one counts.
    ///
    /// It waits only for its own members' rows and, occasionally, for one other acknowledgement
    /// that is committing. A lock timeout bounds the wait.
    ///
    /// # Errors
    /// The driver's error. After a lock timeout, deadlock or serialization failure, retry the
    /// transaction.
    fn ack_members(
        &mut self,
        batch: &AckBatch,
    ) -> impl Future<Output = Result<Answer<AckedBatch>, Self::Error>> + Send;

    /// Grows, seals, cancels or reopens a barrier, or excludes members.
    ///
    /// # Errors
    /// The driver's own error.
    fn change_barrier(
        &mut self,
        id: &BarrierId,
        change: &Change,
    ) -> impl Future<Output = Result<Answer<Changed>, Self::Error>> + Send;

    /// The barrier's status, or `None` if it does not exist.
    ///
    /// # Errors
    /// The driver's own error.
    fn barrier_status(
        &mut self,
        id: &BarrierId,
    ) -> impl Future<Output = Result<Option<Status>, Self::Error>> + Send;

    /// A page of members with their outcomes, or `None` if the barrier does not exist.
    ///
    /// # Errors
    /// The driver's own error.
    fn barrier_outcomes(
        &mut self,
        page: &Page,
    ) -> impl Future<Output = Result<Option<Outcomes>, Self::Error>> + Send;
}

/// [`BarrierTransaction`] for blocking drivers.
pub trait BlockingBarrierTransaction<D>: BlockingTransaction<D> {
    /// [`BarrierTransaction::create_barrier`].
    ///
    /// # Errors
    /// The driver's own error.
    fn create_barrier(&self, plan: &Plan) -> Result<Answer<Created>, Self::Error>;

    /// [`BarrierTransaction::ack_members`].
    ///
    /// # Errors
    /// The driver's own error.
    fn ack_members(&self, batch: &AckBatch) -> Result<Answer<AckedBatch>, Self::Error>;

    /// [`BarrierTransaction::change_barrier`].
    ///
    /// # Errors
    /// The driver's own error.
    fn change_barrier(
        &self,
        id: &BarrierId,
        change: &Change,
    ) -> Result<Answer<Changed>, Self::Error>;

    /// [`BarrierTransaction::barrier_status`].
    ///
    /// # Errors
    /// The driver's own error.
    fn barrier_status(&self, id: &BarrierId) -> Result<Option<Status>, Self::Error>;

    /// [`BarrierTransaction::barrier_outcomes`].
    ///
    /// # Errors
    /// The driver's own error.
    fn barrier_outcomes(&self, page: &Page) -> Result<Option<Outcomes>, Self::Error>;
}

/// Barriers for callers without a transaction. Each call runs its own on the store's connection,
/// with a bounded number of retries after conflicts.
#[async_trait]
pub trait BarrierAdmin: fmt::Debug + Send + Sync + 'static {
    /// [`BarrierTransaction::create_barrier`], committed.
    ///
    /// # Errors
    /// Database errors.
    async fn create_barrier(&self, plan: &Plan) -> Result<Answer<Created>>;

    /// [`BarrierTransaction::ack_members`], committed. Unknown and late acknowledgements are
    /// recorded in a separate transaction, up to a limit per barrier. If the batch ends the
    /// barrier, this also closes it.
    ///
    /// # Errors
    /// Database errors.
    async fn ack_members(&self, batch: &AckBatch) -> Result<Answer<AckedBatch>>;

    /// [`BarrierTransaction::change_barrier`], committed.
    ///
    /// # Errors
    /// Database errors.
    async fn change_barrier(&self, id: &BarrierId, change: &Change) -> Result<Answer<Changed>>;

    /// The barrier's status, or `None` if it does not exist.
    ///
    /// # Errors
    /// Database errors.
    async fn barrier_status(&self, id: &BarrierId) -> Result<Option<Status>>;

    /// A page of members with their outcomes, or `None` if the barrier does not exist.
    ///
    /// # Errors
    /// Database errors.
    async fn barrier_outcomes(&self, page: &Page) -> Result<Option<Outcomes>>;

    /// The late outcomes of these members of a batch. A member has one if the batch does not count how its
    /// message last ended, as after a cancellation or a deadline. Pass one page of members at a time.
    ///
    /// # Errors
    /// Database errors.
    async fn barrier_late_outcomes(
        &self,
        _id: &BarrierId,
        _members: &[MemberName],
    ) -> Result<BTreeMap<MemberName, Outcome>> {
        Ok(BTreeMap::new())
    }

    /// What the barrier is waiting for, or `None` if it does not exist.
    ///
    /// # Errors
    /// Database errors.
    async fn barrier_why(&self, id: &BarrierId) -> Result<Option<Why>>;

    /// Barriers of a tenant in the order of their ids, after `after`; at most 1,000.
    ///
    /// # Errors
    /// Database errors.
    async fn barriers(&self, tenant: &str, after: Option<&str>, limit: u32) -> Result<Vec<Status>>;

    /// Runs the barrier's probe and acknowledges the pending members that it finds, with the
    /// channel `probe`. Refused if the barrier has no probe, or one that this store cannot run.
    ///
    /// # Errors
    /// Database errors, and errors of the probe's query or key source.
    async fn reconcile_barrier(&self, id: &BarrierId) -> Result<Answer<AckedBatch>>;

    /// Whether the barrier has a probe. `None` if the barrier does not exist, or the store cannot tell.
    ///
    /// # Errors
    /// Database errors.
    async fn barrier_has_probe(&self, _id: &BarrierId) -> Result<Option<bool>> {
        Ok(None)
    }

    /// Runs an internal task. Returns `false` if it must run again, because work remains or
    /// something it needs is still in progress.
    ///
    /// # Errors
    /// Database errors. Running a task again is harmless.
    #[doc(hidden)]
    async fn run_errand(&self, task: &InternalTask) -> Result<bool>;
}

/// Implements [`crate::store::OutboxStore::attend`] for a store with barriers: decodes the internal
/// task and runs it.
///
/// # Errors
/// `permanent` if the message is not a barrier task, and a retry if it must run again.
pub async fn run_task(admin: &impl BarrierAdmin, message: &Message) -> Result<(), PublishError> {
    let malformed = |error: Error| PublishError::permanent(error.to_string());
    if message.topic() != InternalTask::TOPIC {
        return Err(PublishError::permanent(format!(
            "this store does not support the internal task {}",
            message.topic()
        )));
    }
    let task = InternalTask::parse(message.body()).map_err(malformed)?;
    task.id().map_err(malformed)?;
    match admin.run_errand(&task).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(task.postponed("is unfinished")),
        // Never report a target outage here: the store failed, not the target.
        Err(error) => Err(PublishError::failed(error.to_string())),
    }
}

/// Returns whether a barrier has all of these members. It may read the whole barrier.
///
/// # Errors
/// Database errors.
pub async fn has_members(
    admin: &dyn BarrierAdmin,
    id: &BarrierId,
    members: &[Member],
) -> Result<bool> {
    let mut unseen: HashSet<_> = members.iter().map(|member| &member.name).collect();
    // Pending first, because those may become resolved or missing meanwhile.
    for which in [Which::Pending, Which::Resolved, Which::Missing] {
        let mut page = Page { id: id.clone(), which, after: None, limit: 1_000, only: None };
        while let Some(outcomes) = admin.barrier_outcomes(&page).await? {
            for outcome in &outcomes.members {
                unseen.remove(&outcome.member);
            }
            page.after = outcomes.next_after;
            if page.after.is_none() || unseen.is_empty() {
                break;
            }
        }
    }
    Ok(unseen.is_empty())
}
