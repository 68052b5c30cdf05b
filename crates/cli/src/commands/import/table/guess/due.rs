//! Guesses which columns hold a row back until a time.

use sendoff_stores::ValueKind;

use super::super::column::{Column, SECOND, day, instant, is_blank};
use super::super::dialect::{Dialect, setting_name};
use super::super::draft::{Choice, Draft};
use super::super::names::{self, suggests_delay, suggests_time};
use super::super::survey::Survey;
use super::{has_times, is_time, listed, note_time_zone};

/// Sets `due_at`, or asks if other columns seem to delay rows too.
pub(super) fn guess(draft: &mut Draft<'_>) {
    if draft.given("due_at").is_some() {
        return;
    }
    let survey = draft.survey;
    let mut due = draft.named(names::DUE, |column| {
        has_times(column) && !is_delay(column) && setting(survey, &[column]).is_some()
    });
    if setting(survey, &due).is_none() {
        due.truncate(1);
    }
    due.iter().for_each(|column| draft.take(column));
    let mut others = draft.free();
    others.retain(|column| may_delay(survey, column));
    if !others.is_empty() {
        others.iter().for_each(|column| draft.take(column));
        return ask(draft, &due, &others);
    }
    let Some(value) = setting(survey, &due) else { return };
    draft.set("due_at", value, "A row waits until then, and later rows overtake it.");
    note_time_zone(draft, &due, "read");
}

/// Whether the column says how long to wait, rather than until when.
fn is_delay(column: &Column) -> bool {
    suggests_delay(&column.name)
        && !column.has_time_type()
        && column.present().all(|value| instant(value).is_none())
}

fn may_delay(survey: &Survey, column: &Column) -> bool {
    let name = &column.name;
    if names::EXPIRY.has(name) || names::NOT_DUE.has(name) {
        return false;
    }
    // A creation time may only be in another zone.
    let margin = if names::CREATED.has(name) { 86_400 } else { 60 } * SECOND;
    let is_due = names::DUE.has(name) && suggests_time(name);
    let is_time = has_times(column);
    column.present().filter(|value| !is_blank(value)).any(|value| match instant(value) {
        Some(time) => is_time && time > survey.now + margin,
        None => is_due || suggests_delay(name),
    })
}

/// The value of `due_at` for these columns, if it is known how to read them.
fn setting(survey: &Survey, columns: &[&Column]) -> Option<String> {
    let dialect = survey.dialect;
    let is_plain = |column: &&Column| {
        let is_read = dialect == Dialect::Sqlite && column.kind != ValueKind::Bytes;
        has_times(column) && (column.has_time_type() || column.is_number() || is_read)
    };
    match columns {
        [] => None,
        _ if columns.iter().all(is_plain) => {
            Some(columns.iter().map(|one| setting_name(&one.name)).collect::<Vec<_>>().join(", "))
        }
        // An expression cannot be part of a list.
        [column] if has_dates(column) => Some(format!("({})", dialect.time(column))),
        _ => None,
    }
}

fn has_dates(column: &Column) -> bool {
    !column.is_number() && column.present().all(|value| value.is_empty() || day(value).is_some())
}

fn ask(draft: &mut Draft<'_>, due: &[&Column], others: &[&Column]) {
    let (survey, all, names) = (draft.survey, [due, others].concat(), listed(others, "or"));
    let times = survey.columns.iter().filter(|column| is_time(column) && has_dates(column));
    let created = names::CREATED.ranked(times, |column| &column.name).first().copied();
    let wait = |value: &str, how: &str| Choice::set("due_at", value, format!("yes: {how}"));
    let mut choices = match (setting(survey, &all), all.as_slice(), created) {
        (Some(value), ..) => vec![wait(&value, "a row waits until then")],
        (None, [delay], Some(start)) if is_delay(delay) && delay.is_number() => {
            let choice = |(unit, scale)| {
                let seconds = format!("{}{scale}", survey.dialect.name(&delay.name));
                let time = format!("({})", survey.dialect.later(start, &seconds));
                wait(&time, &format!("that many {unit} after {}", start.name))
            };
            [("seconds", ""), ("milliseconds", " / 1000.0")].map(choice).into()
        }
        _ => {
            let how = format!("write SQL that computes the time from {}", listed(&all, "and"));
            vec![wait("(EXPRESSION)", &how)]
        }
    };
    let without = setting(survey, due).unwrap_or_else(|| "none".to_owned());
    choices.push(Choice::set("due_at", &without, format!("no: rows do not wait for {names}")));
    draft.ask(format!("Some rows seem to be delayed by {names}. Do they wait?"), choices);
}
