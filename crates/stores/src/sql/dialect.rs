//! Names the SQL databases, for the code that builds statements for more than one.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(dead_code, reason = "each database has a feature")]
pub(crate) enum Dialect {
    Postgres,
    MySql,
    Sqlite,
}
