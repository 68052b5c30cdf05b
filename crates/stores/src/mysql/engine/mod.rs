//! External tables in MySQL: a layout, or the user's own statements.

mod claim;
mod driver;
mod emit;
mod sql;
mod values;

use std::fmt;
use std::sync::Arc;

use mysql_async::prelude::Queryable;
use sendoff_core::store::ReadRow;
use sendoff_core::{Error, ErrorKind, Result};

use super::connection::Connection;
use super::connector::{Connector, Role};
use super::error::code_of;
use super::options::MySqlOptions;
use super::pool::Pool;
use crate::connections::Priority;
use crate::external::claim::missing_columns;
use crate::external::emit::Emitting;
use crate::external::engine::Engine;
use crate::external::layout::{Kind, Layout};
use crate::external::migrate::{MIGRATING, REMOVING, still_needed};
use crate::external::plan;
use crate::external::table::{Table, VERIFYING};

/// An outbox in a MySQL or MariaDB table that another program defines.
///
/// It is a [`sendoff_core::store::ClaimStore`] for `RowLockRelay`, and needs none
/// of Sendoff's tables. Statements run at READ COMMITTED, in strict mode and in the time zone
/// that the layout or the URL names, or else the server's.
pub struct MySqlEngine {
    claims: Arc<Pool>,
    admin: Arc<Pool>,
    table: Table,
    /// The statement that prepares a connection.
    session: String,
}

impl fmt::Debug for MySqlEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, address) = (&self.table.statements.name, self.admin.address.as_str());
        write!(f, "MySqlEngine({name} at {address})")
    }
}

impl MySqlEngine {
    /// Uses the statements of `engine`, and decodes their rows with `rows`. It connects on first
    /// use; see [`super::MySqlStore::open`] for the URL.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] for a malformed URL, missing statements or wrong parameters.
    pub fn open(
        url: &str,
        options: &MySqlOptions,
        engine: &Engine,
        rows: impl ReadRow,
    ) -> Result<Self> {
        Self::of(url, options, Table::of_engine(engine, rows, &sql::SYNTAX)?)
    }

    /// Uses the table that `layout` describes. A `BINARY(16)` id or key is published as a UUID.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] for a malformed URL, or for the `messaging` layout.
    pub fn of_layout(
        url: &str,
        options: &MySqlOptions,
        layout: &Layout,
        rows: impl ReadRow,
    ) -> Result<Self> {
        if layout.kind == Kind::Messaging {
            return Err(Error::invalid("opening the store", "MySQL has no `messaging` layout")
                .advice("use the babelqueue, debezium or custom layout"));
        }
        Self::of(url, options, Table::of_layout(layout, rows, &sql::SYNTAX)?)
    }

    fn of(url: &str, options: &MySqlOptions, table: Table) -> Result<Self> {
        let connector = Connector::new(url, options)?;
        let pool =
            |role, timeout, priority| Arc::new(Pool::new(&connector, role, timeout, priority));
        Ok(Self {
            claims: pool(Role::Primary, options.query_timeout, Priority::Claim),
            admin: pool(Role::Any, options.admin_timeout, Priority::Admin),
            session: sql::session(&table, connector.address.time_zone()),
            table,
        })
    }

    /// Wraps a mysql_async or sqlx transaction, so that sends run the engine's `emit`.
    pub fn on<T>(&self, transaction: T) -> Emitting<T> {
        Emitting { transaction, statements: Arc::clone(&self.table.statements) }
    }

    /// Prepares every statement and checks the columns of the claim. It runs none of them.
    ///
    /// # Errors
    /// One error lists all faults: [`ErrorKind::SchemaMissing`] if a table or column is missing,
    /// otherwise [`ErrorKind::Invalid`]. Also those of the connection.
    pub async fn verify(&self) -> Result<()> {
        let plan = plan::load(self).await?;
        let mut connection = self.connect(VERIFYING).await?;
        let (mut faults, mut missing) = (Vec::new(), false);
        for (field, statement) in plan.statements.all() {
            let text = statement.text.to_string();
            let prepared = connection.call(|conn| {
                Box::pin(async move {
                    let prepared = conn.prep(text).await?;
                    let columns = values::names(&prepared.columns());
                    // A cached statement would hide later changes to the table.
                    conn.close(prepared).await.map(|()| columns)
                })
            });
            match prepared.await {
                Ok(columns) if field == "claim_row" => {
                    faults.extend(missing_columns(&columns, &*self.table.reader));
                }
                Ok(_) => {}
                Err(error) if is_rejection(&error) => {
                    missing |= error.kind() == ErrorKind::SchemaMissing;
                    let cause = std::error::Error::source(&error);
                    faults.extend(cause.map(|cause| format!("{field}: {cause}")));
                }
                Err(error) => return Err(error),
            }
        }
        self.table.verified(self.admin.address.as_str(), &faults, missing)
    }

    /// Creates the table of the `babelqueue` layout, unless it exists.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] for other layouts, and those of the database.
    pub async fn migrate(&self) -> Result<()> {
        self.table.migrations(MIGRATING, (), ())?;
        self.connect(MIGRATING).await?.batch(sql::CREATE_BABELQUEUE.to_owned()).await.map(drop)
    }

    /// Drops the table of the `babelqueue` layout, if it exists.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] for other layouts or if it has unpublished messages, and those of the
    /// database.
    pub async fn migrate_down(&self) -> Result<()> {
        let (table, ()) = self.table.migrations(REMOVING, (), ())?;
        // Not pooled, since a failure would leave the table locked.
        let mut connection = self.admin.dedicated(REMOVING).await?;
        match connection.row(sql::lock_and_count(table)).await.map(|row| row.integer(0)) {
            Ok(0) => connection.batch(sql::drop_table(table)).await.map(drop),
            Ok(left) => {
                connection.batch(sql::UNLOCK.to_owned()).await?;
                Err(still_needed(self.admin.address.as_str(), table, left))
            }
            Err(error) if code_of(&error) == Some(NO_SUCH_TABLE) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn connect(&self, operation: &'static str) -> Result<Connection> {
        let mut connection = self.admin.get(operation).await?;
        connection.batch(self.session.clone()).await?;
        Ok(connection)
    }
}

const NO_SUCH_TABLE: u16 = 1146;

/// Whether the server rejected one statement and the session can continue.
fn is_rejection(error: &Error) -> bool {
    use ErrorKind::{Conflict, ReadOnly, Unreachable};
    code_of(error).is_some() && !matches!(error.kind(), Conflict | ReadOnly | Unreachable)
}

#[cfg(test)]
mod tests {
    #[test]
    fn released_files_are_never_edited() {
        crate::external::migrate::pinned(
            &[super::sql::CREATE_BABELQUEUE],
            &["72ac3dd20cd38b11b32b55610505908048e3ebaf13bc5747224b4735747f92a3"],
        );
    }
}
