//! The barrier API for use in the caller's transaction.

use super::answer::{Ack, AckBatch, Acked, AckedBatch, Change, Changed, Created};
use super::failed::{Failed, answered};
use super::late::{unless_all_ignored, unless_ignored};
use super::name::{BarrierId, MemberName};
use super::outcome::Outcome;
use super::plan::{Plan, PlanBuilder};
use super::port::BarrierTransaction;
use super::refusal::Refusal;
use super::result::BarrierResult;
use super::status::{Outcomes, Page, Status, Which};
use super::task::Continuation;
use crate::error::Result;

/// Creates and acknowledges barriers in your transactions. It holds only a tenant name, no
/// connection.
///
/// ```
/// use sendoff_core::barrier::{Barriers, Outcome};
/// use sendoff_core::memory::MemoryStore;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let (store, barriers) = (MemoryStore::new(), Barriers::new());
/// let mut transaction = store.begin();
/// let plan = barriers.plan("batch-7")?.members(["a.xml", "b.xml"]).build()?;
/// barriers.create(&mut transaction, &plan).await?;
/// transaction.commit().await?;
///
/// let mut transaction = store.begin();
/// let first = barriers.ack(&mut transaction, "batch-7", "a.xml", Outcome::ok()).await?;
/// let second = barriers.ack(&mut transaction, "batch-7", "b.xml", Outcome::failed()).await?;
/// assert!(!first.complete && second.complete);
/// transaction.commit().await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Default)]
#[doc(alias = "native.barrier")]
pub struct Barriers {
    tenant: String,
}

impl Barriers {
    /// Barriers without a tenant.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The barriers of one tenant. Each tenant has its own id namespace.
    pub fn of_tenant(tenant: impl Into<String>) -> Self {
        Self { tenant: tenant.into() }
    }

    /// Qualifies an id with this tenant.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] and [`crate::ErrorKind::TooLarge`], as [`BarrierId::new`].
    pub fn id(&self, id: impl Into<String>) -> Result<BarrierId> {
        BarrierId::of_tenant(self.tenant.as_str(), id)
    }

    /// Returns a builder for a barrier's definition.
    ///
    /// # Errors
    /// As [`Barriers::id`].
    pub fn plan(&self, id: impl Into<String>) -> Result<PlanBuilder> {
        Ok(Plan::builder(self.id(id)?))
    }

    /// Creates a barrier. If it already exists, nothing changes.
    ///
    /// # Errors
    /// [`Failed::Refused`] (`conflict` if the plan is strict and the members differ), or the
    /// driver's error.
    pub async fn create<D, T: BarrierTransaction<D>>(
        &self,
        transaction: &mut T,
        plan: &Plan,
    ) -> Result<Created, Failed<T::Error>> {
        answered(transaction.create_barrier(plan).await)
    }

    /// Acknowledges one member. Only its first acknowledgement counts; later ones are reported as
    /// duplicates. Completing the barrier writes the continuation in this transaction.
    ///
    /// # Errors
    /// [`Failed::Refused`] (`unknown_member`, `expired`, `cancelled`, `conflict`, `too_large`,
    /// `not_found`) with nothing changed, or the driver's own error.
    pub async fn ack<D, T: BarrierTransaction<D>>(
        &self,
        transaction: &mut T,
        id: &str,
        member: impl AsRef<[u8]>,
        outcome: Outcome,
    ) -> Result<Acked, Failed<T::Error>> {
        let member = MemberName::new(member).map_err(|error| Failed::invalid(&error))?;
        let id = self.id(id).map_err(|error| Failed::invalid(&error))?;
        outcome.encode().map_err(Failed::Refused)?;
        let batch = AckBatch::new(id, vec![Ack { member, outcome }]);
        let acked = self.ack_all(transaction, &batch).await;
        acked.and_then(|acked| acked.only().map_err(Failed::Refused)).or_else(unless_ignored)
    }

    /// Acknowledges several members of one barrier, with a result for each.
    ///
    /// # Errors
    /// [`Failed::Refused`] if the barrier accepts no acknowledgements or, with
    /// [`AckBatch::all_or_nothing`], any is refused. Otherwise the driver's error.
    pub async fn ack_all<D, T: BarrierTransaction<D>>(
        &self,
        transaction: &mut T,
        batch: &AckBatch,
    ) -> Result<AckedBatch, Failed<T::Error>> {
        answered(transaction.ack_members(batch).await)
            .or_else(|error| unless_all_ignored(batch, error))
    }

