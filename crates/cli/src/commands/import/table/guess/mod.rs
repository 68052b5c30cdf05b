//! Guesses a layout from a table's description. A guess that could lose or repeat messages becomes
//! a question instead.

mod due;
mod finished;
mod ignored;
mod marks;
mod message;
mod order;
mod order_check;
mod progress;
mod status;
#[cfg(test)]
mod tests;
mod words;

use std::collections::BTreeMap;

use sendoff_stores::{Layout, TimeFormat, ValueKind};

use super::column::{Column, day, instant, is_blank};
use super::dialect::{Dialect, setting_name};
use super::draft::{Draft, Proposal, Refusal};
use super::names::{self, squashed, suggests_time};
use super::survey::Survey;

/// The most values of one column that a question lists.
const VALUES_SHOWN: usize = 8;

/// Proposes a layout. The settings in `given` replace guesses.
pub(super) fn layout(
    survey: &Survey,
    given: &BTreeMap<String, String>,
) -> Result<Proposal, Refusal> {
    let mut draft = Draft::new(survey, given);
    draft.set("name", "custom", "");
    draft.set("table", survey.qualified(setting_name), "");
    let id = message::id(&mut draft)?;
    let body = message::body(&mut draft)?;
    let marks = marks::guess(&mut draft)?;
    let order = order::guess(&mut draft, id);
    marks::filter(&mut draft, &marks);
    finished::guess(&mut draft, &marks, order);
    message::fields(&mut draft, body)?;
    message::note_missing_key(&mut draft);
    due::guess(&mut draft);
    let written = [marks.published_at, marks.quarantine, marks.failed_at];
    note_time_zone(&mut draft, &Vec::from_iter(written.into_iter().flatten()), "written");
    order::ties(&mut draft, order, id);
    let rows = marks.rows(&draft);
    if let Some(order) = order {
        order_check::check(&mut draft, order, &marks, &rows);
    }
    ignored::account(&mut draft, &marks, &rows);
    draft.proposal.pending = marks.pending(&draft);
    order::index(&mut draft, &marks, order);
    order::quarantine_index(&mut draft, &marks);
    if survey.rows() == 0 {
        draft.proposal.note("The table is empty, so every guess rests on names and types alone.");
    }
    for built_in in [Layout::messaging(), Layout::babelqueue()] {
        if built_in.table() == survey.name {
            let name = built_in.name();
            draft.proposal.note(format!("`--layout {name}` reads this table without a mapping."));
        }
    }
    let unused = draft.unused().into_iter().map(|column| column.name.clone()).collect();
    Ok(Proposal { unused, ..draft.proposal })
}

fn is_text(column: &Column) -> bool {
    column.kind == ValueKind::Text
}

/// Whether the column holds times, perhaps as numbers or text.
fn is_time(column: &Column) -> bool {
    if column.has_time_type() || !(column.is_number() || is_text(column)) {
        return column.has_time_type();
    }
    let mut values = column.present().filter(|value| !is_blank(value)).peekable();
    match values.peek() {
        None => suggests_time(&column.name),
        // Small numbers are counts or flags.
        Some(_) => values.all(|value| value.len() >= 9 && TimeFormat::of_value(value).is_some()),
    }
}

/// Whether the column holds any times, even as bytes or among other values.
fn has_times(column: &Column) -> bool {
    let name = &column.name;
    let is_named = suggests_time(name) || names::DUE.has(name) || names::suggests_delay(name);
    // An id can be as large as a time.
    let is_id = column.is_number() && squashed(name).ends_with("id");
    let mut times = column.present().filter(|value| instant(value).is_some());
    (is_time(column) && !is_id) || times.any(|value| is_named || day(value).is_some())
}

fn note_time_zone(draft: &mut Draft<'_>, columns: &[&Column], verb: &str) {
    if let Some(local) = columns.iter().find(|column| column.kind == ValueKind::LocalTime)
        && draft.survey.dialect != Dialect::Sqlite
        && draft.given("time_zone").is_none()
    {
        draft.proposal.note(format!(
            "{} is {verb} in the server's time zone. If your application writes another, such as \
             UTC, set `time_zone`.",
            local.name
        ));
    }
}

fn listed(columns: &[&Column], conjunction: &str) -> String {
    let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
    names.join(&format!(" {conjunction} "))
}
