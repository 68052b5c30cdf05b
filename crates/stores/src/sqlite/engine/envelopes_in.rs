//! Accesses the table `babelqueue_outbox` in sqlx transactions.

use std::str::Utf8Error;

use sendoff_core::store::EnvelopeRecord;
use sqlx::sqlite::SqliteRow;
use sqlx::{Error, Row, Sqlite, Transaction};

use crate::external::envelopes::{EnvelopeSql, EnvelopeTransaction, EnvelopeValue};
use crate::sql::dialect::Dialect;

use super::sql::envelopes as table;

static SQL: EnvelopeSql = EnvelopeSql {
    save: table::SAVE,
    fetch: table::FETCH,
    published: table::PUBLISHED,
    failed: table::FAILED,
    dialect: Dialect::Sqlite,
};

impl EnvelopeTransaction for Transaction<'_, Sqlite> {
    type Error = Error;

    fn sql() -> &'static EnvelopeSql {
        &SQL
    }

    /// The column accepts any type, so invalid UTF-8 is stored as a blob.
    fn no_text(_: Utf8Error) -> Option<Error> {
        None
    }

    async fn rows(
        &mut self,
        statement: &'static str,
        values: &[EnvelopeValue<'_>],
    ) -> Result<Vec<EnvelopeRecord>, Error> {
        let mut query = sqlx::query(statement);
        for value in values {
            query = match *value {
                EnvelopeValue::Text(text) => query.bind(text.to_owned()),
                EnvelopeValue::Bytes(bytes) => query.bind(bytes.to_vec()),
                EnvelopeValue::Number(number) => query.bind(number),
            };
        }
        let rows = query.fetch_all(&mut **self).await?;
        rows.iter().map(record).collect()
    }
}

fn record(row: &SqliteRow) -> Result<EnvelopeRecord, Error> {
    Ok(EnvelopeRecord {
        id: row.try_get::<i64, _>(0)?.to_string(),
        // Text or a blob.
        body: row.try_get_unchecked::<Vec<u8>, _>(1)?.into(),
        queue: row.try_get(2)?,
        attempts: u32::try_from(row.try_get::<i64, _>(3)?).unwrap_or(0),
    })
}
