//! Finds the reasons not to relay a layout's table, each of which would lose or reorder messages.
//!
//! They stop claims and show as a stall. Admin commands keep working.

use sendoff_core::store::{Finding, Grade, Stall, StallCause};
use sendoff_core::{Error, Result};

use super::catalog::ValueKind;
use super::claim::decode;
use super::layout::{Layout, Sharing, is_uuid};
use super::sql::{self, Reading};
use super::table::{Driver, Plan, VERIFYING, is_transient};
use super::terms::Terms;
use crate::sql::dialect::Dialect;

const RELAYING: &str = "relaying an external table";
/// Few, because their bodies are read too.
const ENVELOPES_SAMPLED: u32 = 10;

/// The reasons that the layout and the table's definition show.
pub(crate) fn of_definition(terms: &Terms) -> Vec<Finding> {
    let unconfirmed = terms.layout.deletion().filter(|finding| finding.grade == Grade::Failure);

    [numbered_without_source(terms), unconfirmed, reused_ids(terms), missing_order(terms)]
        .into_iter()
        .flatten()
        .collect()
}

/// The reasons that only a query shows.
pub(crate) async fn of_queries(driver: &dyn Driver, terms: &Terms) -> Result<Vec<Finding>> {
    let mut refusals = Vec::new();

    if has_rows_without_source(driver, terms).await? {
        refusals.push(missing_source(&terms.layout));
    }

    let mut due = terms.due.iter().filter_map(|due| due.column.as_ref());
    let local = due.find(|column| column.kind == ValueKind::LocalTime);
    if let Some(column) = local
        && is_zone_unknown(driver, terms).await?
    {
        let found = format!(
            "{} has no time zone, and the server's may not be the application's, so rows could be \
             published hours early or late",
            column.name
        );
        let next = "set `time_zone` in [layout] to the zone that the application writes; most ORMs use UTC";
        refusals.push(Finding::failure("time-zone", found, next));
    }

    Ok(refusals)
}

/// Ids that are not UUIDs identify a message only together with a source that somebody chose.
pub(crate) fn missing_source(layout: &Layout) -> Finding {
    let found = format!(
        "no source is set and the ids of {} are not UUIDs, so its messages could be dropped as \
         duplicates of another table's",
        layout.table()
    );
    let next = format!(
        "set the top-level `source` to a name that no other table uses, or keep the identity of \
         earlier messages with `source = \"{}\"`",
        layout.name()
    );

    Finding::failure("source", found, next)
}

fn numbered_without_source(terms: &Terms) -> Option<Finding> {
    let is_numbered = terms.id.is_rowid(terms.syntax.dialect)
        || terms.id.kind().is_some_and(ValueKind::is_number);

    (is_numbered && terms.layout.has_only_default_source()).then(|| missing_source(&terms.layout))
}

/// Samples the ids of the rows that would get the default source. Each claim checks its own rows too.
async fn has_rows_without_source(driver: &dyn Driver, terms: &Terms) -> Result<bool> {
    let is_known =
        terms.id.kind() == Some(ValueKind::Uuid) || numbered_without_source(terms).is_some();
    if is_known || !terms.layout.is_source_default {
        return Ok(false);
    }

    let mut queries = vec![terms.next_ids_without_source()];
    if terms.layout.has_only_default_source() {
        queries.push(terms.sample(&[terms.id_text()]));
    }

    for query in queries {
        let rows = match driver.ask(VERIFYING, &query, Vec::new()).await {
            Err(error) if is_transient(&error) => return Err(error),
            // A missing column or a failing expression is reported elsewhere.
            rows => rows.unwrap_or_default(),
        };
        if rows.iter().filter_map(|row| row.text("c0").ok()?).any(|id| !is_uuid(&id)) {
            return Ok(true);
        }
    }

    Ok(false)
}

/// The same for BabelQueue's table, whose next rows must be decoded to find their ids.
pub(crate) async fn of_envelopes(driver: &dyn Driver, terms: &Terms) -> Result<Option<Finding>> {
    let next_rows = terms.peek("", Reading::Message, ENVELOPES_SAMPLED);
    let rows = match driver.ask(VERIFYING, &next_rows, Vec::new()).await {
        Err(error) if is_transient(&error) => return Err(error),
        // A missing column is reported elsewhere.
        rows => rows.unwrap_or_default(),
    };

    let mut messages = rows.iter().filter_map(|row| decode(row, &*driver.table().reader).ok());
    let is_ambiguous = messages.any(|message| terms.layout.is_ambiguous(&message));

    Ok(is_ambiguous.then(|| missing_source(&terms.layout)))
}

