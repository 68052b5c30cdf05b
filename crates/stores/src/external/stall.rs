//! Reads the progress of an external table, for stall detection.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::{ExternalRow, ProgressCheck, Stall, StallCause, clean_error};

use super::named_sql::NamedSql;
use super::table::{Plan, Table};

pub(crate) const CHECKING: &str = "checking the table";

impl Table {
    /// Selects a layout's first due row, with `columns` added, or runs an engine's `count`.
    pub(crate) fn progress_sql(&self, plan: &Plan, columns: &str) -> Result<Option<NamedSql>> {
        let Some(terms) = &plan.terms else { return Ok(plan.statements.count.clone()) };
        self.parse(CHECKING, &terms.first_due(columns)).map(Some)
    }

    /// Adds why the table must not be relayed, or the rows that this process could not mark.
    pub(crate) fn with_own_faults(&self, plan: &Plan, mut check: ProgressCheck) -> ProgressCheck {
        check.fault = check.fault.or_else(|| plan.stall()).or_else(|| self.unmarked().stall());
        check
    }
}

/// Reads the progress with a single query.
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) async fn check_progress(driver: &dyn super::table::Driver) -> Result<ProgressCheck> {
    let (table, mut check) = (driver.table(), ProgressCheck::default());
    let plan = super::plan::current(driver).await?;
    if let Some(sql) = table.progress_sql(&plan, "")? {
        let rows = driver.query(CHECKING, sql, Vec::new()).await;
        record_progress(&mut check, rows.map_err(|error| table.explain(error))?.first());
    }
    Ok(table.with_own_faults(&plan, check))
}

/// Records the result of [`Table::progress_sql`].
pub(crate) fn record_progress(check: &mut ProgressCheck, row: Option<&ExternalRow>) {
    let number = |name| u64::try_from(row?.integer(name).ok()??).ok();
    let pending = number("pending").unwrap_or(0);
    check.has_due = Some(pending > 0);
    check.oldest_due = number("oldest_due_ms").map(Duration::from_millis);
    let first = row.and_then(|row| row.text("first_pending").ok()?);
    check.hint = check.hint.take().or_else(|| {
        let detail = format!("row {} is next and has not been published", first.as_ref()?);
        Some(Stall::new(StallCause::Unknown, clean_error(&detail)))
    });
    check.position = first.or_else(|| check.oldest_due.is_none().then(|| pending.to_string()));
}
