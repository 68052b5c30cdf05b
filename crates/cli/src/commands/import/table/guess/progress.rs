//! Recognizes a table whose readers record their progress in another one.

use super::super::column::Column;
use super::super::draft::{Draft, Refusal};
use super::super::names::{self, squashed};
use super::super::survey::{Neighbor, Survey};

/// A column of another table that says how far this one has been read.
struct Tracker<'a> {
    table: &'a Neighbor,
    position: &'a str,
    /// The column of this table that the position refers to.
    counter: &'a Column,
}

/// Leaves out the rows that an outbox's state table records as delivered, and refuses a log.
pub(super) fn guess(draft: &mut Draft<'_>) -> Result<(), Refusal> {
    let survey = draft.survey;
    let trackers = trackers(survey);
    if let Some((tracker, link)) = trackers.iter().find_map(|one| Some((one, link(survey, one)?))) {
        skip_delivered(draft, tracker, link);
        return Ok(());
    }
    let Some(Tracker { table, position, .. }) = trackers.first() else { return Ok(()) };
    Err(Refusal::new(
        format!(
            "no column marks published rows, and progress appears to be kept in another table \
             ({}.{position}), which Sendoff neither reads nor updates",
            table.name
        ),
        format!(
            "add a mark with `{}`, set it on the rows that were delivered, and import again",
            draft.add_mark()
        ),
    ))
}

fn trackers(survey: &Survey) -> Vec<Tracker<'_>> {
    let is_counter =
        |one: &&Column| one.is_integer() && (one.is_serial || names::COUNTER.has(&one.name));
    let (own, mut found) = (squashed(&survey.name), Vec::new());
    for table in &survey.neighbors {
        let name = squashed(&table.name);
        let is_related = name.chars().zip(own.chars()).take_while(|(a, b)| a == b).count() >= 5;
        let is_tracker =
            ["offset", "position", "checkpoint", "cursor"].iter().any(|word| name.contains(word));
        for position in table.columns.iter().filter(|column| !is_outbox_id(column)) {
            let column = squashed(position);
            let is_tracked = |counter: &&Column| {
                let counter = squashed(&counter.name);
                // Another outbox has a column of the very same name.
                let is_named = column != counter && column.contains(&counter);
                (is_related && is_tracker) || (is_named && (is_related || counter.len() > 3))
            };
            let counter = survey.columns.iter().filter(is_counter).find(is_tracked);
            found.extend(counter.map(|counter| Tracker { table, position, counter }));
        }
    }
    found
}

fn is_outbox_id(name: &str) -> bool {
    squashed(name) == "outboxid"
}

/// The column that ties a row to its state. Each row then has one reader, unlike those of a log.
fn link<'a>(survey: &'a Survey, tracker: &Tracker<'_>) -> Option<&'a Column> {
    let is_shared = |column: &&Column| tracker.table.columns.contains(&column.name);
    survey.columns.iter().filter(is_shared).find(|column| is_outbox_id(&column.name))
}

fn skip_delivered(draft: &mut Draft<'_>, tracker: &Tracker<'_>, link: &Column) {
    let (survey, Tracker { table, position, counter }) = (draft.survey, tracker);
    let name = |name: &str| survey.dialect.name(name);
    let (states, id) = (survey.in_schema(&table.name, name), name(&link.name));
    let filter = format!(
        "t.{id} IS NOT NULL AND NOT EXISTS \
         (SELECT 1 FROM {states} s WHERE s.{id} = t.{id} AND s.{} >= t.{})",
        name(position),
        name(&counter.name)
    );
    let why = format!(
        "Leaves out the rows that {}.{position} records as delivered, and those with no {}, which \
         the application delivers in another way.",
        table.name, link.name
    );
    draft.set("filter", filter, why);
    draft.suggest(
        format!(
            "Sendoff does not update or delete the rows of {}, so that table grows. Delete the unused \
             ones regularly.",
            table.name
        ),
        format!(
            "DELETE FROM {states} WHERE NOT EXISTS (SELECT 1 FROM {} t WHERE t.{id} = {states}.{id});",
            draft.table()
        ),
    );
}
