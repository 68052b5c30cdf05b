//! An outbox on an external table, described by a layout or by the user's own statements.
//!
//! SQLite has one write lock, so a claim holds no transaction open (see `claim`). The relay lease
//! is a small file beside the database, and Sendoff adds nothing to the database itself.

mod claim;
mod driver;
mod emit;
mod envelopes;
#[cfg(feature = "sqlx-0_9-sqlite")]
mod envelopes_in;
mod lease;
mod migrate;
mod sql;
mod values;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use sendoff_core::Result;
use sendoff_core::store::ReadRow;

pub use envelopes::{SqliteEnvelopes, save_envelope};

use super::file::{DatabaseFile, Role};
use super::notifications::Notifier;
use super::options::SqliteOptions;
use super::worker::{Session, Worker};
use crate::external::emit::Emitting;
use crate::external::engine::{Engine, Statements};
use crate::external::layout::Layout;
use crate::external::plan;
use crate::external::table::{Table, VERIFYING};

use lease::LeaseFile;

/// An outbox on an external table in a SQLite file.
///
/// It is a [`sendoff_core::store::ClaimStore`] for `RowLockRelay`, and needs none of Sendoff's
/// tables.
///
/// It differs from the PostgreSQL engine, where a claim is a transaction that locks its rows:
///
/// - A claim is a lease, stored in a file beside the database (`shop.db-relay-NAME`). One relay
///   claims at a time. The others stand by until it leaves or its lease, which lasts twice the
///   publish timeout, expires.
/// - `claim_row` only reads. Marks are written in a separate short transaction that checks the
///   lease. If the lease was lost, only published rows are marked.
/// - Other connections can therefore change a claimed row while it is being published.
///
/// ```
/// use std::sync::Arc;
/// use sendoff_core::memory::MemoryPublisher;
/// use sendoff_core::relay::RowLockRelay;
/// use sendoff_core::store::MessageRows;
/// use sendoff_stores::Engine;
/// use sendoff_stores::sqlite::{SqliteEngine, SqliteOptions};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let folder = tempfile::tempdir()?;
/// # let path = folder.path().join("shop.db");
/// let database = rusqlite::Connection::open(&path)?;
/// database.execute_batch(
///     "CREATE TABLE letters (no INTEGER PRIMARY KEY, about TEXT, text TEXT, gone INTEGER, why TEXT);
///      INSERT INTO letters (about, text) VALUES ('orders', 'a tent'), ('orders', 'a rope')",
/// )?;
/// let engine = Engine {
///     emit: "INSERT INTO letters (about, text) SELECT :source || :id || :header, :data".into(),
///     claim_row: "SELECT no AS seq, no AS id, about AS topic, text AS body FROM letters
///                 WHERE gone IS NULL AND why IS NULL ORDER BY no LIMIT :rows_max".into(),
///     mark_published: "UPDATE letters SET gone = 1 WHERE no = :seq".into(),
///     quarantine: "UPDATE letters SET why = :reason WHERE no = :seq".into(),
///     count: Some("SELECT count(*) AS pending FROM letters WHERE gone IS NULL AND why IS NULL".into()),
///     ..Engine::named("letters")
/// };
/// let rows = MessageRows::of_source("shop");
/// let store = SqliteEngine::open(&path, SqliteOptions::default(), &engine, rows)?;
/// store.verify().await?;
/// let publisher = Arc::new(MemoryPublisher::new());
/// let relay = RowLockRelay::builder(Arc::new(store), publisher.clone()).build()?;
/// relay.run_until_drained(std::future::pending()).await?;
/// assert_eq!(publisher.ids(), ["1", "2"]);
/// # Ok(()) }
/// ```
pub struct SqliteEngine {
    file: Arc<DatabaseFile>,
    writes: Worker,
    admin: Worker,
    notifier: Notifier,
    lease: LeaseFile,
    table: Arc<Table>,
}

