//! The admin API of an external table. Operations fail if the table lacks the columns they need.

use async_trait::async_trait;
use sendoff_core::store::{Cell, ExternalRow, Unreadable};
use sendoff_core::{Error, Result};
use serde::Serialize;

use super::named_sql::{NamedSql, Params};
use super::plan;
use super::sql::admin::AdminSql;
use super::table::{Driver, Table};

/// A row of an external table. A field is `None` if the table has no such column. Times are in the
/// database's text format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TableRow {
    /// The row's identifier in the table.
    pub seq: String,
    /// The message's id.
    pub id: String,
    /// The message's source.
    pub source: Option<String>,
    /// The message's topic or queue.
    pub topic: Option<String>,
    /// `pending`, `published`, `quarantined`, or `hidden` if it is none of these.
    pub state: String,
    /// The number of failed publish attempts.
    pub attempts: Option<i64>,
    /// The last error.
    pub error: Option<String>,
    /// When the row last failed or was quarantined.
    pub failed_at: Option<String>,
    /// When it was published.
    pub published_at: Option<String>,
}

/// Selects rows of an external table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableQuery {
    /// Quarantined rows, up to the given limit.
    Quarantined(u32),
    /// Pending rows that have failed, up to the limit. Empty if the table does not record failures.
    Failing(u32),
    /// The rows with this id.
    Id(TableId),
}

/// Identifies a message by id and, if the table has one, by source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableId {
    /// The event's id in `messaging_outbox`, and the row's id in other tables.
    pub id: String,
    /// The source, or `None` to match any.
    pub source: Option<String>,
}

/// Admin operations on an external table. [`crate::postgres::PostgresEngine`] and
/// [`crate::sqlite::SqliteEngine`] support them if they were created from a layout.
#[async_trait]
pub trait TableAdmin: std::fmt::Debug + Send + Sync + 'static {
    /// Returns the selected rows in the table's order.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if the table lacks a column that the request needs, or
    /// a database error.
    async fn table_rows(&self, query: &TableQuery) -> Result<Vec<TableRow>>;

    /// Requeues the given quarantined message, or all of them. Returns the number of rows.
    ///
    /// # Errors
    /// As for [`TableAdmin::table_rows`].
    async fn table_requeue(&self, which: Option<&TableId>) -> Result<u64>;

    /// Deletes the given quarantined message, or all of them. Returns the number of rows.
    ///
    /// # Errors
    /// As for [`TableAdmin::table_rows`].
    async fn table_discard(&self, which: Option<&TableId>) -> Result<u64>;
}

/// Implements `ExternalTable`, [`TableAdmin`] and `Doctor` for an engine that implements [`Driver`].
macro_rules! impl_admin {
    ($engine:ty) => {
        const _: () = {
            use sendoff_core::store::{Doctor, ExternalRow, Finding, doctor::Limits};
            use $crate::external::admin::{self, TableAdmin, TableId, TableQuery, TableRow};
            use $crate::external::catalog::TableDescription;
            use $crate::external::hidden::{self, HiddenRows};
            use $crate::external::preview::{self, TablePreview};

            #[async_trait::async_trait]
            impl TableAdmin for $engine {
                async fn table_rows(&self, query: &TableQuery) -> Result<Vec<TableRow>> {
                    admin::rows(self, query).await
                }

                async fn table_requeue(&self, which: Option<&TableId>) -> Result<u64> {
                    admin::change(self, which, |sql| sql.requeue).await
                }

                async fn table_discard(&self, which: Option<&TableId>) -> Result<u64> {
                    admin::change(self, which, |sql| Some(sql.discard)).await
                }
            }

            #[async_trait::async_trait]
            impl $crate::ExternalTable for $engine {
                async fn check_table(&self) -> Result<()> {
                    self.verify().await
                }

                async fn check_relaying(&self) -> Result<()> {
                    $crate::external::plan::current(self).await?.check_relaying()
                }

                async fn create_table(&self) -> Result<()> {
                    self.migrate().await
                }

                async fn drop_table(&self) -> Result<()> {
                    self.migrate_down().await
                }

                async fn preview(&self, rows_max: u32) -> Result<TablePreview> {
                    preview::preview(self, rows_max).await
                }

                async fn hidden_rows(
                    &self,
                    previous: Option<&HiddenRows>,
                    time_max: std::time::Duration,
                ) -> Result<HiddenRows> {
                    hidden::search(self, previous, time_max).await
                }

                async fn describe_table(&self) -> Result<TableDescription> {
                    $crate::external::plan::describe(self).await
                }

                async fn select(&self, sql: &str) -> Result<Vec<ExternalRow>> {
                    self.ask("reading an external table", sql, Vec::new()).await
                }
            }

            #[async_trait::async_trait]
            impl Doctor for $engine {
                async fn examine(&self, _: &Limits) -> Vec<Finding> {
                    $crate::external::examine::examine(self, self.verify()).await
                }
            }
        };
    };
}
pub(crate) use impl_admin;

