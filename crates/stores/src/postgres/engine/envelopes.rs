//! Accesses the `babelqueue_outbox` table as the BabelQueue SDKs do.

use bytes::Bytes;
use sendoff_core::store::{EnvelopeRecord, EnvelopeStore};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Error, GenericClient, Row};

use super::sql::envelopes as table;
use crate::external::envelopes::number;
use crate::sql::dialect::Dialect;

/// The BabelQueue SDKs' `OutboxStore` on its documented table, using your transaction or client.
///
/// In a transaction, saved rows become visible at commit. Fetched rows stay locked until then, and
/// other relays skip them (`FOR UPDATE SKIP LOCKED`). On a client, each statement commits by
/// itself, so nothing stays locked. Rows written by the PHP or Python SDKs are treated alike.
///
/// ```no_run
/// use sendoff_core::store::EnvelopeStore;
/// use sendoff_stores::postgres::PostgresEnvelopes;
/// # async fn place(client: &mut tokio_postgres::Client) -> Result<(), tokio_postgres::Error> {
/// let transaction = client.transaction().await?;
/// // ... your own rows ...
/// PostgresEnvelopes::new(&transaction).save(br#"{"job":"urn:babel:orders:created"}"#, "orders").await?;
/// transaction.commit().await
/// # }
/// ```
#[derive(Debug)]
pub struct PostgresEnvelopes<'a, C>(&'a C);

impl<'a, C: GenericClient + Sync> PostgresEnvelopes<'a, C> {
    /// Accesses the table through this transaction or client.
    pub fn new(client: &'a C) -> Self {
        Self(client)
    }
}

fn record(row: &Row) -> Result<EnvelopeRecord, Error> {
    let attempts: i64 = row.try_get(3)?;
    Ok(EnvelopeRecord {
        id: row.try_get::<_, i64>(0)?.to_string(),
        body: Bytes::from(row.try_get::<_, String>(1)?),
        queue: row.try_get(2)?,
        attempts: u32::try_from(attempts).unwrap_or(0),
    })
}

impl<C: GenericClient + Sync> EnvelopeStore for PostgresEnvelopes<'_, C> {
    type Error = Error;

    /// The column is text, so the server rejects bytes that are not valid text.
    async fn save(&mut self, encoded: &[u8], queue: &str) -> Result<String, Error> {
        let body = Verbatim(encoded);
        let params: [(&(dyn ToSql + Sync), Type); 2] = [(&queue, Type::TEXT), (&body, Type::TEXT)];
        let rows = self.0.query_typed(table::SAVE, &params).await?;
        let row = rows.first().map(|row| row.try_get::<_, i64>(0)).transpose()?;
        Ok(row.unwrap_or_default().to_string())
    }

    async fn fetch_unpublished(&mut self, limit: usize) -> Result<Vec<EnvelopeRecord>, Error> {
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let rows = self.0.query_typed(table::FETCH, &[(&limit, Type::INT8)]).await?;
        rows.iter().map(record).collect()
    }

    async fn mark_published(&mut self, ids: &[String]) -> Result<(), Error> {
        let ids: Vec<i64> = ids.iter().filter_map(|id| number(id)).collect();
        if ids.is_empty() {
            return Ok(());
        }
        let ids = Dialect::Postgres.numbers(&ids);
        self.0.query_typed(table::PUBLISHED, &[(&ids, Type::TEXT)]).await.map(drop)
    }

    async fn mark_failed(&mut self, id: &str, error: &str) -> Result<(), Error> {
        let Some(id) = number(id) else { return Ok(()) };
        let error = error.replace('\0', " ");
        let params: [(&(dyn ToSql + Sync), Type); 2] = [(&id, Type::INT8), (&error, Type::TEXT)];
        self.0.query_typed(table::FAILED, &params).await.map(drop)
    }
}

/// Bytes sent as `text` without validation.
#[derive(Debug)]
struct Verbatim<'a>(&'a [u8]);

impl ToSql for Verbatim<'_> {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut bytes::BytesMut,
    ) -> Result<tokio_postgres::types::IsNull, Box<dyn std::error::Error + Sync + Send>> {
        out.extend_from_slice(self.0);
        Ok(tokio_postgres::types::IsNull::No)
    }

    fn accepts(ty: &Type) -> bool {
        *ty == Type::TEXT
    }

    tokio_postgres::types::to_sql_checked!();
}
