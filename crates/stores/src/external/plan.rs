//! Fits a layout's statements to the column types of its table.

use std::sync::Arc;

use sendoff_core::store::ReadRow;
use sendoff_core::{Error, Result};

use super::catalog::{ColumnDescription, TableDescription};
use super::layout::{Kind, Layout};
use super::refusal;
use super::syntax::Syntax;
use super::table::{Driver, Plan, Table, is_transient};
use super::terms::Terms;
use super::time::TimeFormat;

const READING: &str = "reading the table's definition";

impl Table {
    pub(crate) fn of_layout(
        layout: &Layout,
        reader: impl ReadRow,
        syntax: &'static Syntax,
    ) -> Result<Self> {
        let terms = Terms::new(syntax, layout, TableDescription::default(), None);
        let refusals = refusal::of_definition(&terms);

        let plan = Plan::of(terms, false, refusals)?;
        Ok(Self::new(Arc::new(plan), Box::new(reader), syntax))
    }
}

/// The plan, unless the catalog has yet to be read for it.
pub(crate) fn known(table: &Table) -> Option<Arc<Plan>> {
    let depends_on_table = |layout: &Layout| {
        matches!(layout.kind, Kind::Mapped(_)) || layout.has_envelopes_without_source()
    };

    if table.layout.as_ref().is_some_and(depends_on_table) {
        table.bound().clone()
    } else {
        Some(Arc::clone(&table.unbound))
    }
}

pub(crate) async fn current(driver: &dyn Driver) -> Result<Arc<Plan>> {
    match known(driver.table()) {
        Some(plan) => Ok(plan),
        None => load(driver).await,
    }
}

/// Reads the catalog again.
///
/// # Errors
/// [`sendoff_core::ErrorKind::Invalid`] if the layout cannot work on the table.
pub(crate) async fn load(driver: &dyn Driver) -> Result<Arc<Plan>> {
    let table = driver.table();
    if let Some(layout) = table.layout.as_ref().filter(|one| one.has_envelopes_without_source()) {
        let terms = Terms::new(table.syntax, layout, TableDescription::default(), None);
        let refusal = Box::pin(refusal::of_envelopes(driver, &terms)).await?;
        return Ok(bind(table, Plan::of(terms, false, Vec::from_iter(refusal))?));
    }

    let Some(layout) = table.layout.as_ref().filter(|one| matches!(one.kind, Kind::Mapped(_)))
    else {
        return Ok(Arc::clone(&table.unbound));
    };
    let description = describe(driver).await?;
    if description.columns.is_empty() {
        // Its statements report what is missing.
        return Ok(Arc::clone(&table.unbound));
    }
    let mut terms = Terms::new(table.syntax, layout, description, None);
    let faults = terms.faults();
    if !faults.is_empty() {
        *table.bound() = None;
        return Err(Error::invalid("fitting the layout to its table", faults.join("; "))
            .subject(layout.table())
            .advice("change these settings in [layout]"));
    }
    let (observed, is_provisional) = observe_times(driver, &terms).await?;
    if observed.is_some() {
        terms = Terms::new(table.syntax, layout, terms.description, observed);
    }

    let mut refusals = refusal::of_definition(&terms);
    refusals.extend(Box::pin(refusal::of_queries(driver, &terms)).await?);

    Ok(bind(table, Plan::of(terms, is_provisional, refusals)?))
}

fn bind(table: &Table, plan: Plan) -> Arc<Plan> {
    let plan = Arc::new(plan);
    *table.bound() = Some(Arc::clone(&plan));
    plan
}

pub(crate) async fn describe(driver: &dyn Driver) -> Result<TableDescription> {
    let table = driver.table();
    let layout = table.layout.as_ref();
    let layout = layout.ok_or_else(|| Error::invalid(READING, "a custom engine names no table"))?;
    let [columns, indexes] = (table.syntax.catalog)(layout.table());
    let columns = driver.ask(READING, &columns, Vec::new()).await?;
    let indexes = driver.ask(READING, &indexes, Vec::new()).await?;
    Ok(TableDescription::read(table.syntax.dialect, &columns, &indexes))
}

/// The format of the table's times, if the relay needs to know it, and whether the table is empty.
async fn observe_times(driver: &dyn Driver, terms: &Terms) -> Result<(Option<TimeFormat>, bool)> {
    let mut columns = terms.stamped();
    columns.retain(|column| terms.times.is_open(column));
    if columns.is_empty() || terms.times.configured.is_some() {
        return Ok((None, false));
    }
    let needs_number = columns.iter().any(|column| column.kind.is_number());
    let is_time = |column: &&ColumnDescription| {
        column.is_named_like_a_time() && (column.kind.is_number() || terms.times.is_open(column))
    };
    columns.extend(terms.due.iter().filter_map(|due| due.column.clone()));
    columns.extend(terms.description.columns.iter().filter(is_time).cloned());
    let values: Vec<_> = columns.iter().map(|one| terms.resolver().named(&one.name).sql).collect();
    let rows = match driver.ask(READING, &terms.sample(&values), Vec::new()).await {
        Err(error) if is_transient(&error) => return Err(error),
        // The relay may not be allowed to read the other columns.
        Err(_) => return Ok((None, false)),
        Ok(rows) => rows,
    };
    let observed = (0..values.len())
        .flat_map(|at| rows.iter().filter_map(move |row| row.text(&format!("c{at}")).ok()?))
        .filter_map(|value| TimeFormat::of_value(&value))
        .find(|format| format.is_number() || !needs_number);
    Ok((observed, rows.is_empty()))
}
