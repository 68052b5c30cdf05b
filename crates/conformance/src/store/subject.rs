//! The traits that a store implements to run the suite.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::memory::PlainRow;
use sendoff_core::store::{
    ClaimStore, OutboxAdmin, OutboxStore, PauseAdmin, RetentionAdmin, TailAdmin,
};
use sendoff_core::time::Timestamp;
use sendoff_core::{Message, Result};

/// A store that implements every optional interface.
pub trait Store: OutboxStore + OutboxAdmin + PauseAdmin + RetentionAdmin + TailAdmin {
    /// Returns the row-lock interface.
    fn claims(self: Arc<Self>) -> Arc<dyn ClaimStore>;
}

impl<T: OutboxStore + OutboxAdmin + PauseAdmin + RetentionAdmin + TailAdmin + ClaimStore> Store
    for T
{
    fn claims(self: Arc<Self>) -> Arc<dyn ClaimStore> {
        self
    }
}

/// Properties that differ between stores.
#[derive(Debug, Clone, Copy)]
pub struct Facts {
    /// How many lanes a new store has.
    pub lanes: u16,
    /// Whether writes are serialized, so that a second writing transaction waits or fails.
    /// Otherwise both write, and either may commit first.
    pub one_writer: bool,
    /// Whether a transaction can allocate a sequence number before it inserts.
    pub draws_first: bool,
}

/// A test database for one store, created for each case.
///
/// ```no_run
/// # use std::{sync::Arc, time::Duration};
/// # use sendoff_conformance::store::{Facts, OpenTransaction, PlainRow, Store, Subject};
/// # use sendoff_core::Result;
/// struct Mine;
///
/// #[async_trait::async_trait]
/// impl Subject for Mine {
///     const FACTS: Facts = Facts { lanes: 64, one_writer: false, draws_first: true };
///     async fn empty() -> Result<Self> { Ok(Mine) }
///     // ...
/// #   async fn open(&self) -> Result<Arc<dyn Store>> { unimplemented!() }
/// #   async fn begin(&self) -> Result<Box<dyn OpenTransaction>> { unimplemented!() }
/// #   async fn insert(&self, _row: PlainRow) -> Result<()> { Ok(()) }
/// #   async fn delete(&self, _id: &str) -> Result<()> { Ok(()) }
/// #   async fn now(&self) -> Result<sendoff_core::time::Timestamp> { unimplemented!() }
/// #   async fn pass(&self, _time: Duration) {}
/// #   async fn age_pairs(&self, _by: Duration) -> Result<()> { Ok(()) }
/// #   async fn set_schema_version(&self, _version: u32, _usable_from: Option<u32>) -> Result<()> { Ok(()) }
/// }
///
/// mod mine {
///     use super::Mine;
///     sendoff_conformance::store_suite!(Mine);
/// }
/// # fn main() {}
/// ```
#[async_trait]
pub trait Subject: Sized + Send + Sync + 'static {
    /// The store's properties.
    const FACTS: Facts;

    /// Whether the store implements the methods that have defaults, such as `fetch_held` and
    /// `browse`. If so, a case that finds one missing fails. Otherwise that case ends early.
    fn has_optional_methods(&self) -> bool {
        false
    }

    /// Creates a database or file without a schema. Dropping the subject removes it.
    async fn empty() -> Result<Self>;

    /// Creates a database with the current schema. Override this if there is a faster way.
    async fn migrated() -> Result<Self> {
        let subject = Self::empty().await?;
        subject.open().await?.migrate().await?;
        Ok(subject)
    }

    /// Opens the store with its own connections, as another process would.
    async fn open(&self) -> Result<Arc<dyn Store>>;

    /// Begins a transaction on its own connection, as an application would.
    async fn begin(&self) -> Result<Box<dyn OpenTransaction>>;

    /// Inserts a row as a program in another language would: with plain SQL, in its own
    /// transaction, without Sendoff's code.
    async fn insert(&self, row: PlainRow) -> Result<()>;

    /// Deletes a message's row directly, as an operator at a SQL prompt might.
    async fn delete(&self, id: &str) -> Result<()>;

    /// The database's clock.
    async fn now(&self) -> Result<Timestamp>;

    /// Advances the database's clock by at least this much, or sleeps.
    async fn pass(&self, time: Duration);

    /// Makes every deduplication key older, by moving its `sent_at` back.
    async fn age_pairs(&self, by: Duration) -> Result<()>;

    /// Simulates another release's schema. Records `version` as applied, and `usable_from`, if
    /// given, as the oldest version whose programs may use it.
    async fn set_schema_version(&self, version: u32, usable_from: Option<u32>) -> Result<()>;
}

/// An application's open transaction. Dropping it rolls back.
///
/// Driver errors are mapped by the store's own crate, so a duplicate source and id is
/// [`sendoff_core::ErrorKind::Duplicate`].
#[async_trait]
pub trait OpenTransaction: Send {
    /// Sends through the driver's implementation of the transaction port.
    async fn send(&mut self, messages: &[Message]) -> Result<()>;

    /// Allocates the next sequence number, if [`Facts::draws_first`] is set. The next
    /// [`OpenTransaction::send`] must send one message, which takes that number.
    async fn draw(&mut self) -> Result<Option<i64>>;

    /// Cancels a delayed message. Required for [`Capability::Actions`](crate::Capability::Actions).
    async fn cancel(&mut self, _source: &str, _id: &str) -> Result<bool> {
        Err(crate::capability::undeclared(crate::Capability::Actions))
    }

    /// Sets a savepoint.
    async fn savepoint(&mut self, name: &str) -> Result<()>;

    /// Rolls back to a savepoint.
    async fn rollback_to(&mut self, name: &str) -> Result<()>;

    /// Commits.
    async fn commit(self: Box<Self>) -> Result<()>;

    /// Rolls back.
    async fn rollback(self: Box<Self>) -> Result<()>;
}

impl fmt::Debug for dyn OpenTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OpenTransaction")
    }
}