    /// Adds members, resolves pending ones, or seals, cancels or reopens a barrier.
    ///
    /// # Errors
    /// [`Failed::Refused`] with nothing changed, or the driver's own error.
    pub async fn change<D, T: BarrierTransaction<D>>(
        &self,
        transaction: &mut T,
        id: &str,
        change: &Change,
    ) -> Result<Changed, Failed<T::Error>> {
        let id = self.id(id).map_err(|error| Failed::invalid(&error))?;
        answered(transaction.change_barrier(&id, change).await)
    }

    /// The barrier's status, or `None` if it does not exist.
    ///
    /// # Errors
    /// [`Failed::Refused`] for an invalid id, or the driver's error.
    pub async fn status<D, T: BarrierTransaction<D>>(
        &self,
        transaction: &mut T,
        id: &str,
    ) -> Result<Option<Status>, Failed<T::Error>> {
        let id = self.id(id).map_err(|error| Failed::invalid(&error))?;
        transaction.barrier_status(&id).await.map_err(Failed::Driver)
    }

    /// Loads the result of a continuation's barrier. Returns `None` if the barrier is not complete
    /// at that epoch, has expired or was deleted.
    ///
    /// # Errors
    /// [`Failed::Refused`] for an invalid barrier id, or the driver's error.
    pub async fn hydrate<D, T: BarrierTransaction<D>>(
        &self,
        transaction: &mut T,
        continuation: &Continuation,
    ) -> Result<Option<BarrierResult>, Failed<T::Error>> {
        let Some(id) = self.continued(continuation)? else { return Ok(None) };
        let status = transaction.barrier_status(&id).await.map_err(Failed::Driver)?;
        Ok(status.and_then(|status| BarrierResult::of(id, status, continuation.epoch)))
    }

    /// The barrier that a continuation names, if it is this tenant's.
    pub(super) fn continued<E>(
        &self,
        continuation: &Continuation,
    ) -> Result<Option<BarrierId>, Failed<E>> {
        let id = self.id(continuation.barrier.as_str()).map_err(|error| Failed::invalid(&error))?;
        Ok((continuation.tenant == self.tenant).then_some(id))
    }

    /// A page of members with their outcomes, after `after`, at most `limit` (and 1,000).
    ///
    /// # Errors
    /// [`Failed::Refused`] with `not_found`, or the driver's own error.
    pub async fn outcomes<D, T: BarrierTransaction<D>>(
        &self,
        transaction: &mut T,
        id: &str,
        which: Which,
        after: Option<MemberName>,
        limit: u32,
    ) -> Result<Outcomes, Failed<T::Error>> {
        let id = self.id(id).map_err(|error| Failed::invalid(&error))?;
        let page = Page { id, which, after, limit, only: None };
        let outcomes = transaction.barrier_outcomes(&page).await.map_err(Failed::Driver)?;
        outcomes.ok_or_else(|| Failed::Refused(Refusal::not_found(&page.id)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Barriers, Continuation, Outcome};
    use crate::barrier::RefusalCode;
    use crate::memory::MemoryStore;

    #[tokio::test]
    async fn another_tenants_continuation_is_not_hydrated() {
        let store = MemoryStore::new();
        let (one, other) = (Barriers::of_tenant("t"), Barriers::of_tenant("u"));
        let mut transaction = store.begin();
        for barriers in [&one, &other] {
            let plan = barriers.plan("b").unwrap().members(["a"]).build().unwrap();
            barriers.create(&mut transaction, &plan).await.unwrap();
            barriers.ack(&mut transaction, "b", "a", Outcome::ok()).await.unwrap();
        }
        let body = br#"{"tenant": "t", "barrier": "b", "epoch": 1}"#;
        let continuation = Continuation::parse(body).unwrap();
        assert!(one.hydrate(&mut transaction, &continuation).await.unwrap().is_some());
        assert!(other.hydrate(&mut transaction, &continuation).await.unwrap().is_none());
    }

    #[tokio::test]
    async fn invalid_names_are_refused_before_any_query() {
        let (store, barriers) = (MemoryStore::new(), Barriers::new());
        let mut transaction = store.begin();
        for (id, member, code) in [
            ("", "a", RefusalCode::Invalid),
            ("a\nb", "a", RefusalCode::Invalid),
            ("b", "", RefusalCode::Invalid),
            (&"x".repeat(256), "a", RefusalCode::TooLarge),
            ("b", &"x".repeat(1_025), RefusalCode::TooLarge),
        ] {
            let failed = barriers.ack(&mut transaction, id, member, Outcome::ok()).await;
            let failed = failed.unwrap_err();
            assert_eq!(failed.refusal().map(super::Refusal::code), Some(code), "{id} {member}");
        }
    }
}
