//! Keeps a connection from planning with statistics on Sendoff's tables.
//!
//! An application's `ANALYZE` or `PRAGMA optimize` usually finds a queue almost empty. SQLite then
//! prefers a scan even to a lookup by primary key, however large the backlog has become.

use std::time::Duration;

use rusqlite::{Connection, Result, Transaction, TransactionBehavior};

use super::error::is_busy;
use super::sql::statistics as sql;

/// Belongs to one connection.
#[derive(Debug, Default)]
pub(super) struct Statistics {
    /// The schema version at the last check. A connection loads statistics only with a new schema.
    checked_version: Option<i64>,
}

impl Statistics {
    /// Call it between transactions. It never waits: if the file is locked, the next call tries again.
    pub(super) fn ignore(&mut self, connection: &Connection, busy_timeout: Duration) -> Result<()> {
        if !connection.is_autocommit() {
            return Ok(());
        }
        connection.busy_timeout(Duration::ZERO)?;
        if let Err(error) = self.check(connection) {
            tracing::debug!(%error, "failed to ignore the planner's statistics");
        }
        connection.busy_timeout(busy_timeout)
    }

    fn check(&mut self, connection: &Connection) -> Result<()> {
        let version =
            connection.prepare_cached("PRAGMA schema_version")?.query_row([], |row| row.get(0))?;
        if self.checked_version == Some(version) {
            return Ok(());
        }
        let reloaded = reload_without_ours(connection);
        // Other errors, such as a read-only file, would only repeat.
        if !reloaded.as_ref().is_err_and(is_busy) {
            self.checked_version = Some(version);
        }
        reloaded
    }
}

fn reload_without_ours(connection: &Connection) -> Result<()> {
    let mut deletes = String::new();
    for table in sql::TABLES {
        if connection.prepare(sql::TABLE_EXISTS)?.exists([table])?
            && connection.prepare(&sql::find_ours(table))?.exists([])?
        {
            deletes += &sql::delete_ours(table);
        }
    }
    if deletes.is_empty() {
        return Ok(());
    }
    let is_query_only: bool =
        connection.pragma_query_value(None, "query_only", |row| row.get(0))?;
    connection.pragma_update(None, "query_only", false)?;
    // The connection keeps what it has loaded after the rollback, so the file does not change.
    let reloaded =
        Transaction::new_unchecked(connection, TransactionBehavior::Immediate).and_then(|tx| {
            tx.execute_batch(&deletes)?;
            tx.execute_batch(sql::RELOAD)?;
            tx.rollback()
        });
    connection.pragma_update(None, "query_only", is_query_only)?;
    reloaded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_statistics_are_ignored_and_the_file_keeps_them() {
        let folder = tempfile::tempdir().unwrap();
        let [application, ours] =
            [(); 2].map(|()| Connection::open(folder.path().join("db")).unwrap());
        for table in ["sendoff_queue", "orders"] {
            let sql = format!(
                "CREATE TABLE {table} (seq INTEGER PRIMARY KEY); INSERT INTO {table} VALUES (1); ANALYZE"
            );
            application.execute_batch(&sql).unwrap();
        }
        ours.execute_batch("PRAGMA query_only = true").unwrap();
        let scans = |table: &str| {
            let sql = format!(
                "EXPLAIN QUERY PLAN SELECT * FROM {table} WHERE seq IN (SELECT value FROM json_each('[]'))"
            );
            ours.query_row(&sql, [], |row| row.get::<_, String>(3)).unwrap().starts_with("SCAN")
        };
        let mut statistics = Statistics::default();
        for (change, is_locked) in
            [("BEGIN IMMEDIATE", true), ("COMMIT", false), ("DROP TABLE sqlite_stat4", false)]
        {
            application.execute_batch(change).unwrap();
            statistics.ignore(&ours, Duration::ZERO).unwrap();
            assert_eq!((scans("sendoff_queue"), scans("orders")), (is_locked, true), "{change}");
            assert_eq!(
                ours.query_row("SELECT count(*) FROM sqlite_stat1", [], |row| row.get(0)),
                Ok(2)
            );
            assert_eq!(ours.pragma_query_value(None, "query_only", |row| row.get(0)), Ok(true));
        }
    }
}
