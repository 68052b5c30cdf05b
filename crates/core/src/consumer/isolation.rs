//! The isolation levels that a subscriber can ask for.

/// The isolation level of a handler's transaction. SQLite's transactions are always serializable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Isolation {
    /// PostgreSQL's default.
    ReadCommitted,
    /// MySQL's default.
    RepeatableRead,
    /// A transaction that conflicts with another one fails, and is retried.
    Serializable,
}
