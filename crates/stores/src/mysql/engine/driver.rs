//! MySQL's driver calls for external tables.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::store::{ClaimRequest, ExternalRow, Finding};

use super::MySqlEngine;
use super::values::{inline, query};
use crate::external::admin::impl_admin;
use crate::external::engine::Statements;
use crate::external::named_sql::{NamedSql, Params};
use crate::external::table::{Driver, Locked, Table, VERIFYING};
use crate::mysql::connection::last;
use crate::mysql::doctor;

/// How long a rehearsal waits for a lock: the least that the server allows.
const REHEARSAL_WAIT: Duration = Duration::from_secs(1);

impl_admin!(MySqlEngine);

#[async_trait]
impl Driver for MySqlEngine {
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
        Ok(query(&mut self.connect(operation).await?, inline(&sql, &params)).await?.1)
    }

    async fn execute(&self, operation: &'static str, sql: NamedSql, params: Params) -> Result<u64> {
        let results = self.connect(operation).await?.batch(inline(&sql, &params)).await?;
        Ok(results.first().map_or(0, |result| result.affected))
    }

    async fn rehearse(
        &self,
        change: NamedSql,
        found: NamedSql,
        params: Params,
    ) -> Result<(u64, bool)> {
        let mut connection = self.connect(VERIFYING).await?;
        let both = format!("{};{}", inline(&change, &params), inline(&found, &params));
        let idle_max = self.admin.options.query_timeout;
        let [changed, rows] =
            last(connection.begin_with(idle_max, Some(REHEARSAL_WAIT), &both).await?);
        connection.rollback().await?;
        Ok((changed.affected, !rows.rows.is_empty()))
    }

    async fn examine_server(&self) -> Result<Vec<Finding>> {
        doctor::server(&mut self.connect(VERIFYING).await?, self.admin.address.as_str()).await
    }

    fn is_zone_of_url_known(&self) -> Option<String> {
        self.admin.address.time_zone().map(super::sql::is_zone_known)
    }
}
