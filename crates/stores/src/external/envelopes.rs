//! Driver-independent access to `babelqueue_outbox` in the caller's transaction.
//!
//! [`crate::postgres::PostgresEnvelopes`] and [`crate::sqlite::SqliteEnvelopes`] are the
//! equivalents for tokio-postgres and rusqlite.

use std::future::Future;
use std::str::Utf8Error;

use sendoff_core::store::{EnvelopeRecord, EnvelopeStore};

use crate::sql::dialect::Dialect;

/// The table's statements in one database's SQL.
#[derive(Debug)]
pub struct EnvelopeSql {
    pub(crate) save: &'static str,
    pub(crate) fetch: &'static str,
    pub(crate) published: &'static str,
    pub(crate) failed: &'static str,
    pub(crate) dialect: Dialect,
}

/// The value of a statement parameter.
#[derive(Debug, Clone, Copy)]
pub enum EnvelopeValue<'a> {
    /// A string.
    Text(&'a str),
    /// Bytes that are not valid UTF-8.
    Bytes(&'a [u8]),
    /// An integer.
    Number(i64),
}

/// A driver's transaction, as used by [`EnvelopesIn`]. Implemented for each supported driver.
pub trait EnvelopeTransaction: Send {
    /// The driver's error type.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Returns the statements for this driver's database.
    fn sql() -> &'static EnvelopeSql;

    /// Returns the error for a body that is not UTF-8, or `None` if the database can store it.
    fn no_text(error: Utf8Error) -> Option<Self::Error>;

    /// Runs a statement and returns its rows: id, body, queue and attempts.
    fn rows(
        &mut self,
        statement: &'static str,
        values: &[EnvelopeValue<'_>],
    ) -> impl Future<Output = Result<Vec<EnvelopeRecord>, Self::Error>> + Send;
}

/// The BabelQueue SDKs' `OutboxStore` on its documented table, in your transaction. Supports sqlx
/// (PostgreSQL and SQLite), diesel-async (`InTransaction`) and SeaORM (PostgreSQL).
///
/// Saved rows become visible at commit. If the database has row locks, fetched rows stay locked
/// until then, and other relays skip them.
#[derive(Debug)]
pub struct EnvelopesIn<'a, T>(&'a mut T);

impl<'a, T: EnvelopeTransaction> EnvelopesIn<'a, T> {
    /// Accesses the table through this transaction.
    pub fn new(transaction: &'a mut T) -> Self {
        Self(transaction)
    }
}

impl<T: EnvelopeTransaction> EnvelopeStore for EnvelopesIn<'_, T> {
    type Error = T::Error;

    /// On PostgreSQL the column is text, so bytes that are not UTF-8 are rejected.
    async fn save(&mut self, encoded: &[u8], queue: &str) -> Result<String, T::Error> {
        let body = match std::str::from_utf8(encoded) {
            Ok(body) => EnvelopeValue::Text(body),
            Err(error) => match T::no_text(error) {
                Some(error) => return Err(error),
                None => EnvelopeValue::Bytes(encoded),
            },
        };
        let rows = self.0.rows(T::sql().save, &[EnvelopeValue::Text(queue), body]).await?;
        Ok(rows.into_iter().next().map(|row| row.id).unwrap_or_default())
    }

    async fn fetch_unpublished(&mut self, limit: usize) -> Result<Vec<EnvelopeRecord>, T::Error> {
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        self.0.rows(T::sql().fetch, &[EnvelopeValue::Number(limit)]).await
    }

    async fn mark_published(&mut self, ids: &[String]) -> Result<(), T::Error> {
        let ids: Vec<i64> = ids.iter().filter_map(|id| number(id)).collect();
        if ids.is_empty() {
            return Ok(());
        }
        let ids = T::sql().dialect.numbers(&ids);
        self.0.rows(T::sql().published, &[EnvelopeValue::Text(&ids)]).await.map(drop)
    }

    async fn mark_failed(&mut self, id: &str, error: &str) -> Result<(), T::Error> {
        let Some(id) = number(id) else { return Ok(()) };
        let error = error.replace('\0', " ");
        let values = [EnvelopeValue::Number(id), EnvelopeValue::Text(&error)];
        self.0.rows(T::sql().failed, &values).await.map(drop)
    }
}

/// Parses a row id. Returns `None` if no row can have it.
pub(crate) fn number(id: &str) -> Option<i64> {
    id.parse().ok()
}

impl Dialect {
    /// Formats ids as the array parameter of the statement that marks several rows.
    pub(crate) fn numbers(self, numbers: &[i64]) -> String {
        let listed = numbers.iter().map(i64::to_string).collect::<Vec<_>>().join(",");
        match self {
            Self::Postgres => format!("{{{listed}}}"),
            Self::Sqlite | Self::MySql => format!("[{listed}]"),
        }
    }
}
