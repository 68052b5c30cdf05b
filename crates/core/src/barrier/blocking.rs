//! The barrier API for blocking drivers such as rusqlite.

use super::answer::{Ack, AckBatch, Acked, AckedBatch, Change, Changed, Created};
use super::facade::Barriers;
use super::failed::{Failed, answered};
use super::late::{unless_all_ignored, unless_ignored};
use super::name::MemberName;
use super::outcome::Outcome;
use super::plan::Plan;
use super::port::BlockingBarrierTransaction;
use super::refusal::Refusal;
use super::result::BarrierResult;
use super::status::{Outcomes, Page, Status, Which};
use super::task::Continuation;
use crate::error::Result;

impl Barriers {
    /// [`Barriers::create`] for blocking drivers.
    ///
    /// # Errors
    /// See [`Barriers::create`].
    pub fn create_blocking<D, T: BlockingBarrierTransaction<D>>(
        &self,
        transaction: &T,
        plan: &Plan,
    ) -> Result<Created, Failed<T::Error>> {
        answered(transaction.create_barrier(plan))
    }

    /// [`Barriers::ack`] for blocking drivers.
    ///
    /// # Errors
    /// See [`Barriers::ack`].
    pub fn ack_blocking<D, T: BlockingBarrierTransaction<D>>(
        &self,
        transaction: &T,
        id: &str,
        member: impl AsRef<[u8]>,
        outcome: Outcome,
    ) -> Result<Acked, Failed<T::Error>> {
        let member = MemberName::new(member).map_err(|error| Failed::invalid(&error))?;
        let id = self.id(id).map_err(|error| Failed::invalid(&error))?;
        let batch = AckBatch::new(id, vec![Ack { member, outcome }]);
        let acked = self.ack_all_blocking(transaction, &batch);
        acked.and_then(|acked| acked.only().map_err(Failed::Refused)).or_else(unless_ignored)
    }

    /// [`Barriers::ack_all`] for blocking drivers.
    ///
    /// # Errors
    /// See [`Barriers::ack_all`].
    pub fn ack_all_blocking<D, T: BlockingBarrierTransaction<D>>(
        &self,
        transaction: &T,
        batch: &AckBatch,
    ) -> Result<AckedBatch, Failed<T::Error>> {
        answered(transaction.ack_members(batch)).or_else(|error| unless_all_ignored(batch, error))
    }

    /// [`Barriers::change`] for blocking drivers.
    ///
    /// # Errors
    /// See [`Barriers::change`].
    pub fn change_blocking<D, T: BlockingBarrierTransaction<D>>(
        &self,
        transaction: &T,
        id: &str,
        change: &Change,
    ) -> Result<Changed, Failed<T::Error>> {
        let id = self.id(id).map_err(|error| Failed::invalid(&error))?;
        answered(transaction.change_barrier(&id, change))
    }

    /// [`Barriers::status`] for blocking drivers.
    ///
    /// # Errors
    /// See [`Barriers::status`].
    pub fn status_blocking<D, T: BlockingBarrierTransaction<D>>(
        &self,
        transaction: &T,
        id: &str,
    ) -> Result<Option<Status>, Failed<T::Error>> {
        let id = self.id(id).map_err(|error| Failed::invalid(&error))?;
        transaction.barrier_status(&id).map_err(Failed::Driver)
    }

    /// [`Barriers::hydrate`] for blocking drivers.
    ///
    /// # Errors
    /// See [`Barriers::hydrate`].
    pub fn hydrate_blocking<D, T: BlockingBarrierTransaction<D>>(
        &self,
        transaction: &T,
        continuation: &Continuation,
    ) -> Result<Option<BarrierResult>, Failed<T::Error>> {
        let Some(id) = self.continued(continuation)? else { return Ok(None) };
        let status = transaction.barrier_status(&id).map_err(Failed::Driver)?;
        Ok(status.and_then(|status| BarrierResult::of(id, status, continuation.epoch)))
    }

    /// [`Barriers::outcomes`] for blocking drivers.
    ///
    /// # Errors
    /// See [`Barriers::outcomes`].
    pub fn outcomes_blocking<D, T: BlockingBarrierTransaction<D>>(
        &self,
        transaction: &T,
        id: &str,
        which: Which,
        after: Option<MemberName>,
        limit: u32,
    ) -> Result<Outcomes, Failed<T::Error>> {
        let id = self.id(id).map_err(|error| Failed::invalid(&error))?;
        let page = Page { id, which, after, limit, only: None };
        let outcomes = transaction.barrier_outcomes(&page).map_err(Failed::Driver)?;
        outcomes.ok_or_else(|| Failed::Refused(Refusal::not_found(&page.id)))
    }
}
