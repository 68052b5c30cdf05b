//! Runs rusqlite statements with driver-independent parameters and rows.

use rusqlite::types::{ToSqlOutput, ValueRef};
use rusqlite::{Connection, Row, ToSql, params_from_iter};

use crate::sql::value::{Fields, Value};

impl ToSql for Value {
    fn to_sql(&self) -> rusqlite::Result<ToSqlOutput<'_>> {
        Ok(ToSqlOutput::Borrowed(match self {
            Self::Null => ValueRef::Null,
            Self::Integer(number) => ValueRef::Integer(*number),
            Self::Text(text) => ValueRef::Text(text.as_bytes()),
            Self::Blob(bytes) => ValueRef::Blob(bytes),
        }))
    }
}

pub(super) fn query(
    connection: &Connection,
    sql: &str,
    values: Vec<Value>,
) -> rusqlite::Result<Vec<Fields>> {
    connection.prepare_cached(sql)?.query_map(params_from_iter(values), fields)?.collect()
}

pub(super) fn execute(
    connection: &Connection,
    sql: &str,
    values: Vec<Value>,
) -> rusqlite::Result<u64> {
    let changed = connection.prepare_cached(sql)?.execute(params_from_iter(values))?;
    Ok(u64::try_from(changed).unwrap_or(u64::MAX))
}

pub(super) fn fields(row: &Row<'_>) -> rusqlite::Result<Fields> {
    let values = (0..row.as_ref().column_count()).map(|at| {
        Ok(match row.get_ref(at)? {
            ValueRef::Null => Value::Null,
            ValueRef::Integer(number) => Value::Integer(number),
            ValueRef::Real(number) => Value::Text(number.to_string()),
            // SQLite does not guarantee that text is UTF-8; `Fields` checks it.
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Value::Blob(bytes.to_vec()),
        })
    });
    values.collect::<rusqlite::Result<_>>().map(Fields::new)
}
