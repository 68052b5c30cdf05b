//! Checks the order against the sampled rows.

use std::collections::BTreeSet;

use sendoff_stores::ValueKind;

use super::super::column::{Column, SECOND, instant};
use super::super::dialect::{Dialect, setting_name};
use super::super::draft::{Choice, Draft};
use super::super::names;
use super::marks::{Marks, Rows};
use super::{is_text, is_time};
use crate::output::counted;

/// A row's place in the order, which the database compares as a number or as text.
type Place<'a> = (Option<i128>, &'a str);

pub(super) fn check(draft: &mut Draft<'_>, order: &Column, marks: &Marks<'_>, rows: &Rows) {
    // The sample does not preserve bytes.
    if order.kind == ValueKind::Bytes {
        return;
    }
    let is_sqlite = draft.survey.dialect == Dialect::Sqlite;
    let place = |row: usize| {
        let value = order.values[row].as_deref()?;
        let as_text = is_text(order) || (is_sqlite && value.parse::<f64>().is_err());
        Some((number(order, row).filter(|_| !as_text), value))
    };
    let places: Vec<Option<Place<'_>>> = (0..order.values.len()).map(place).collect();
    let name = &order.name;
    if rows.pending.iter().any(|row| places[*row].is_none()) {
        draft.proposal.note(format!("Some pending rows have no {name}, so they go out of order."));
    }
    compare(draft, order, &places, marks);
    let last = rows.published.iter().filter_map(|row| places[*row]).max();
    let passed = rows.pending.iter().filter(|row| places[**row].is_some() && places[**row] < last);
    let passed = passed.count() as u64;
    if passed > 0 && (order.is_integer() || is_time(order)) {
        draft.proposal.note(format!(
            "The old relay passed over {} and published later ones. Sendoff publishes such rows \
             once they are due. If they were given up, make sure that `filter` leaves them out.",
            counted(passed, "sampled row")
        ));
    }
}

fn number(column: &Column, row: usize) -> Option<i128> {
    let value = column.values[row].as_deref()?;
    value.parse().ok().or_else(|| instant(value))
}

/// Asks if another column often contradicts a guessed order, and notes any other contradiction.
fn compare(draft: &mut Draft<'_>, order: &Column, places: &[Option<Place<'_>>], marks: &Marks<'_>) {
    let (name, key) = (&order.name, draft.column("key"));
    let has_created =
        draft.survey.columns.iter().any(|c| is_time(c) && names::CREATED.has(&c.name));
    let mut choices = Vec::new();
    for other in &draft.survey.columns {
        let rival = &other.name;
        let is_mark = marks.published_at.is_some_and(|mark| mark.name == *rival);
        let is_counter = other.is_serial || names::COUNTER.has(rival) || names::VERSION.has(rival);
        let may_be_created = !has_created
            && !other.values.contains(&None)
            && ![names::DUE, names::EXPIRY, names::NOT_DUE].iter().any(|names| names.has(rival));
        let (wrong, all) = if rival == name {
            descents(places, None, 0, |row| number(other, row))
        } else if is_time(other) && (is_mark || names::CREATED.has(rival) || may_be_created) {
            // Concurrent transactions take their times and their numbers in different orders.
            let margin = if order.is_serial || is_mark { SECOND } else { 0 };
            descents(places, None, margin, |row| instant(other.values[row].as_deref()?))
        } else if is_counter && other.is_integer() && is_distinct(other, key) {
            descents(places, key, 0, |row| number(other, row))
        } else {
            continue;
        };
        // An unrelated order misplaces most rows. Retries delay a few marks.
        let is_often = wrong * 4 >= all;
        if wrong == 0 || (is_mark && !is_often) {
            continue;
        }
        let found = format!("goes backwards in {wrong} of {all} compared rows");
        if rival == name {
            draft.proposal.note(format!("{name} is sorted as text, so its value {found}."));
        } else if is_often && !is_mark && draft.given("order").is_none() {
            let meaning = format!("by {rival}, which otherwise {found}");
            choices.push(Choice::set("order", &setting_name(rival), meaning));
        } else {
            draft.proposal.note(format!("In order of {name}, {rival} {found}. Check `order`."));
        }
    }
    if let Some(guessed) = draft.value("order").filter(|_| !choices.is_empty()) {
        choices.push(Choice::set("order", guessed, format!("by {name} all the same")));
        draft.ask(format!("The rows contradict the order of {name}. Which is right?"), choices);
    }
}

/// Whether no two rows of a key have the same value, as they would for a schema's version.
fn is_distinct(column: &Column, key: Option<&Column>) -> bool {
    let mut seen = BTreeSet::new();
    let mut values = column.values.iter().enumerate().filter(|(_, value)| value.is_some());
    values.all(|(row, value)| seen.insert((key.map(|key| &key.values[row]), value)))
}

/// Counts the rows whose value is out of order within their key, and those that could be.
fn descents(
    places: &[Option<Place<'_>>],
    key: Option<&Column>,
    margin: i128,
    value: impl Fn(usize) -> Option<i128>,
) -> (usize, usize) {
    let row = |row: usize| Some((key.map(|key| &key.values[row]), places[row]?, value(row)?));
    let mut rows: Vec<_> = (0..places.len()).filter_map(row).collect();
    rows.sort_unstable();
    let (mut wrong, mut all) = (0, 0);
    for rows in rows.chunk_by(|one, next| one.0 == next.0) {
        // One stray value puts every other row behind it, but only in one direction.
        let backwards = behind(rows.iter().rev().map(|row| row.2.saturating_neg()), margin);
        wrong += behind(rows.iter().map(|row| row.2), margin).min(backwards);
        all += rows.len() - 1;
    }
    (wrong, all)
}

/// Counts the values that are more than `margin` below an earlier one.
fn behind(values: impl Iterator<Item = i128>, margin: i128) -> usize {
    let mut highest = i128::MIN;
    let is_behind = |value: &i128| {
        highest = highest.max(*value);
        *value < highest.saturating_sub(margin)
    };
    values.filter(is_behind).count()
}
