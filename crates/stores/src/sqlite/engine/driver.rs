//! SQLite's driver calls for external tables.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rusqlite::{Connection, Transaction, TransactionBehavior};
use sendoff_core::Result;
use sendoff_core::store::{ClaimRequest, ExternalRow, Finding};

use super::SqliteEngine;
use super::values::{bound, execute, read};
use crate::external::admin::impl_admin;
use crate::external::engine::Statements;
use crate::external::named_sql::{NamedSql, Params};
use crate::external::table::{Driver, Locked, Table, VERIFYING};
use crate::sqlite::doctor::durability;
use crate::sqlite::worker::Session;

/// How long a rehearsal waits for the write lock.
const REHEARSAL_WAIT: Duration = Duration::from_millis(300);

impl_admin!(SqliteEngine);

#[async_trait]
impl Driver for SqliteEngine {
    fn table(&self) -> &Table {
        &self.table
    }

    async fn lock<'a>(
        &'a self,
        request: &ClaimRequest,
        statements: Arc<Statements>,
        claim: (NamedSql, Params),
    ) -> Result<Option<Locked<'a>>> {
        super::claim::lock(self, request, statements, claim).await
    }

    async fn query(
        &self,
        operation: &'static str,
        sql: NamedSql,
        params: Params,
    ) -> Result<Vec<ExternalRow>> {
        let query = move |snapshot: &Connection| {
            let mut prepared = snapshot.prepare_cached(&sql.text)?;
            // Column names are case-insensitive.
            let columns = prepared.column_names().into_iter().map(str::to_lowercase).collect();
            let rows = prepared.query_map(bound(&sql, &params), |row| read(row, &columns))?;
            Ok(rows.collect::<Result<_, _>>()?)
        };
        self.admin.run(operation, move |session| session.snapshot(query)).await
    }

    async fn execute(&self, operation: &'static str, sql: NamedSql, params: Params) -> Result<u64> {
        let change = move |tx: &Connection| Ok(execute(tx, &sql, &params)?);
        self.writes.run(operation, move |session| session.transaction(change)).await
    }

    async fn rehearse(
        &self,
        change: NamedSql,
        found: NamedSql,
        params: Params,
    ) -> Result<(u64, bool)> {
        let rehearse = move |session: &Session<'_>| {
            let connection = session.connection;
            connection.busy_timeout(REHEARSAL_WAIT)?;
            let begun = Transaction::new_unchecked(connection, TransactionBehavior::Immediate);
            connection.busy_timeout(session.file.options.busy_timeout)?;
            // Dropping it rolls back.
            let tx = begun?;
            let changed = execute(&tx, &change, &params)?;
            let is_found = tx.prepare(&found.text)?.exists(bound(&found, &params))?;
            Ok((changed, is_found))
        };
        self.writes.run(VERIFYING, rehearse).await
    }

    async fn examine_server(&self) -> Result<Vec<Finding>> {
        self.admin.run(VERIFYING, |session| session.snapshot(|tx| durability(session, tx))).await
    }
}
