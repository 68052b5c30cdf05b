//! What differs between the databases' SQL for layouts.

use super::layout::Sharing;
use crate::sql::dialect::Dialect;

/// One database's SQL. The rest uses `||` and `CAST`.
pub(crate) struct Syntax {
    pub(crate) dialect: Dialect,
    pub(crate) yes: &'static str,
    pub(crate) no: &'static str,
    /// Gives an expression a type, by its PostgreSQL name, if the database needs that.
    pub(crate) typed: fn(&str, &str) -> String,
    /// Converts an expression to `text`, `bigint` or `integer`.
    pub(crate) cast: fn(&str, &str) -> String,
    /// What precedes `FROM` when deleting from a table with the alias `t`.
    pub(crate) delete: &'static str,
    /// Truncates an error text to fit a table's column.
    pub(crate) cut: fn(&str, (&str, &str)) -> String,
    /// Milliseconds since `t.created_at`, given whether that column has a time zone.
    pub(crate) age: fn(bool) -> String,
    /// 1 if the session's time zone is UTC in both winter and summer, and otherwise 0.
    pub(crate) is_utc: &'static str,
    /// Matches any element of the array `:seq`, if the database has arrays.
    pub(crate) any_seq: Option<&'static str>,
    /// A subquery for the strings in a parameter that holds a JSON array.
    pub(crate) elements: fn(&str) -> String,
    /// Builds the `claim_row` statement.
    pub(crate) claim: fn(&Claim<'_>) -> String,
    /// The queries for a table's columns and for the columns of its indexes.
    pub(crate) catalog: fn(&str) -> [String; 2],
}

/// The parts of a claim on a table `t`.
#[allow(dead_code, reason = "each database needs only some of them")]
pub(crate) struct Claim<'a> {
    pub(crate) table: &'a str,
    /// What identifies a row.
    pub(crate) key: &'a str,
    /// What the rows are sorted by.
    pub(crate) order: &'a [String],
    pub(crate) pending: &'a str,
    pub(crate) columns: &'a str,
    /// The FROM, WHERE and ORDER BY clauses.
    pub(crate) from: &'a str,
    /// A row's size in bytes.
    pub(crate) weight: &'a str,
    pub(crate) sharing: Sharing,
}

/// Whether SQL is a column or one of the layout's expressions, and so of unknown type.
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) fn is_operand(value: &str) -> bool {
    value.starts_with("t.") || value.starts_with('(')
}
