//! Runs statements with the parameters and rows of the code shared with SQLite.

use super::executor::{self, Executor, Row};
use crate::sql::value::{Fields, Value};

pub(super) async fn query<E: Executor>(
    executor: &mut E,
    sql: &str,
    values: impl Into<Vec<Value>>,
) -> Result<Vec<Fields>, E::Error> {
    Ok(executor.query(sql, parameters(values.into())).await?.into_iter().map(fields).collect())
}

pub(super) async fn execute<E: Executor>(
    executor: &mut E,
    sql: &str,
    values: impl Into<Vec<Value>>,
) -> Result<u64, E::Error> {
    executor.execute(sql, parameters(values.into())).await
}

/// The bytes that these values add to a packet, at most.
pub(super) fn size(values: &[Value]) -> usize {
    let sizes = values.iter().map(|value| match value {
        Value::Text(text) => text.len(),
        Value::Blob(bytes) => bytes.len(),
        Value::Null | Value::Integer(_) => 0,
    });
    sizes.map(|bytes| bytes + 12).sum()
}

fn parameters(values: Vec<Value>) -> Vec<executor::Value> {
    let values = values.into_iter().map(|value| match value {
        Value::Null => executor::Value::NULL,
        Value::Integer(number) => number.into(),
        Value::Text(text) => text.into(),
        Value::Blob(bytes) => bytes.into(),
    });
    values.collect()
}

pub(super) fn fields(row: Row) -> Fields {
    let values = row.0.into_iter().map(|value| match value {
        executor::Value::NULL => Value::Null,
        executor::Value::Int(number) => Value::Integer(number),
        executor::Value::UInt(number) => {
            i64::try_from(number).map_or_else(|_| Value::Text(number.to_string()), Value::Integer)
        }
        executor::Value::Bytes(bytes) => Value::Blob(bytes),
        other => Value::text(other.as_sql(true).trim_matches('\'')),
    });
    Fields::new(values.collect())
}
