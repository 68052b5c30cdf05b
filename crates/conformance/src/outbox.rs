//! The subject of the store and relay suites: an outbox with optional capabilities.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use sendoff_core::Result;
use sendoff_core::backend::Store;
use sendoff_core::lane::Lane;
use sendoff_core::memory::PlainRow;
use sendoff_core::time::Timestamp;

use crate::capability::{Capability, undeclared};
use crate::cases::Case;
use crate::store::subject::{Facts, OpenTransaction, Subject};

/// A test database for [`store_suite!`](crate::store_suite) and [`relay_suite!`](crate::relay_suite),
/// created for each case.
///
/// Only the outbox is required. Pass each missing [`Capability`] to the suite macro. Every
/// [`Subject`] implements this trait.
#[async_trait]
pub trait OutboxSubject: Send + Sync + 'static {
    /// The store's lane count and write concurrency.
    fn facts() -> Facts
    where
        Self: Sized;

    /// The lane of a key, or of the id of a message without one.
    #[must_use]
    fn lane_of(key: &str) -> Lane
    where
        Self: Sized,
    {
        Lane::of(key, Self::facts().lanes)
    }

    /// Whether the store implements the methods that have defaults, such as `fetch_held` and
    /// `browse`. If so, a case that finds one missing fails. Otherwise that case ends early.
    fn has_optional_methods(&self) -> bool {
        false
    }

    /// Creates a database without a schema.
    async fn empty() -> Result<Self>
    where
        Self: Sized;

    /// Creates a database with the current schema.
    async fn migrated() -> Result<Self>
    where
        Self: Sized,
    {
        let subject = Self::empty().await?;
        subject.open().await?.admin().migrate().await?;
        Ok(subject)
    }

    /// Opens the store, as another process would.
    async fn open(&self) -> Result<Store>;

    /// Writes a row directly, without Sendoff's validation.
    async fn insert(&self, row: PlainRow) -> Result<()>;

    /// Deletes a message's row directly, as an operator might. Required for
    /// [`Capability::StoredHolds`].
    async fn delete(&self, _id: &str) -> Result<()> {
        Err(undeclared(Capability::StoredHolds))
    }

    /// The database's clock.
    async fn now(&self) -> Result<Timestamp>;

    /// Advances the database's clock by at least this much, or sleeps.
    async fn pass(&self, time: Duration);

    /// Begins a transaction on its own connection. Required for [`Capability::Transactions`].
    async fn begin(&self) -> Result<Box<dyn OpenTransaction>> {
        Err(undeclared(Capability::Transactions))
    }

    /// Makes every deduplication key older. Required for [`Capability::Sweeps`].
    async fn age_pairs(&self, _by: Duration) -> Result<()> {
        Err(undeclared(Capability::Sweeps))
    }

    /// Records another release's schema version. Required for [`Capability::SchemaVersions`].
    async fn set_schema_version(&self, _version: u32, _usable_from: Option<u32>) -> Result<()> {
        Err(undeclared(Capability::SchemaVersions))
    }
}

#[async_trait]
impl<S: Subject> OutboxSubject for S {
    fn facts() -> Facts {
        S::FACTS
    }

    fn has_optional_methods(&self) -> bool {
        Subject::has_optional_methods(self)
    }

    async fn empty() -> Result<Self> {
        <S as Subject>::empty().await
    }

    async fn migrated() -> Result<Self> {
        <S as Subject>::migrated().await
    }

    async fn open(&self) -> Result<Store> {
        let store = Subject::open(self).await?;
        Ok(Store::from_parts(store.clone(), store.clone())
            .with_pauses(store.clone())
            .with_retention(store.clone())
            .with_tail(store.clone())
            .with_row_locks(store.claims()))
    }

    async fn insert(&self, row: PlainRow) -> Result<()> {
        Subject::insert(self, row).await
    }

    async fn delete(&self, id: &str) -> Result<()> {
        Subject::delete(self, id).await
    }

    async fn now(&self) -> Result<Timestamp> {
        Subject::now(self).await
    }

    async fn pass(&self, time: Duration) {
        Subject::pass(self, time).await;
    }

    async fn begin(&self) -> Result<Box<dyn OpenTransaction>> {
        Subject::begin(self).await
    }

    async fn age_pairs(&self, by: Duration) -> Result<()> {
        Subject::age_pairs(self, by).await
    }

    async fn set_schema_version(&self, version: u32, usable_from: Option<u32>) -> Result<()> {
        Subject::set_schema_version(self, version, usable_from).await
    }
}

/// A type-erased subject, so that a test binary compiles each case once instead of once per store.
#[doc(hidden)]
pub struct AnySubject(Box<dyn OutboxSubject>);

#[derive(Clone, Copy)]
struct Factory {
    facts: Facts,
    lane_of: fn(&str) -> Lane,
    empty: fn() -> BoxFuture<'static, Result<AnySubject>>,
    migrated: fn() -> BoxFuture<'static, Result<AnySubject>>,
}

tokio::task_local! {
    static FACTORY: Factory;
}

impl AnySubject {
    /// Makes `AnySubject` stand for `S` while the case runs.
    pub fn bind<S: OutboxSubject>(case: Case) -> Case {
        let factory = Factory {
            facts: S::facts(),
            lane_of: S::lane_of,
            empty: || Box::pin(async { Ok(Self(Box::new(S::empty().await?))) }),
            migrated: || Box::pin(async { Ok(Self(Box::new(S::migrated().await?))) }),
        };
        Box::pin(FACTORY.scope(factory, case))
    }
}

impl fmt::Debug for AnySubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AnySubject")
    }
}

#[async_trait]
impl OutboxSubject for AnySubject {
    fn facts() -> Facts {
        FACTORY.get().facts
    }

    fn lane_of(key: &str) -> Lane {
        (FACTORY.get().lane_of)(key)
    }

    fn has_optional_methods(&self) -> bool {
        self.0.has_optional_methods()
    }

    async fn empty() -> Result<Self> {
        (FACTORY.get().empty)().await
    }

    async fn migrated() -> Result<Self> {
        (FACTORY.get().migrated)().await
    }

    async fn open(&self) -> Result<Store> {
        self.0.open().await
    }

    async fn insert(&self, row: PlainRow) -> Result<()> {
        self.0.insert(row).await
    }

    async fn delete(&self, id: &str) -> Result<()> {
        self.0.delete(id).await
    }

    async fn now(&self) -> Result<Timestamp> {
        self.0.now().await
    }

    async fn pass(&self, time: Duration) {
        self.0.pass(time).await;
    }

    async fn begin(&self) -> Result<Box<dyn OpenTransaction>> {
        self.0.begin().await
    }

    async fn age_pairs(&self, by: Duration) -> Result<()> {
        self.0.age_pairs(by).await
    }

    async fn set_schema_version(&self, version: u32, usable_from: Option<u32>) -> Result<()> {
        self.0.set_schema_version(version, usable_from).await
    }
}
