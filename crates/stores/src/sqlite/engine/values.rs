//! Converts parameters and results whose types only SQLite knows.

use std::sync::Arc;

use rusqlite::types::{ToSqlOutput, ValueRef};
use rusqlite::{Connection, Row, params_from_iter};
use sendoff_core::store::{Cell, ExternalRow};

use crate::external::named_sql::{NamedSql, Params};

pub(super) fn execute(tx: &Connection, sql: &NamedSql, params: &Params) -> rusqlite::Result<u64> {
    Ok(tx.prepare_cached(&sql.text)?.execute(bound(sql, params))? as u64)
}

pub(super) fn bound<'a>(sql: &'a NamedSql, params: &'a Params) -> impl rusqlite::Params {
    params_from_iter(sql.bind(params).map(|cell| {
        ToSqlOutput::Borrowed(match cell {
            Cell::Null => ValueRef::Null,
            Cell::Integer(number) => ValueRef::Integer(*number),
            Cell::Text(text) => ValueRef::Text(text.as_bytes()),
            Cell::Bytes(bytes) => ValueRef::Blob(bytes),
        })
    }))
}

pub(super) fn read(row: &Row<'_>, columns: &Arc<[String]>) -> Result<ExternalRow, rusqlite::Error> {
    let cell = |at: usize| -> Result<Cell, rusqlite::Error> {
        let text = |bytes: &[u8]| match std::str::from_utf8(bytes) {
            Ok(text) => Cell::Text(text.to_owned()),
            Err(_) => Cell::Bytes(bytes::Bytes::copy_from_slice(bytes)),
        };
        Ok(match row.get_ref(at)? {
            ValueRef::Null => Cell::Null,
            ValueRef::Integer(number) => Cell::Integer(number),
            ValueRef::Real(number) => Cell::Text(number.to_string()),
            ValueRef::Text(bytes) => text(bytes),
            ValueRef::Blob(bytes) => Cell::Bytes(bytes::Bytes::copy_from_slice(bytes)),
        })
    };
    let cells: Result<Vec<Cell>, _> = (0..columns.len()).map(cell).collect();
    Ok(ExternalRow::new(Arc::clone(columns), cells?))
}