/// A new row with the id of a deleted one would be dropped as a duplicate, and then deleted too.
fn reused_ids(terms: &Terms) -> Option<Finding> {
    let dialect = terms.syntax.dialect;
    let columns = &terms.description.columns;

    let is_reused = match &terms.id.column {
        Some(id) => id.reuses_numbers,
        None if terms.id.is_rowid(dialect) && !columns.is_empty() => {
            columns.iter().all(|column| column.reuses_numbers || !column.is_serial)
        }
        None => false,
    };
    if !is_reused || terms.layout.deletion().is_none() {
        return None;
    }

    let (cause, cure) = match dialect {
        Dialect::Postgres => ("its sequence cycles or is unlogged", "alter the sequence"),
        Dialect::MySql => ("the MEMORY engine restarts its counter", "move the table to InnoDB"),
        Dialect::Sqlite => ("it has no AUTOINCREMENT", "recreate the table with AUTOINCREMENT"),
    };
    let found = format!(
        "a new row of {} can get the {} of a deleted one, because {cause}, and its message would be \
         dropped as a duplicate",
        terms.layout.table(),
        terms.id.shown()
    );
    let next = format!(
        "{cure}, or set `id` in [layout] to a column or expression that never repeats, or keep \
         the rows with `published_at`"
    );

    Some(Finding::failure("id", found, next))
}

fn missing_order(terms: &Terms) -> Option<Finding> {
    let Terms { layout, mapping, description, .. } = terms;
    let is_accepted = layout.is_unordered || layout.sharing == Sharing::Rows;
    if is_accepted || mapping.key.is_none() || mapping.order.is_some() {
        return None;
    }

    let serial = description.columns.iter().find(|column| column.is_serial);
    let counter = match (serial, terms.syntax.dialect) {
        (Some(serial), _) => serial.name.as_str(),
        (None, Dialect::Sqlite) => "rowid",
        (None, _) => "an increasing number or time",
    };
    let found = format!(
        "{} has a key but no order column, so the messages of a key could be published in any order",
        layout.table()
    );
    let next =
        format!("set `order` in [layout] to {counter}, or accept that with `order = \"none\"`");

    Some(Finding::failure("order", found, next))
}

/// Whether times without a zone would be read in the server's, although it is not UTC or the URL
/// names another.
pub(crate) async fn is_zone_unknown(driver: &dyn Driver, terms: &Terms) -> Result<bool> {
    if terms.times.zone.is_some() {
        return Ok(false);
    }

    let is_known = driver.is_zone_of_url_known().unwrap_or_else(|| terms.syntax.is_utc.to_owned());
    let rows = driver.ask(VERIFYING, &sql::select(&is_known), Vec::new()).await?;
    Ok(rows.first().is_none_or(|row| row.integer("c0") != Ok(Some(1))))
}

/// Joins the causes, and the remedies. Several are numbered, to show which belong together.
fn joined(refusals: &[Finding]) -> (String, String) {
    let mut causes = Vec::new();
    let mut remedies = Vec::new();

    for (number, refusal) in (1..).zip(refusals) {
        let label = if refusals.len() > 1 { format!("({number}) ") } else { String::new() };
        causes.push(format!("{label}{}", refusal.found));
        remedies.extend(refusal.next.as_ref().map(|next| format!("{label}{next}")));
    }

    (causes.join("; "), remedies.join("; "))
}

pub(crate) fn error(refusals: &[Finding]) -> Error {
    let (causes, remedies) = joined(refusals);

    Error::invalid(RELAYING, causes).advice(remedies)
}

impl Plan {
    /// Fails if the table must not be relayed.
    pub(crate) fn check_relaying(&self) -> Result<()> {
        if self.refusals.is_empty() { Ok(()) } else { Err(error(&self.refusals)) }
    }

    /// The same as a stall.
    pub(crate) fn stall(&self) -> Option<Stall> {
        if self.refusals.is_empty() {
            return None;
        }

        let (causes, remedies) = joined(&self.refusals);
        let mut stall = Stall::new(StallCause::Schema, causes);
        stall.advice = remedies;
        Some(stall)
    }
}
