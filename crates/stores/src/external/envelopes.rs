//! The table `babelqueue_outbox` in a transaction of any driver: what a driver has to know for it.
//!
//! [`crate::postgres::PostgresEnvelopes`] and [`crate::sqlite::SqliteEnvelopes`] are the same on the clients
//! of tokio-postgres and rusqlite.

use std::future::Future;
use std::str::Utf8Error;

use sendoff_core::store::{EnvelopeRecord, EnvelopeStore};

use super::named_sql::Dialect;

/// The table's statements in one database's SQL.
#[derive(Debug)]
pub struct EnvelopeSql {
    pub(crate) save: &'static str,
    pub(crate) fetch: &'static str,
    pub(crate) published: &'static str,
    pub(crate) failed: &'static str,
    pub(crate) dialect: Dialect,
}

/// A value of a statement's parameter.
#[derive(Debug, Clone, Copy)]
pub enum EnvelopeValue<'a> {
    /// A text.
    Text(&'a str),
    /// Bytes that are no text.
    Bytes(&'a [u8]),
    /// A number.
    Number(i64),
}

/// A driver's transaction, as [`EnvelopesIn`] uses it. The drivers' folders implement it.
pub trait EnvelopeTransaction: Send {
    /// The driver's own error.
    type Error: std::error::Error + Send + Sync + 'static;

    /// The statements of this driver's database.
    fn sql() -> &'static EnvelopeSql;

    /// The error for a body that is no text, where the database has texts only.
    fn no_text(error: Utf8Error) -> Option<Self::Error>;

    /// Runs a statement and gives its rows: id, body, queue and attempts.
    fn rows(
        &mut self,
        statement: &'static str,
        values: &[EnvelopeValue<'_>],
    ) -> impl Future<Output = Result<Vec<EnvelopeRecord>, Self::Error>> + Send;
}

/// The BabelQueue SDKs' outbox store (`OutboxStore`) on its published table, in a transaction of the caller's: of
/// sqlx (PostgreSQL and SQLite), of diesel-async (`InTransaction`) or of SeaORM (PostgreSQL).
///
/// What is saved is there when the caller commits. What is fetched stays locked until then, where the
/// database has locks on rows: other relays pass over it.
#[derive(Debug)]
pub struct EnvelopesIn<'a, T>(&'a mut T);

impl<'a, T: EnvelopeTransaction> EnvelopesIn<'a, T> {
    /// The table as this transaction sees it.
    pub fn new(transaction: &'a mut T) -> Self {
        Self(transaction)
    }
}

impl<T: EnvelopeTransaction> EnvelopeStore for EnvelopesIn<'_, T> {
    type Error = T::Error;

    /// On PostgreSQL the column takes text: bytes that are none are refused.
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

/// An id as the table has it; nothing where it cannot be one of its.
pub(crate) fn number(id: &str) -> Option<i64> {
    id.parse().ok()
}

impl Dialect {
    /// Numbers in one text, as the statement that marks several rows takes them.
    pub(crate) fn numbers(self, numbers: &[i64]) -> String {
        let listed = numbers.iter().map(i64::to_string).collect::<Vec<_>>().join(",");
        match self {
            Self::Postgres => format!("{{{listed}}}"),
            Self::Sqlite | Self::MySql => format!("[{listed}]"),
        }
    }
}
