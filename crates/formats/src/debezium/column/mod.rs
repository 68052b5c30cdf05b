//! PostgreSQL columns as Debezium's connector represents them.

pub(super) mod calendar;
pub(super) mod decimal;
mod encoding;
mod geometry;
mod literal;
mod time;

use std::borrow::Cow;

use sendoff_core::store::{Cell, ExternalRow, TableColumn, Unreadable};

use self::encoding::Encoding;
pub(super) use self::encoding::Modes;
use self::time::{Kind, Unit};
use super::data::{Datum, Schema, Type, Value};

#[derive(Debug)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) schema: Schema,
    encoding: Encoding,
}

impl Column {
    pub(super) fn find(
        table: &[TableColumn],
        name: &str,
        modes: &Modes,
    ) -> Result<Self, Unreadable> {
        let column = table.iter().find(|column| column.name == name);
        let column = column.ok_or_else(|| format!("the table has no column {name}"))?;
        let TableColumn { type_name, type_modifier, labels, .. } = column;
        let (mut schema, encoding) = Encoding::of(type_name, (*type_modifier, labels), modes)
            .ok_or_else(|| {
                format!("column {name} has the unsupported type {type_name}, which Debezium omits")
            })?;
        schema.optional = column.nullable;
        if let Type::Scalar(_) = schema.kind {
            schema.default =
                default(column).and_then(|text| encoding.parse(&text)).unwrap_or_default();
        }
        Ok(Self { name: name.to_owned(), schema, encoding })
    }

    pub(super) fn value<'a>(&self, row: &'a ExternalRow) -> Result<Value<'a>, Unreadable> {
        let value = row.get(&self.name).and_then(|cell| match (cell, &self.encoding) {
            (Cell::Null, _) => Some(Value::Null),
            (Cell::Integer(number), _) => Some(Value::Integer(*number)),
            (Cell::Bytes(bytes), Encoding::Binary(binary)) => Some(binary.encode(bytes[..].into())),
            (Cell::Bytes(bytes), _) => Some(Value::Bytes(bytes[..].into())),
            (Cell::Text(text), Encoding::Unchanged) => Some(text.as_str().into()),
            (Cell::Text(_), Encoding::Lost) if !self.schema.optional => Some("".into()),
            (Cell::Text(text), encoding) => {
                encoding.parse(text).filter(|value| self.schema.optional || *value != Value::Null)
            }
        });
        match value {
            // Kafka Connect substitutes the default for an explicit null.
            Some(Value::Null) => Ok(self.schema.default.clone()),
            Some(value) => Ok(value),
            None => Err(format!("column {} is missing, or its value cannot be sent", self.name)),
        }
    }

    pub(super) fn datum<'a>(&'a self, row: &'a ExternalRow) -> Result<Datum<'a>, Unreadable> {
        Ok(Datum { schema: Cow::Borrowed(&self.schema), value: self.value(row)? })
    }

    /// For a numeric `timestamp` column, how many of its units make a millisecond.
    pub(super) fn units_per_ms(&self) -> Option<i64> {
        match self.encoding {
            Encoding::Local(Kind::Timestamp, Unit::Millis) => Some(1),
            Encoding::Local(Kind::Timestamp, Unit::Micros) => Some(1_000),
            Encoding::Local(Kind::Timestamp, Unit::Nanos) => Some(1_000_000),
            _ => None,
        }
    }
}

/// The default as Debezium reads it: the expression's first literal, or a placeholder for a call.
/// It ignores the defaults of other types.
fn default(column: &TableColumn) -> Option<String> {
    let sql = column.default.as_deref().filter(|sql| !sql.starts_with("NULL::"))?;
    let placeholder = match column.type_name.as_str() {
        _ if !column.labels.is_empty() => None,
        "text" | "varchar" | "bpchar" | "xml" => Some(""),
        "json" | "jsonb" => Some("{}"),
        "uuid" => Some("00000000-0000-0000-0000-000000000000"),
        "date" | "timestamp" | "timestamptz" => Some("1970-01-01"),
        "bool" | "bit" | "varbit" | "int2" | "int4" | "int8" | "float4" | "float8" | "numeric"
        | "time" | "interval" => Some("0"),
        _ => return None,
    };
    let inner = sql.strip_prefix('(').unwrap_or(sql);
    let rest = inner.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "_.".contains(c));
    let is_call = rest.len() < inner.len() && rest.starts_with('(');
    let is_now = ["CURRENT_TIME", "CURRENT_DATE", "LOCALTIME"].iter().any(|it| sql.starts_with(it));
    if is_call || is_now {
        return placeholder.map(str::to_owned);
    }
    let Some((_, literal)) = sql.split_once('\'') else { return Some(sql.to_owned()) };
    // SQL text never contains NUL, so it can stand in for an escaped quote.
    Some(literal.replace("''", "\0").split('\'').next()?.replace('\0', "'"))
}
