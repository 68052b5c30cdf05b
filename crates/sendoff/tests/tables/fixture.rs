//! Test fixtures: a fresh PostgreSQL or SQLite database, and its tables.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sendoff::Result;
use sendoff::event::{Event, EventRows, OutboxSink, Sink};
use sendoff::postgres::{PostgresEngine, PostgresOptions};
use sendoff::sqlite::{SqliteEngine, SqliteOptions};
use sendoff::store::Finding;
use sendoff_conformance::servers::fresh_database;
use sendoff_core::store::{ClaimStore, Doctor, MessageRows, ReadRow};
use sendoff_stores::{Engine, Layout};
use tokio_postgres::{Client, NoTls};

/// The timeout for anything that is expected to happen.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// A database.
pub(crate) enum Database {
    Postgres(String),
    Sqlite(tempfile::TempDir),
}

/// An outbox on an external table.
#[derive(Clone)]
pub(crate) enum Table {
    Postgres(Arc<PostgresEngine>),
    Sqlite(Arc<SqliteEngine>),
}

impl Table {
    pub(crate) fn claims(&self) -> Arc<dyn ClaimStore> {
        match self {
            Self::Postgres(engine) => engine.clone(),
            Self::Sqlite(engine) => engine.clone(),
        }
    }

    pub(crate) async fn verify(&self) -> Result<()> {
        match self {
            Self::Postgres(engine) => engine.verify().await,
            Self::Sqlite(engine) => engine.verify().await,
        }
    }

    pub(crate) async fn migrate(&self) -> Result<()> {
        match self {
            Self::Postgres(engine) => engine.migrate().await,
            Self::Sqlite(engine) => engine.migrate().await,
        }
    }

    pub(crate) async fn migrate_down(&self) -> Result<()> {
        match self {
            Self::Postgres(engine) => engine.migrate_down().await,
            Self::Sqlite(engine) => engine.migrate_down().await,
        }
    }

    pub(crate) async fn examine(&self) -> Vec<Finding> {
        let limits = Default::default();
        match self {
            Self::Postgres(engine) => engine.examine(&limits).await,
            Self::Sqlite(engine) => engine.examine(&limits).await,
        }
    }

    /// Returns the numbers of pending and quarantined rows.
    pub(crate) async fn counts(&self) -> (u64, u64) {
        let stats = self.claims().count().await.unwrap();
        (stats.pending, stats.quarantined)
    }
}

impl Database {
    pub(crate) async fn postgres() -> Self {
        let url = tokio::task::spawn_blocking(fresh_database).await.unwrap().unwrap();
        Self::Postgres(url)
    }

    pub(crate) fn sqlite() -> Self {
        let db = Self::Sqlite(tempfile::tempdir().unwrap());
        db.connection().pragma_update(None, "journal_mode", "wal").unwrap();
        db
    }

    pub(crate) fn is_postgres(&self) -> bool {
        matches!(self, Self::Postgres(_))
    }

    fn path(&self) -> PathBuf {
        match self {
            Self::Sqlite(folder) => folder.path().join("shop.db"),
            Self::Postgres(_) => panic!("it has no file"),
        }
    }

    /// Opens a separate SQLite connection.
    pub(crate) fn connection(&self) -> rusqlite::Connection {
        let connection = rusqlite::Connection::open(self.path()).unwrap();
        connection.busy_timeout(TIMEOUT).unwrap();
        connection
    }

    /// Opens a separate PostgreSQL connection.
    pub(crate) async fn client(&self) -> Client {
        let Self::Postgres(url) = self else { panic!("it has no server") };
        let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
        tokio::spawn(connection);
        client
    }

    pub(crate) async fn execute(&self, sql: &str) {
        match self {
            Self::Postgres(_) => self.client().await.batch_execute(sql).await.unwrap(),
            Self::Sqlite(_) => self.connection().execute_batch(sql).unwrap(),
        }
    }

