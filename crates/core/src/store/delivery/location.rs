//! How to tell which database a connection reaches.

/// A query that needs no privilege, and returns the text `INSTANCE|ADDRESS|DATABASE`.
///
/// `INSTANCE` identifies the running server, however it is reached. It is empty on a standby, which
/// may belong to any primary. `ADDRESS` is only for display. On SQLite, both are empty and `DATABASE` is a path.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct LocationQuery {
    /// `postgres`, `mysql` or `sqlite`.
    pub dialect: &'static str,
    /// The query.
    pub sql: &'static str,
}

impl LocationQuery {
    /// A query in this dialect.
    #[must_use]
    pub fn new(dialect: &'static str, sql: &'static str) -> Self {
        Self { dialect, sql }
    }
}
