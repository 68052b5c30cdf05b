//! Inbox administration and claims, in the SQL that SQLite and MySQL have in common.
//!
//! A store implements [`InboxTables`] and invokes [`impl_inbox_admin`] and [`impl_claim_admin`].
//! These are macros because the orphan rule forbids a blanket implementation.

pub(crate) mod admin;
pub(crate) mod claim;
pub(crate) mod guard;

pub(crate) use admin::impl_inbox_admin;
pub(crate) use claim::impl_claim_admin;
use sendoff_core::Result;

use super::value::{Fields, Value};

/// The SQL that differs between databases.
pub(crate) struct InboxSql {
    /// The current time in microseconds since 1970.
    pub(crate) now: &'static str,
    /// The keywords of an insert that skips duplicates.
    pub(crate) insert_ignore: &'static str,
    /// The upsert clause that overwrites a quarantined message and clears `requeued_at`.
    pub(crate) requarantine: &'static str,
    /// Deletes the oldest records, except those that a waiting delivery still needs: its own, its
    /// give-up handler's and that of an [early commit](guard). Parameters: cutoff, limit.
    pub(crate) sweep_records: &'static str,
    /// Deletes the oldest claims that are done or expired. Parameters: cutoff, now, limit.
    pub(crate) sweep_claims: &'static str,
}

/// A statement with its positional parameters.
pub(crate) struct Statement {
    pub(crate) sql: String,
    pub(crate) values: Vec<Value>,
}

impl Statement {
    fn new(sql: impl Into<String>, values: impl Into<Vec<Value>>) -> Self {
        Self { sql: sql.into(), values: values.into() }
    }
}

/// Runs statements on the store's own connections.
pub(crate) trait InboxTables {
    const SQL: InboxSql;

    async fn read_inbox(&self, operation: &'static str, query: Statement) -> Result<Vec<Fields>>;

    /// Runs the statements in one transaction and returns the total of affected rows.
    async fn write_inbox(&self, operation: &'static str, writes: Vec<Statement>) -> Result<u64>;
}