    /// Returns a query's result as text, with `|` between columns and a line feed between rows.
    pub(crate) async fn read(&self, sql: &str) -> String {
        let rows: Vec<String> = match self {
            Self::Postgres(_) => {
                let answer = self.client().await.simple_query(sql).await.unwrap();
                let row = |message: &tokio_postgres::SimpleQueryMessage| match message {
                    tokio_postgres::SimpleQueryMessage::Row(row) => Some(
                        (0..row.len())
                            .map(|at| row.get(at).unwrap_or("-"))
                            .collect::<Vec<_>>()
                            .join("|"),
                    ),
                    _ => None,
                };
                answer.iter().filter_map(row).collect()
            }
            Self::Sqlite(_) => {
                let connection = self.connection();
                let mut statement = connection.prepare(sql).unwrap();
                let columns = statement.column_count();
                let cell = |row: &rusqlite::Row<'_>, at| match row.get_ref(at).unwrap() {
                    rusqlite::types::ValueRef::Null => "-".to_owned(),
                    rusqlite::types::ValueRef::Integer(number) => number.to_string(),
                    other => String::from_utf8_lossy(other.as_bytes().unwrap()).into_owned(),
                };
                let rows = statement.query_map([], |row| {
                    Ok((0..columns).map(|at| cell(row, at)).collect::<Vec<_>>().join("|"))
                });
                rows.unwrap().map(|row| row.unwrap()).collect()
            }
        };
        rows.join("\n")
    }

    pub(crate) fn engine(&self, engine: &Engine, rows: impl ReadRow) -> Result<Table> {
        Ok(match self {
            Self::Postgres(url) => {
                let options = PostgresOptions::default();
                Table::Postgres(Arc::new(PostgresEngine::new(url, options, engine, rows)?))
            }
            Self::Sqlite(_) => {
                let options = SqliteOptions::default();
                Table::Sqlite(Arc::new(SqliteEngine::open(&self.path(), options, engine, rows)?))
            }
        })
    }

    pub(crate) fn layout(&self, layout: &Layout, rows: impl ReadRow) -> Table {
        match self {
            Self::Postgres(url) => {
                let options = PostgresOptions::default();
                let engine = PostgresEngine::of_layout(url, options, layout, rows).unwrap();
                Table::Postgres(Arc::new(engine))
            }
            Self::Sqlite(_) => {
                let options = SqliteOptions::default();
                let engine = SqliteEngine::of_layout(&self.path(), options, layout, rows).unwrap();
                Table::Sqlite(Arc::new(engine))
            }
        }
    }

    /// Returns a table with a custom column mapping.
    pub(crate) fn mapped(&self, mapping: sendoff_stores::Mapping) -> Table {
        let layout = Layout::mapped("custom", mapping).unwrap().with_deletes_confirmed();
        self.layout(&layout, MessageRows::of_source("custom"))
    }

    /// Creates the table `messaging_outbox`.
    pub(crate) async fn messaging(&self) -> Table {
        let table = self.layout(&Layout::messaging(), EventRows);
        table.migrate().await.unwrap();
        table
    }

    /// Writes one event per id, each in its own transaction.
    pub(crate) async fn emit(&self, table: &Table, ids: &[&str]) {
        for id in ids {
            self.emit_together(table, &[event(id)]).await.unwrap();
        }
    }

    /// Writes events in one transaction; on an error it is rolled back.
    pub(crate) async fn emit_together(
        &self,
        table: &Table,
        events: &[Event],
    ) -> std::result::Result<(), String> {
        let sink = OutboxSink::new();
        match table {
            Table::Postgres(engine) => {
                let mut client = self.client().await;
                let mut transaction = engine.on(client.transaction().await.unwrap());
                sink.write(&mut transaction, events).await.map_err(|error| chain(&error))?;
                transaction.into_inner().commit().await.unwrap();
            }
            Table::Sqlite(engine) => {
                let mut connection = self.connection();
                let transaction = engine.on(connection.transaction().unwrap());
                sink.write_blocking(&transaction, events).map_err(|error| chain(&error))?;
                transaction.into_inner().commit().unwrap();
            }
        }
        Ok(())
    }
}

/// Formats an error with its source chain.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(&format!(": {cause}"));
        source = cause.source();
    }
    text
}

pub(crate) fn event(id: &str) -> Event {
    Event {
        id: id.to_owned(),
        source: "/shop".to_owned(),
        kind: "orders.placed".to_owned(),
        data_content_type: Some("application/json".to_owned()),
        data: format!(r#"{{"order":"{id}"}}"#).into(),
        ..Event::default()
    }
}

/// Polls until the condition holds. Panics after [`TIMEOUT`].
pub(crate) async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let begun = Instant::now();
    while !holds().await {
        assert!(begun.elapsed() < TIMEOUT, "it did not come: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
