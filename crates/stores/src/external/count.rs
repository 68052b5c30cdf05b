//! Counts the rows of an external table.

use sendoff_core::store::Stats;
use sendoff_core::{Error, Result};

use super::plan;
use super::sql::Reading;
use super::table::{Driver, is_transient};

pub(crate) async fn count(driver: &dyn Driver) -> Result<Stats> {
    const OPERATION: &str = "counting messages";
    let (table, plan) = (driver.table(), plan::current(driver).await?);
    let invalid =
        |why: &str| Error::invalid(OPERATION, why).subject(table.statements.name.as_str());
    let sql = plan.statements.count.clone();
    let sql = sql.ok_or_else(|| invalid("the engine has no statement `count`"))?;

    let rows = match (driver.query(OPERATION, sql, Vec::new()).await, &plan.terms) {
        // The key's expression may fail on a row that the relay has not quarantined yet.
        (Err(error), Some(terms)) if !is_transient(&error) => {
            driver.ask(OPERATION, &terms.count(Reading::Key), Vec::new()).await?
        }
        (rows, _) => rows.map_err(|error| table.explain(error))?,
    };

    let number = |name| Some(u64::try_from(rows.first()?.integer(name).ok()??).unwrap_or(0));
    let pending = number("pending")
        .ok_or_else(|| invalid("the statement `count` returns no integer column pending"))?;
    let due = plan.terms.as_ref().and(number("due")).unwrap_or(pending);
    let (quarantined, oldest_due_ms) =
        (number("quarantined").unwrap_or(0), number("oldest_due_ms"));
    let held = plan.terms.as_ref().and(number("held")).unwrap_or(0);

    Ok(Stats { pending, due, held, quarantined, oldest_due_ms, ..Stats::default() })
}
