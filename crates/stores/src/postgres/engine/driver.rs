//! PostgreSQL's driver calls for external tables.

use std::sync::Arc;

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::store::{ClaimRequest, ExternalRow, Finding};

use super::wire::{execute, query, read_all};
use super::{PostgresEngine, sql};
use crate::external::admin::impl_admin;
use crate::external::engine::Statements;
use crate::external::named_sql::{NamedSql, Params};
use crate::external::table::{Driver, Locked, Table, VERIFYING};
use crate::postgres::server::examine_server;
use crate::postgres::sql::{COMMIT, ROLLBACK};

impl_admin!(PostgresEngine);

#[async_trait]
impl Driver for PostgresEngine {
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
        let call = async {
            let mut checkout = self.admin.checkout(operation).await?;
            checkout.command(&checkout.begin()).await?;
            let rows = query(checkout.client(), &sql, &params).await;
            let result = rows.and_then(|rows| rows.iter().map(read_all).collect());
            let result = result.map_err(|error| checkout.failed(error))?;
            checkout.forget_types().await.map_err(|error| checkout.failed(error))?;
            checkout.command(COMMIT).await?;
            checkout.keep();
            Ok(result)
        };
        self.admin.bounded(operation, call).await
    }

    async fn execute(&self, operation: &'static str, sql: NamedSql, params: Params) -> Result<u64> {
        let call = async {
            let checkout = self.admin.checkout(operation).await?;
            let result = checkout.autocommit(execute(checkout.client(), &sql, &params)).await;
            let result = result.map_err(|error| checkout.failed(error))?;
            checkout.keep();
            Ok(result)
        };
        self.admin.bounded(operation, call).await
    }

    async fn rehearse(
        &self,
        change: NamedSql,
        found: NamedSql,
        params: Params,
    ) -> Result<(u64, bool)> {
        let call = async {
            let mut checkout = self.admin.checkout(VERIFYING).await?;
            checkout.command(&format!("{}; {}", checkout.begin(), sql::REHEARSAL)).await?;
            let changed = execute(checkout.client(), &change, &params).await;
            let changed = changed.map_err(|error| checkout.failed(error))?;
            let rows = query(checkout.client(), &found, &params).await;
            let is_found = !rows.map_err(|error| checkout.failed(error))?.is_empty();
            checkout.forget_types().await.map_err(|error| checkout.failed(error))?;
            checkout.command(ROLLBACK).await?;
            checkout.keep();
            Ok((changed, is_found))
        };
        self.admin.bounded(VERIFYING, call).await
    }

    async fn examine_server(&self) -> Result<Vec<Finding>> {
        let mut findings = examine_server(&self.admin, &self.connector).await?;
        let Some(terms) = &self.table.unbound.terms else { return Ok(findings) };
        let sql = sql::unordered_sequences(terms.layout.table());
        for row in self.ask(VERIFYING, &sql, Vec::new()).await? {
            let [column, name] = ["name", "sequence"].map(|name| row.text(name).ok().flatten());
            if let Some(name) =
                name.filter(|_| terms.order.iter().any(|order| order.name == column))
            {
                findings.push(Finding::failure(
                    "sequence",
                    format!(
                        "the sequence {name} caches, cycles or counts down, which breaks order"
                    ),
                    format!("set it to CACHE 1 INCREMENT 1 NO CYCLE with ALTER SEQUENCE {name}"),
                ));
            }
        }
        Ok(findings)
    }
}
