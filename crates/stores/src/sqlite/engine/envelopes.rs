//! Accesses the table `babelqueue_outbox` as the BabelQueue SDKs do.

use bytes::Bytes;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Error, Row};
use sendoff_core::store::{EnvelopeRecord, EnvelopeStore};

use super::sql::envelopes as table;
use crate::external::envelopes::number;
use crate::sql::dialect::Dialect;

/// The BabelQueue SDKs' `OutboxStore` for `babelqueue_outbox`, on the caller's connection.
///
/// If the caller has begun a transaction on the connection (`BEGIN IMMEDIATE`), every call is part
/// of it. The store borrows the connection because it must be `Send`, and a
/// `rusqlite::Transaction` is not; use [`save_envelope`] with one of those. SQLite has no row
/// locks, so run only one relay.
///
/// ```
/// use sendoff_core::store::EnvelopeStore;
/// use sendoff_stores::sqlite::{SqliteEnvelopes, save_envelope};
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut connection = rusqlite::Connection::open_in_memory()?;
/// # connection.execute_batch("CREATE TABLE babelqueue_outbox (id INTEGER PRIMARY KEY, queue TEXT, body TEXT,
/// #     status TEXT, attempts INT, last_error TEXT, created_at TEXT, published_at TEXT, failed_at TEXT)")?;
/// let transaction = connection.transaction()?;
/// // ... your own rows ...
/// save_envelope(&transaction, br#"{"job":"urn:babel:orders:created"}"#, "orders")?;
/// transaction.commit()?;
///
/// let mut store = SqliteEnvelopes::new(&mut connection);
/// assert_eq!(store.fetch_unpublished(10).await?[0].queue, "orders");
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct SqliteEnvelopes<'a>(&'a mut Connection);

impl<'a> SqliteEnvelopes<'a> {
    /// Creates a store on this connection.
    pub fn new(connection: &'a mut Connection) -> Self {
        Self(connection)
    }
}

/// Saves an encoded envelope byte for byte in the caller's transaction. Returns the new row's id.
///
/// # Errors
/// If the insert fails.
pub fn save_envelope(
    transaction: &Connection,
    encoded: &[u8],
    queue: &str,
) -> Result<String, Error> {
    let mut insert = transaction.prepare_cached(table::SAVE)?;
    let id: i64 = match std::str::from_utf8(encoded) {
        Ok(body) => insert.query_row((queue, body), |row| row.get(0))?,
        // The column accepts any type, so invalid UTF-8 is stored as a blob.
        Err(_) => insert.query_row((queue, encoded), |row| row.get(0))?,
    };
    Ok(id.to_string())
}

fn record(row: &Row<'_>) -> Result<EnvelopeRecord, Error> {
    let body = match row.get_ref(1)? {
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Bytes::copy_from_slice(bytes),
        ValueRef::Null => Bytes::new(),
        ValueRef::Integer(number) => Bytes::from(number.to_string()),
        ValueRef::Real(number) => Bytes::from(number.to_string()),
    };
    let attempts: i64 = row.get(3)?;
    Ok(EnvelopeRecord {
        id: row.get::<_, i64>(0)?.to_string(),
        body,
        queue: row.get(2)?,
        attempts: u32::try_from(attempts).unwrap_or(0),
    })
}

impl EnvelopeStore for SqliteEnvelopes<'_> {
    type Error = Error;

    async fn save(&mut self, encoded: &[u8], queue: &str) -> Result<String, Error> {
        save_envelope(self.0, encoded, queue)
    }

    async fn fetch_unpublished(&mut self, limit: usize) -> Result<Vec<EnvelopeRecord>, Error> {
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let mut rows = self.0.prepare_cached(table::FETCH)?;
        rows.query_map([limit], record)?.collect()
    }

    async fn mark_published(&mut self, ids: &[String]) -> Result<(), Error> {
        let ids: Vec<i64> = ids.iter().filter_map(|id| number(id)).collect();
        if ids.is_empty() {
            return Ok(());
        }
        self.0.prepare_cached(table::PUBLISHED)?.execute([Dialect::Sqlite.numbers(&ids)]).map(drop)
    }

    async fn mark_failed(&mut self, id: &str, error: &str) -> Result<(), Error> {
        let Some(id) = number(id) else { return Ok(()) };
        self.0.prepare_cached(table::FAILED)?.execute((id, error)).map(drop)
    }
}
