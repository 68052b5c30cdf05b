//! An outbox in an external table, described by a layout or by the user's own statements.
//!
//! Each claim is one transaction: `claim_row` locks the oldest row, which is then published and
//! marked. Statements are unnamed and parameters are sent as text, so any column type works, even
//! through a pooler.

mod claim;
mod driver;
mod emit;
mod envelopes;
mod envelopes_in;
#[cfg(any(feature = "sqlx-0_9-postgres", feature = "diesel-async-0_9", feature = "sea-orm-2"))]
mod inline;
mod migrate;
mod shape;
mod sql;
mod stall;
mod wire;

use std::fmt;
use std::sync::Arc;

use sendoff_core::store::ReadRow;
use sendoff_core::{ErrorKind, Result};

pub use envelopes::PostgresEnvelopes;
pub(super) use sql::SYNTAX;

use super::error::error_kind;
use super::options::PostgresOptions;
use super::pool::Pool;
use super::session::{Connector, Use};
use super::sql::ROLLBACK;
use crate::connections::Priority;
use crate::external::emit::Emitting;
use crate::external::engine::{Engine, Statements};
use crate::external::layout::{Layout, Sharing};
use crate::external::plan;
use crate::external::table::{Table, VERIFYING};

use shape::Shape;

/// An outbox in an external PostgreSQL table.
///
/// It is a [`sendoff_core::store::ClaimStore`] for `RowLockRelay`, and needs none of Sendoff's
/// tables.
///
/// ```no_run
/// use std::sync::Arc;
/// use sendoff_core::memory::MemoryPublisher;
/// use sendoff_core::relay::RowLockRelay;
/// use sendoff_core::store::MessageRows;
/// use sendoff_stores::Engine;
/// use sendoff_stores::postgres::{PostgresEngine, PostgresOptions};
///
/// # async fn example(engine: Engine) -> Result<(), Box<dyn std::error::Error>> {
/// let rows = MessageRows::of_source("shop");
/// let store =
///     PostgresEngine::new("postgres://shop@localhost/shop", PostgresOptions::default(), &engine, rows)?;
/// store.verify().await?; // every statement is prepared, nothing is run
/// let relay = RowLockRelay::builder(Arc::new(store), Arc::new(MemoryPublisher::new())).build()?;
/// relay.run(std::future::pending()).await;
/// # Ok(()) }
/// ```
pub struct PostgresEngine {
    address: String,
    pub(super) connector: Arc<Connector>,
    claims: Pool,
    admin: Pool,
    checks: Pool,
    table: Table,
}

impl fmt::Debug for PostgresEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresEngine")
            .field("address", &self.address)
            .field("engine", &self.table.statements.name)
            .finish_non_exhaustive()
    }
}

impl PostgresEngine {
    /// Creates an outbox from your own statements. `rows` decodes the claimed rows. Connects on
    /// first use.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if the URL or an option is invalid, or listing every
    /// missing statement and invalid parameter.
    pub fn new(
        url: &str,
        options: PostgresOptions,
        engine: &Engine,
        rows: impl ReadRow,
    ) -> Result<Self> {
        Self::of(url, options, Table::of_engine(engine, rows, &sql::SYNTAX)?)
    }

    /// Creates an outbox from a table layout. `rows` decodes the claimed rows.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if the URL or an option is invalid.
    pub fn of_layout(
        url: &str,
        options: PostgresOptions,
        layout: &Layout,
        rows: impl ReadRow,
    ) -> Result<Self> {
        Self::of(url, options, Table::of_layout(layout, rows, &sql::SYNTAX)?)
    }

    fn of(url: &str, options: PostgresOptions, table: Table) -> Result<Self> {
        let connector = Arc::new(Connector::new(url, options)?);
        Ok(Self {
            address: connector.address().to_owned(),
            claims: Pool::new(&connector, Use::External, Priority::Claim),
            admin: Pool::new(&connector, Use::External, Priority::Admin),
            checks: Pool::new(&connector, Use::External, Priority::Urgent),
            connector,
            table,
        })
    }

    /// Like [`super::PostgresStore::with_connections_max`].
    #[must_use]
    pub fn with_connections_max(self, connections: usize) -> Self {
        self.connector.connections.set_max(connections);
        self
    }

    /// Returns the table's name if only one relay may claim from it at a time.
    fn exclusive_table(&self) -> Option<&str> {
        let layout = self.table.layout.as_ref()?;
        (layout.sharing == Sharing::Alone).then(|| layout.table())
    }

    /// Wraps your transaction so that sends use the engine's `emit` statement.
    ///
    /// ```no_run
    /// use sendoff_core::Outbox;
    /// # use sendoff_stores::postgres::PostgresEngine;
    /// # async fn place(engine: &PostgresEngine, client: &mut tokio_postgres::Client)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// let outbox = Outbox::new("/shop");
    /// let placed = outbox.message("orders.placed").body("a tent").build()?;
    /// let mut transaction = engine.on(client.transaction().await?);
    /// outbox.send(&mut transaction, &placed).await?;
    /// transaction.into_inner().commit().await?;
    /// # Ok(()) }
    /// ```
    pub fn on<T>(&self, transaction: T) -> Emitting<T> {
        Emitting { transaction, statements: Arc::clone(&self.table.statements) }
    }

    /// Prepares every statement without running it, and checks the claim's result columns.
    ///
    /// # Errors
    /// A connection error, or one error that lists the problems of all statements. Its kind is
    /// [`ErrorKind::SchemaMissing`] if a table, column or function is missing, otherwise
    /// [`ErrorKind::Invalid`].
    pub async fn verify(&self) -> Result<()> {
        let plan = plan::load(self).await?;
        self.admin.bounded(VERIFYING, self.verify_all(&plan.statements)).await
    }

    async fn verify_all(&self, statements: &Statements) -> Result<()> {
        let mut checkout = self.admin.checkout(VERIFYING).await?;
        let (mut faults, mut missing) = (Vec::new(), false);
        // One transaction, so that a pooler closes each statement where it prepared it.
        checkout.command(&format!("{}; SAVEPOINT verify", checkout.begin())).await?;
        for (field, statement) in statements.all() {
            match checkout.client().prepare(&statement.text).await {
                Ok(prepared) if field == "claim_row" => {
                    faults.extend(Shape::of(prepared.columns(), &*self.table.reader).err());
                }
                Ok(_) => {}
                Err(error) => match error.as_db_error() {
                    Some(db_error) => {
                        missing |= error_kind(&error) == ErrorKind::SchemaMissing;
                        faults.push(format!("{field}: {}", db_error.message()));
                    }
                    None => return Err(checkout.failed(error)),
                },
            }
            checkout.command("ROLLBACK TO SAVEPOINT verify").await?;
        }
        checkout.forget_types().await.map_err(|error| checkout.failed(error))?;
        checkout.command(ROLLBACK).await?;
        checkout.keep();
        self.table.verified(&self.address, &faults, missing)
    }
}
