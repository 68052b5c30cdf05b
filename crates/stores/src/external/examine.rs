//! Diagnostics for an external table: its definition, its statements and its backlog.

use sendoff_core::store::{Finding, Grade, Stats};
use sendoff_core::text::{counted, plural};
use sendoff_core::{Error, Result};

use super::catalog::TableDescription;
use super::count::count;
use super::layout::{Kind, Layout};
use super::operand::Operand;
use super::table::Driver;
use super::terms::Terms;
use super::{examine_rows, plan};

/// Checks the table, the statements (`verify`), the rows and the server. A table or statement that
/// does not work ends the checks.
pub(crate) async fn examine(
    driver: &dyn Driver,
    verify: impl Future<Output = Result<()>>,
) -> Vec<Finding> {
    let (table, mut findings) = (driver.table(), Vec::new());
    let mut described = None;
    if let Some(layout) = &table.layout {
        let terms = match plan::describe(driver).await {
            Ok(description) => Terms::new(table.syntax, layout, description, None),
            Err(error) => {
                return vec![failure("reachable", &error, "check the address and the server")];
            }
        };
        if let Some(missing) = missing(&terms) {
            return vec![missing];
        }
        findings.push(Finding::ok("table", format!("{} has every column", layout.table())));
        findings.extend(layout.deletion().filter(|finding| finding.grade == Grade::Ok));
        findings.extend(storage(layout, &terms.description));
        findings.extend([quarantine(&terms), index(&terms)]);
        findings.extend(key_index(&terms));
        findings.extend(quarantine_index(&terms));
        described = Some(terms.description);
    }
    if let Err(error) = verify.await {
        findings.push(failure("statements", &error, "fix the statements or the table"));
        return findings;
    }
    findings.push(Finding::ok("statements", "the database accepts every statement"));
    if let Some(description) = described {
        let examined = examine_rows::examine(driver, &description, &mut findings).await;
        findings.extend(examined.err().map(|error| failure("rows", &error, "check the layout")));
    }
    if table.statements.count.is_some() {
        findings.extend(counts(count(driver).await));
    }
    let server = driver.examine_server().await;
    findings.extend(
        server.unwrap_or_else(|error| vec![failure("reachable", &error, "check the server")]),
    );
    findings
}

fn failure(check: &'static str, error: &Error, next: &str) -> Finding {
    Finding::failure(check, error.to_string(), error.what_next().unwrap_or(next))
}

/// Reports a missing table or missing columns.
fn missing(terms: &Terms) -> Option<Finding> {
    let (name, of) = (terms.layout.table(), terms.layout.name());
    if terms.description.columns.is_empty() {
        let next = match terms.layout.kind {
            Kind::Mapped(_) => {
                "check the table's name and schema in the layout, and the search path".to_owned()
            }
            _ => format!("run `sendoff migrate --layout {of}`"),
        };
        return Some(Finding::failure("table", format!("there is no table {name}"), next));
    }
    let fixed = terms.layout.unmapped_columns().iter().map(|name| terms.resolver().named(name));
    let mut missing: Vec<String> = Vec::new();
    for operand in terms.operands().into_iter().chain(fixed) {
        let is_missing = operand.column.is_none() && !operand.is_rowid(terms.syntax.dialect);
        missing.extend(operand.name.filter(|name| is_missing && !missing.contains(name)));
    }
    let next = match terms.layout.kind {
        Kind::Messaging => {
            "run `sendoff migrate --layout messaging`, which adds the columns of a quarantine to \
             an older table"
        }
        _ => {
            "add the columns, or map existing ones in the layout; write an expression in parentheses"
        }
    };
    let found = format!("{name} has no column {}", missing.join(", "));
    (!missing.is_empty()).then(|| Finding::failure("table", found, next))
}

/// Whether the table keeps what was committed, and only that.
fn storage(layout: &Layout, description: &TableDescription) -> Option<Finding> {
    const CHECK: &str = "engine";
    let name = layout.table();
    Some(match description.storage.as_str() {
        "table" => Finding::ok(CHECK, format!("{name} is durable and transactional")),
        "view" | "foreign" => return None,
        "unlogged" => Finding::failure(
            CHECK,
            format!("{name} is unlogged: a crash empties it"),
            "have its owner run ALTER TABLE ... SET LOGGED",
        ),
        engine => Finding::failure(
            CHECK,
            format!("{name} uses {engine}, so rows of rolled-back transactions may be published"),
            "have an administrator run ALTER TABLE ... ENGINE = InnoDB",
        ),
    })
}