impl fmt::Debug for SqliteEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SqliteEngine")
            .field("address", &self.file.address)
            .field("engine", &self.table.statements.name)
            .finish_non_exhaustive()
    }
}

impl SqliteEngine {
    /// Opens an outbox on the user's own statements, with `rows` decoding the rows. The file is
    /// opened and read once on the calling thread.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`], naming every undefined statement and wrong parameter,
    /// or an error of [`super::SqliteStore::open`].
    pub fn open(
        path: &Path,
        options: SqliteOptions,
        engine: &Engine,
        rows: impl ReadRow,
    ) -> Result<Self> {
        Self::of(path, options, Table::of_engine(engine, rows, &sql::SYNTAX)?)
    }

    /// Opens an outbox on the table that `layout` describes, with `rows` decoding the rows.
    ///
    /// # Errors
    /// As for [`super::SqliteStore::open`].
    pub fn of_layout(
        path: &Path,
        options: SqliteOptions,
        layout: &Layout,
        rows: impl ReadRow,
    ) -> Result<Self> {
        Self::of(path, options, Table::of_layout(layout, rows, &sql::SYNTAX)?)
    }

    fn of(path: &Path, options: SqliteOptions, table: Table) -> Result<Self> {
        let claimed_from = table.layout.as_ref().map_or(table.statements.name.clone(), lease_name);
        let patience = options.busy_timeout;
        let file = Arc::new(DatabaseFile::open(path, options)?);
        Ok(Self {
            writes: Worker::start("claims", &file, Role::Writes)?,
            admin: Worker::start("admin", &file, Role::Reads)?,
            notifier: Notifier::new(&file),
            lease: LeaseFile::beside(&file.path, &claimed_from, patience),
            table: Arc::new(table),
            file,
        })
    }

    /// Wraps the caller's transaction so that sends use the engine's `emit` statement.
    pub fn on<T>(&self, transaction: T) -> Emitting<T> {
        Emitting { transaction, statements: Arc::clone(&self.table.statements) }
    }

    /// Prepares every statement without running it, and checks that the claim returns the required
    /// columns. Types are not checked, since SQLite reveals them only row by row.
    ///
    /// # Errors
    /// One error lists the faults of all statements: [`sendoff_core::ErrorKind::SchemaMissing`] if
    /// a table or column is missing, otherwise [`sendoff_core::ErrorKind::Invalid`]. Also fails if
    /// the file cannot be read.
    pub async fn verify(&self) -> Result<()> {
        let (table, plan) = (Arc::clone(&self.table), plan::load(self).await?);
        let prepare = move |session: &Session<'_>| Ok(faults(session, &table, &plan.statements));
        let faults = self.admin.run(VERIFYING, prepare).await?;
        let missing =
            |fault: &String| fault.contains("no such table") || fault.contains("no such column");
        self.table.verified(&self.file.address, &faults, faults.iter().any(missing))
    }
}

/// Layouts with the same name may use different tables, or different rows of one.
fn lease_name(layout: &Layout) -> String {
    let Some(filter) = &layout.rules.filter else { return layout.table().to_owned() };
    let hash =
        filter.bytes().fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    format!("{}_{hash:08x}", layout.table())
}

fn faults(session: &Session<'_>, table: &Table, statements: &Statements) -> Vec<String> {
    let mut faults = Vec::new();
    for (field, statement) in statements.all() {
        match session.connection.prepare(&statement.text) {
            Ok(prepared) if field == "claim_row" => {
                faults.extend(claim::shape(&prepared, &*table.reader).err());
            }
            Ok(_) => {}
            Err(error) => {
                // Omit the statement, which the user wrote and which may be long.
                let words = match &error {
                    rusqlite::Error::SqlInputError { msg, .. } => msg.clone(),
                    other => other.to_string(),
                };
                faults.push(format!("{field}: {words}"));
            }
        }
    }
    faults
}
