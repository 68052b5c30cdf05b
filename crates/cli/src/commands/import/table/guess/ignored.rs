//! Accounts for the columns that decide nothing in the layout, but may have for the old relay.

use sendoff_stores::ValueKind;

use super::super::column::{Column, instant};
use super::super::dialect::setting_name;
use super::super::draft::{Choice, Draft};
use super::super::names::{self, suggests_delay, suggests_time};
use super::marks::{Marks, Rows};
use super::status::unset;
use super::{has_times, is_text, listed};

pub(super) fn account(draft: &mut Draft<'_>, marks: &Marks<'_>, rows: &Rows) {
    failure_time(draft, marks, rows);
    let (times, others): (Vec<_>, Vec<_>) =
        draft.unused().into_iter().partition(|column| is_about_time(column));
    ask_if_withdrawn(draft, &times, rows);
    for column in times {
        let effect = effect(column, rows, draft.survey.now);
        draft.proposal.note(format!("{} is ignored, so {effect}.", column.name));
    }
    let roles = [
        ("topic", names::TOPIC),
        ("key", names::KEY),
        ("headers", names::HEADERS),
        ("status", names::STATUS),
    ];
    for column in others.iter().filter(|one| !is_text(one) || one.present().next().is_none()) {
        let Column { name, type_name, .. } = column;
        let role = roles.iter().find(|(key, names)| names.has(name) && draft.given(key).is_none());
        if let Some((key, _)) = role {
            draft.proposal.note(format!(
                "{name} ({type_name}) is ignored. If it holds the message's {key}, set `{key}`."
            ));
        }
    }
}

/// Includes durations, and times in a form that Sendoff cannot read.
fn is_about_time(column: &Column) -> bool {
    let (name, kind) = (&column.name, column.type_name.to_lowercase());
    has_times(column)
        || ["time", "date", "interval", "year", "ts"].iter().any(|start| kind.starts_with(start))
        || suggests_delay(name)
        || names::EXPIRY.has(name)
        || (suggests_time(name) && column.kind != ValueKind::Boolean)
}

fn effect(column: &Column, rows: &Rows, now: i128) -> String {
    let name = &column.name;
    if names::EXPIRY.has(name) {
        let times = rows.pending.iter().filter_map(|row| instant(column.values[*row].as_deref()?));
        let expired = times.filter(|time| *time < now).count();
        format!("pending rows are published even after it has passed ({expired} in the sample)")
    } else if names::DUE.has(name) || suggests_delay(name) {
        "rows are published without waiting for it. To make them wait, set `due_at`".to_owned()
    } else if column.starts_unset() && !names::CREATED.has(name) {
        let set = column.count_set(&rows.pending);
        format!("pending rows are published even if they have it ({set} in the sample)")
    } else {
        "it does not affect whether, when or in which order rows are published".to_owned()
    }
}

/// Applications set a time such as `failed_at` either at each attempt, or when they give up.
fn failure_time(draft: &mut Draft<'_>, marks: &Marks<'_>, rows: &Rows) {
    let Some(column) = marks.failed_at.filter(|_| draft.given("failed_at").is_none()) else {
        return;
    };
    let (name, set) = (&column.name, column.count_set(&rows.pending));
    let may_be_final = names::FAILED_AT.find(name).is_some_and(|(_, w)| names::FAILED_WORD.has(w));
    if set == 0 || !may_be_final || marks.quarantine.is_some() {
        return draft.proposal.note(format!(
            "{name} is taken for the time of the last attempt, so pending rows that have it are \
             published ({set} in the sample). If it marks rows that were given up, set \
             `quarantined_at` to it instead."
        ));
    }
    let choices = vec![
        Choice::set("quarantined_at", &setting_name(name), "yes: do not publish them"),
        Choice::set("failed_at", &setting_name(name), "no: they are retried, so publish them"),
    ];
    draft.ask(
        format!("Some unpublished rows have {name} ({set} in the sample). Were they given up?"),
        choices,
    );
}

/// Asks about times such as `cancelled_at`, which some pending rows have and no published one.
fn ask_if_withdrawn(draft: &mut Draft<'_>, times: &[&Column], rows: &Rows) {
    let known = [names::CREATED, names::DUE, names::EXPIRY, names::NOT_DUE, names::DONE_AT];
    let now = draft.survey.now;
    let is_suspect = |column: &&Column| {
        has_times(column)
            && column.starts_unset()
            && !known.iter().any(|names| names.has(&column.name))
            && column.present().filter_map(instant).all(|time| time <= now)
            && (1..column.values.len()).contains(&column.count_set(&rows.pending))
            && column.count_set(&rows.published) == 0
    };
    let suspects: Vec<&Column> = times.iter().copied().filter(is_suspect).collect();
    if suspects.is_empty() || draft.given("filter").is_some() {
        return;
    }
    let filter = draft.value("filter");
    let tests = suspects.iter().map(|column| unset(draft, column));
    let tests: Vec<String> = filter.map(str::to_owned).into_iter().chain(tests).collect();
    let choices = vec![
        Choice::set("filter", &tests.join(" AND "), "yes: leave them out"),
        Choice::set("filter", filter.unwrap_or("none"), "no: publish them"),
    ];
    let names = listed(&suspects, "or");
    draft.ask(format!("Only unpublished rows have {names}. Were they withdrawn?"), choices);
}