/// The most rows returned for one id.
const OF_ONE_ID: u32 = 100;

pub(crate) async fn rows(driver: &dyn Driver, query: &TableQuery) -> Result<Vec<TableRow>> {
    const OPERATION: &str = "reading an external table";
    let table = driver.table();
    let sql = admin_sql(OPERATION, driver, matches!(query, TableQuery::Quarantined(_))).await?;
    let (sql, which, rows_max) = match query {
        TableQuery::Quarantined(rows_max) => (Some(sql.quarantined), None, *rows_max),
        TableQuery::Failing(rows_max) => (sql.failing, None, *rows_max),
        TableQuery::Id(id) => (Some(sql.find), Some(id), OF_ONE_ID),
    };
    let Some(sql) = sql else { return Ok(Vec::new()) };
    let (sql, mut params) = prepare(OPERATION, table, &sql, which)?;
    params.push(("rows_max", Cell::Integer(rows_max.into())));
    let rows = driver.query(OPERATION, sql, params).await.map_err(|e| table.explain(e))?;
    rows.iter().map(|row| decode(row).map_err(|why| Error::invalid(OPERATION, why))).collect()
}

/// Runs the statement that `pick` selects on quarantined rows.
pub(crate) async fn change(
    driver: &dyn Driver,
    which: Option<&TableId>,
    pick: fn(AdminSql) -> Option<String>,
) -> Result<u64> {
    const OPERATION: &str = "changing quarantined rows";
    let table = driver.table();
    let sql = pick(admin_sql(OPERATION, driver, true).await?).ok_or_else(|| {
        Error::invalid(OPERATION, "the layout does not say how to requeue a row")
            .advice("set `on_requeued` in [layout]")
    })?;
    let (sql, params) = prepare(OPERATION, table, &sql, which)?;
    driver.execute(OPERATION, sql, params).await.map_err(|e| table.explain(e))
}

fn decode(row: &ExternalRow) -> Result<TableRow, Unreadable> {
    Ok(TableRow {
        seq: row.some_text("seq")?,
        id: row.some_text("id")?,
        source: row.text("source")?,
        topic: row.text("topic")?,
        state: row.some_text("state")?,
        attempts: row.integer("attempts")?,
        error: row.text("error")?,
        failed_at: row.text("failed_at")?,
        published_at: row.text("published_at")?,
    })
}

fn prepare(
    operation: &'static str,
    table: &Table,
    sql: &str,
    which: Option<&TableId>,
) -> Result<(NamedSql, Params)> {
    let source = which.and_then(|which| which.source.clone());
    if let Some(layout) = &table.layout
        && source.is_some()
        && !layout.has_source()
    {
        return Err(Error::invalid(operation, "the table has no column for sources")
            .subject(layout.table())
            .advice("select the row by its id alone"));
    }
    let sql = table.parse(operation, sql)?;
    let id = which.map_or(Cell::Null, |which| Cell::Text(which.id.clone()));
    Ok((sql, vec![("id", id), ("source", source.map_or(Cell::Null, Cell::Text))]))
}

/// Reads the catalog each time, since a stale column type could select the wrong rows.
async fn admin_sql(
    operation: &'static str,
    driver: &dyn Driver,
    quarantine: bool,
) -> Result<AdminSql> {
    let plan = plan::load(driver).await?;
    let Some(terms) = &plan.terms else {
        return Err(Error::invalid(operation, "a custom engine has no admin statements")
            .advice("query the table directly"));
    };
    let layout = &terms.layout;
    if quarantine && !layout.has_quarantine() {
        let advice = "a row that can never be published blocks the others; fix or delete it, or set \
                      status, quarantined_at or quarantine_reason in [layout]";
        return Err(Error::invalid(operation, "the table has no quarantine column")
            .subject(layout.table())
            .advice(advice));
    }
    Ok(AdminSql::of(terms))
}
