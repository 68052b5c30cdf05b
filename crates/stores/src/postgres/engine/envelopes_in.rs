//! Accesses `babelqueue_outbox` in sqlx, diesel-async and SeaORM transactions.

use crate::external::envelopes::EnvelopeSql;
#[allow(unused_imports, reason = "where there is none of these drivers")]
use crate::external::envelopes::{EnvelopeTransaction, EnvelopeValue};
use crate::sql::dialect::Dialect;

use super::sql::envelopes as table;

#[cfg_attr(
    not(any(feature = "sqlx-0_9-postgres", feature = "diesel-async-0_9", feature = "sea-orm-2")),
    allow(dead_code, reason = "tokio-postgres and deadpool-postgres use PostgresEnvelopes")
)]
static SQL: EnvelopeSql = EnvelopeSql {
    save: table::SAVE,
    fetch: table::FETCH,
    published: table::PUBLISHED,
    failed: table::FAILED,
    dialect: Dialect::Postgres,
};

#[cfg(feature = "sqlx-0_9-postgres")]
mod with_sqlx {
    use std::str::Utf8Error;

    use sendoff_core::store::EnvelopeRecord;
    use sqlx::postgres::PgRow;
    use sqlx::{Error, Postgres, Row, Transaction};

    use super::{EnvelopeSql, EnvelopeTransaction, EnvelopeValue, SQL};

    impl EnvelopeTransaction for Transaction<'_, Postgres> {
        type Error = Error;

        fn sql() -> &'static EnvelopeSql {
            &SQL
        }

        fn no_text(error: Utf8Error) -> Option<Error> {
            Some(Error::Encode(Box::new(error)))
        }

        async fn rows(
            &mut self,
            statement: &'static str,
            values: &[EnvelopeValue<'_>],
        ) -> Result<Vec<EnvelopeRecord>, Error> {
            let mut query = sqlx::query(statement);
            for value in values {
                query = match *value {
                    EnvelopeValue::Text(text) => query.bind(text),
                    EnvelopeValue::Bytes(bytes) => query.bind(bytes),
                    EnvelopeValue::Number(number) => query.bind(number),
                };
            }
            let rows = query.fetch_all(&mut **self).await?;
            rows.iter().map(record).collect()
        }
    }

    fn record(row: &PgRow) -> Result<EnvelopeRecord, Error> {
        Ok(EnvelopeRecord {
            id: row.try_get::<i64, _>(0)?.to_string(),
            body: row.try_get::<String, _>(1)?.into(),
            queue: row.try_get(2)?,
            attempts: u32::try_from(row.try_get::<i64, _>(3)?).unwrap_or(0),
        })
    }
}

#[cfg(feature = "diesel-async-0_9")]
mod with_diesel {
    use std::str::Utf8Error;

    use diesel::result::Error;
    use diesel::sql_types::{BigInt, Binary, Text};
    use diesel::{QueryableByName, sql_query};
    use diesel_async::RunQueryDsl;
    use sendoff_core::store::EnvelopeRecord;

    use super::{EnvelopeSql, EnvelopeTransaction, EnvelopeValue, SQL};
    use crate::postgres::send::InTransaction;

    #[derive(QueryableByName)]
    struct Record {
        #[diesel(sql_type = BigInt)]
        id: i64,
        #[diesel(sql_type = Text)]
        body: String,
        #[diesel(sql_type = Text)]
        queue: String,
        #[diesel(sql_type = BigInt)]
        attempts: i64,
    }

    impl EnvelopeTransaction for InTransaction<'_> {
        type Error = Error;

        fn sql() -> &'static EnvelopeSql {
            &SQL
        }

        fn no_text(error: Utf8Error) -> Option<Error> {
            Some(Error::SerializationError(Box::new(error)))
        }

        async fn rows(
            &mut self,
            statement: &'static str,
            values: &[EnvelopeValue<'_>],
        ) -> Result<Vec<EnvelopeRecord>, Error> {
            let mut query = sql_query(statement).into_boxed::<diesel::pg::Pg>();
            for value in values {
                query = match *value {
                    EnvelopeValue::Text(text) => query.bind::<Text, _>(text.to_owned()),
                    EnvelopeValue::Bytes(bytes) => query.bind::<Binary, _>(bytes.to_vec()),
                    EnvelopeValue::Number(number) => query.bind::<BigInt, _>(number),
                };
            }
            let rows: Vec<Record> = query.load(self.connection()).await?;
            let record = |row: Record| EnvelopeRecord {
                id: row.id.to_string(),
                body: row.body.into(),
                queue: row.queue,
                attempts: u32::try_from(row.attempts).unwrap_or(0),
            };
            Ok(rows.into_iter().map(record).collect())
        }
    }
}

#[cfg(feature = "sea-orm-2")]
mod with_sea_orm {
    use std::str::Utf8Error;

    use sea_orm::{ConnectionTrait, DatabaseTransaction, DbErr, QueryResult, Statement, Value};
    use sendoff_core::store::EnvelopeRecord;

    use super::{EnvelopeSql, EnvelopeTransaction, EnvelopeValue, SQL};
    use crate::postgres::send_sea_orm::check;

    impl EnvelopeTransaction for DatabaseTransaction {
        type Error = DbErr;

        fn sql() -> &'static EnvelopeSql {
            &SQL
        }

        fn no_text(error: Utf8Error) -> Option<DbErr> {
            Some(DbErr::Custom(format!("saving an envelope: it is not UTF-8: {error}")))
        }

        /// Rejects a transaction on any database but PostgreSQL.
        async fn rows(
            &mut self,
            statement: &'static str,
            values: &[EnvelopeValue<'_>],
        ) -> Result<Vec<EnvelopeRecord>, DbErr> {
            let backend = check(self)?;
            let values = values.iter().map(|value| match *value {
                EnvelopeValue::Text(text) => Value::from(text),
                EnvelopeValue::Bytes(bytes) => Value::from(bytes),
                EnvelopeValue::Number(number) => Value::from(number),
            });
            let statement = Statement::from_sql_and_values(backend, statement, values);
            let rows = self.query_all_raw(statement).await?;
            rows.iter().map(record).collect()
        }
    }

    fn record(row: &QueryResult) -> Result<EnvelopeRecord, DbErr> {
        Ok(EnvelopeRecord {
            id: row.try_get_by_index::<i64>(0)?.to_string(),
            body: row.try_get_by_index::<String>(1)?.into(),
            queue: row.try_get_by_index(2)?,
            attempts: u32::try_from(row.try_get_by_index::<i64>(3)?).unwrap_or(0),
        })
    }
}
