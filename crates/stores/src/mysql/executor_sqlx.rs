//! Runs SQL on a transaction of sqlx 0.9.

use sendoff_core::{Error, ErrorKind};
use sqlx::mysql::{MySqlArguments, MySqlDatabaseError, MySqlRow};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, MySql, Row as _, TypeInfo, ValueRef};

use super::error::{kind_of_code, kind_of_wrapped};
use super::executor::{Executor, Row, Value};

/// Marks sqlx 0.9 in [`sendoff_core::outbox::Transaction`]. It is always inferred.
#[derive(Debug, Clone, Copy)]
pub struct Sqlx09;

/// [`super::kind_of`] for sqlx.
#[must_use]
pub fn kind_of_sqlx(error: &sqlx::Error) -> ErrorKind {
    match error {
        sqlx::Error::Encode(error) => kind_of_wrapped(error.as_ref()),
        sqlx::Error::Io(_) | sqlx::Error::Tls(_) => ErrorKind::Unreachable,
        sqlx::Error::PoolTimedOut => ErrorKind::Timeout,
        _ => code_of(error).map_or(ErrorKind::Unexpected, kind_of_code),
    }
}

fn code_of(error: &sqlx::Error) -> Option<u16> {
    error.as_database_error()?.try_downcast_ref().map(MySqlDatabaseError::number)
}

impl Executor for sqlx::Transaction<'_, MySql> {
    type Error = sqlx::Error;

    async fn query(&mut self, sql: &str, values: Vec<Value>) -> Result<Vec<Row>, Self::Error> {
        bind(sql, values)?.fetch_all(&mut **self).await?.iter().map(convert).collect()
    }

    async fn execute(&mut self, sql: &str, values: Vec<Value>) -> Result<u64, Self::Error> {
        Ok(bind(sql, values)?.execute(&mut **self).await?.rows_affected())
    }

    async fn command(&mut self, sql: &str) -> Result<(), Self::Error> {
        sqlx::Executor::execute(&mut **self, AssertSqlSafe(sql)).await.map(drop)
    }

    fn wrap(error: Error) -> Self::Error {
        sqlx::Error::Encode(Box::new(error))
    }
}

fn bind(sql: &str, values: Vec<Value>) -> sqlx::Result<Query<'static, MySql, MySqlArguments>> {
    values.into_iter().try_fold(sqlx::query(AssertSqlSafe(sql)), |query, value| match value {
        Value::NULL => Ok(query.bind(None::<Vec<u8>>)),
        Value::Bytes(bytes) => Ok(query.bind(bytes)),
        Value::Int(number) => Ok(query.bind(number)),
        Value::UInt(number) => Ok(query.bind(number)),
        Value::Double(number) => Ok(query.bind(number)),
        _ => Err(sqlx::Error::Encode("unsupported parameter type".into())),
    })
}

fn convert(row: &MySqlRow) -> sqlx::Result<Row> {
    let value = |column| {
        let raw = row.try_get_raw(column)?;
        let info = raw.type_info();
        Ok(match info.name() {
            _ if raw.is_null() => Value::NULL,
            name if name.ends_with("INT UNSIGNED") => Value::UInt(row.try_get_unchecked(column)?),
            name if name.ends_with("INT") || name == "BOOLEAN" => {
                Value::Int(row.try_get_unchecked(column)?)
            }
            _ => Value::Bytes(row.try_get_unchecked(column)?),
        })
    };
    (0..row.len()).map(value).collect::<sqlx::Result<_>>().map(Row)
}
