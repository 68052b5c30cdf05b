//! Diagnostics for an external table.

use sendoff_core::Result;
use sendoff_core::store::{Finding, Stats};

use super::count::count;
use super::layout::{Layout, Sharing};
use super::table::{Description, Driver};

/// Checks the table, the statements (`verify`) and the backlog, and stops at the first failure.
pub(crate) async fn examine(
    driver: &impl Driver,
    verify: impl Future<Output = Result<()>>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(layout) = &driver.table().layout {
        match driver.describe(layout.table()).await.map(|table| check_table(layout, &table)) {
            Ok((found, true)) => findings = found,
            Ok((found, false)) => return found,
            Err(error) => {
                let next = error.what_next().unwrap_or("check the address and the server");
                return vec![Finding::failure("reachable", error.to_string(), next)];
            }
        }
    }
    if let Err(error) = verify.await {
        let next = error.what_next().unwrap_or("fix the statements or the table");
        findings.push(Finding::failure("statements", error.to_string(), next));
        return findings;
    }
    findings.push(Finding::ok("statements", "the database accepts every statement"));
    if driver.table().statements.count.is_some() {
        findings.extend(check_counts(count(driver).await));
    }
    findings.extend(driver.examine_server().await.unwrap_or_else(|error| {
        vec![Finding::failure("reachable", error.to_string(), "check the server")]
    }));
    findings
}

/// What the table lacks, and whether the relay can work on it.
fn check_table(layout: &Layout, table: &Description) -> (Vec<Finding>, bool) {
    let (name, of) = (layout.table(), layout.name());
    if !table.exists {
        let next = match of {
            "messaging" | "babelqueue" => format!("run `sendoff migrate --layout {of}`"),
            _ => "check the table's name and schema in the layout, and the search path".to_owned(),
        };
        return (vec![Finding::failure("table", format!("there is no table {name}"), next)], false);
    }
    let has = |column: &str| table.columns.iter().any(|found| found == column);
    let missing: Vec<&str> = layout.columns().into_iter().filter(|column| !has(column)).collect();
    if !missing.is_empty() {
        let found = format!("{name} has no column {}", missing.join(", "));
        let next = match of {
            "messaging" => "run `sendoff migrate --layout messaging`, which adds the columns of a \
                            quarantine to an older table"
                .to_owned(),
            _ => "add the columns, or map existing ones in the layout".to_owned(),
        };
        return (vec![Finding::failure("table", found, next)], false);
    }
    let mut findings = vec![Finding::ok("table", format!("{name} has every column"))];
    findings.extend(layout.deletion());
    findings.push(match (layout.order(), layout.sharing) {
        (None, _) => Finding::warning(
            "order",
            "no order column: order is not guaranteed",
            "if order matters, set `order` in [layout] to an increasing number or timestamp column",
        ),
        (Some(column), Sharing::Alone) => Finding::ok(
            "order",
            format!("rows are published in order of {column}, one relay at a time"),
        ),
        (Some(_), Sharing::Rows) => {
            Finding::ok("order", "relays share the rows: order is not guaranteed")
        }
    });
    findings.push(match layout.has_quarantine() {
        true => Finding::ok("quarantine", "a row that can never be published is quarantined"),
        false => Finding::warning(
            "quarantine",
            "no quarantine column: a row that can never be published blocks all others",
            "add a column, such as `quarantine_reason text`, and name it in [layout]",
        ),
    });
    let leads = |column: &str| table.indexed.iter().any(|found| found == column);
    let indexed = match layout.order() {
        None => true,
        Some(order) => leads(order) || layout.status().is_some_and(leads),
    };
    findings.push(match indexed {
        true => Finding::ok("index", "an index covers pending rows"),
        false => Finding::warning(
            "index",
            format!(
                "no index begins with {}: each claim reads the table",
                layout.order().unwrap_or_default()
            ),
            "create an index on it, over the pending rows",
        ),
    });
    (findings, true)
}

fn check_counts(counted: Result<Stats>) -> Vec<Finding> {
    let stats = match counted {
        Ok(stats) => stats,
        Err(error) => {
            let next = error.what_next().unwrap_or("check the statement `count`");
            return vec![Finding::failure("pending", error.to_string(), next)];
        }
    };
    let pending = Finding::ok("pending", format!("{} rows are pending", stats.pending));
    let quarantined = match stats.quarantined {
        0 => Finding::ok("quarantined", "nothing is quarantined"),
        count => Finding::warning(
            "quarantined",
            format!("{count} rows are quarantined"),
            "each row records its reason; fix the cause, then requeue it",
        ),
    };
    vec![pending, quarantined]
}