fn quarantine(terms: &Terms) -> Finding {
    const CHECK: &str = "quarantine";
    if !terms.state.on_quarantined.is_empty() {
        return Finding::ok(CHECK, "a row that can never be published is quarantined");
    }
    let add = "add a column, such as `quarantine_reason text`, and name it in [layout]";
    let skipped = "a row that can never be published stays pending, and is skipped and reported";
    match terms.state.status.as_ref().and_then(|status| status.unfit.as_ref()) {
        _ if terms.layout.rules.skip_unpublishable => Finding::ok(CHECK, skipped),
        Some(unfit) => Finding::warning(CHECK, format!("{unfit}: {skipped}"), add),
        None => Finding::warning(
            CHECK,
            "no quarantine column: a row that can never be published blocks all others",
            format!("{add}, or set `unpublishable = \"skip\"`"),
        ),
    }
}

fn is_indexed(terms: &Terms, operand: &Operand) -> bool {
    let column = operand.column.as_ref();
    operand.is_rowid(terms.syntax.dialect)
        || column.is_some_and(|column| terms.description.led_by(column).next().is_some())
}

fn index(terms: &Terms) -> Finding {
    let Terms { mapping, description, layout, .. } = terms;
    let Some(order) = terms.order.first() else {
        return Finding::ok(
            "index",
            "without an order, a claim takes the first rows that it finds",
        );
    };
    let marks = [&mapping.status, &mapping.published_at].map(|setting| terms.value(setting));
    let mut leaders = marks.iter().flatten().chain(&terms.due).chain([order]);
    let mut firsts = description.indexes.iter().filter_map(|index| index.columns.first());
    let is_covered = leaders.any(|operand| is_indexed(terms, operand))
        || description.indexes.iter().any(|index| index.is_partial)
        || firsts.any(|first| layout.rules.tests(first));
    if is_covered {
        return Finding::ok("index", "an index covers pending rows");
    }
    let found = format!("no index begins with {}: each claim reads the table", order.shown());
    Finding::warning("index", found, "create an index on it, over the pending rows")
}

/// Each claim reads the keys of the quarantined rows, which an index of the pending rows may omit.
fn quarantine_index(terms: &Terms) -> Option<Finding> {
    let Terms { mapping, description, layout, state, .. } = terms;
    state.holding.as_ref()?;

    let marks = [
        &mapping.status,
        &mapping.published_at,
        &mapping.quarantined_at,
        &mapping.quarantine_reason,
    ];
    let mut marks = marks.into_iter().filter_map(|setting| terms.value(setting));
    let mut firsts = description.indexes.iter().filter_map(|index| index.columns.first());
    let keeps_status = state
        .status
        .as_ref()
        .is_none_or(|status| status.words.failed.is_empty() || status.unfit.is_some());

    let is_covered = layout.deletion().is_some()
        || marks.any(|mark| is_indexed(terms, &mark))
        || firsts.any(|first| layout.rules.tests(first))
        || (keeps_status && description.indexes.iter().any(|index| index.is_partial));

    (!is_covered).then(|| {
        Finding::warning(
            "quarantine-index",
            "no index finds the quarantined rows, whose keys wait: each claim reads the table",
            "create an index on the column that marks them; it may cover only those rows",
        )
    })
}

fn key_index(terms: &Terms) -> Option<Finding> {
    let is_checked =
        matches!(terms.layout.kind, Kind::Mapped(_)) && terms.description.storage != "view";
    (is_checked && !is_indexed(terms, &terms.key)).then(|| {
        Finding::warning(
            "key",
            format!(
                "rows are found by {}, which has no index: each mark reads the table, so a large \
                 one stalls the relay",
                terms.key.shown()
            ),
            "create a unique index on it, or give the table a primary key of one column",
        )
    })
}

fn counts(stats: Result<Stats>) -> Vec<Finding> {
    let stats = match stats {
        Ok(stats) => stats,
        Err(error) => return vec![failure("pending", &error, "check the statement `count`")],
    };
    let rows = |count| format!("{} {}", counted(count, "row"), plural(count, "is", "are"));
    let pending = Finding::ok("pending", format!("{} pending", rows(stats.pending)));
    let quarantined = match stats.quarantined {
        0 => Finding::ok("quarantined", "nothing is quarantined"),
        count => Finding::warning(
            "quarantined",
            format!("{} quarantined", rows(count)),
            "each row records its reason; fix the cause, then requeue it",
        ),
    };
    vec![pending, quarantined]
}
