//! Leaves out the rows that the application has finished with, which would raise alerts for ever.

use sendoff_stores::ValueKind;

use super::super::checks::excludes;
use super::super::column::{Column, day};
use super::super::draft::{DeadRows, Draft};
use super::super::names;
use super::marks::Marks;
use super::status::{Status, unset};
use super::{is_time, words};

pub(super) fn guess(draft: &mut Draft<'_>, marks: &Marks<'_>, order: Option<&Column>) {
    if let Some(status) = &marks.status {
        withdrawn(draft, status);
        timed(draft, status, marks.published_at);
    }
    recovered(draft, marks);
    draft.proposal.dead = dead(draft, marks, order);
}

fn withdrawn(draft: &mut Draft<'_>, status: &Status<'_>) {
    let column = status.column;
    let is_named = |word: &str| {
        status.words.iter().any(|own| own == word)
            || status.waiting().contains(&word)
            || draft.given("pending").is_some_and(|sql| !excludes(sql, &column.name, word))
    };
    let seen = column.counts().into_keys();
    let found: Vec<&str> = seen.filter(|word| words::is_final(word) && !is_named(word)).collect();
    if !found.is_empty() {
        let rows = format!("the rows whose {} is {}", column.name, found.join(" or "));
        draft.proposal.exclude(&draft.survey.dialect.is_any(column, &found), &rows);
    }
}

/// Follows the answer that a row with a publish time has been published, whatever its status.
fn timed(draft: &mut Draft<'_>, status: &Status<'_>, time: Option<&Column>) {
    let Some((pending, time)) = status.pending.as_ref().zip(time) else { return };
    let unset = unset(draft, time);
    if draft.given("pending") == Some(format!("{pending} AND {unset}").as_str()) {
        let rows = format!("the pending rows that have {}", time.name);
        draft.proposal.exclude(&format!("{pending} AND NOT ({unset})"), &rows);
    }
}

/// A row that was published after all may have kept the time of its failure.
fn recovered(draft: &mut Draft<'_>, marks: &Marks<'_>) {
    let published = marks.rows(draft).published;
    let Some(time) = marks.quarantine.filter(|it| is_time(it) && it.count_set(&published) > 0)
    else {
        return;
    };
    let word = marks.status.as_ref().and_then(|status| Some((status.column, status.words.get(1)?)));
    let is_published = match (word, marks.published_at) {
        (Some((column, word)), _) => draft.survey.dialect.is_any(column, &[word.as_str()]),
        (None, Some(mark)) => format!("NOT ({})", unset(draft, mark)),
        (None, None) => return,
    };
    let condition = format!("{is_published} AND NOT ({})", unset(draft, time));
    draft.proposal.exclude(&condition, &format!("the published rows that have {}", time.name));
}

fn dead(draft: &Draft<'_>, marks: &Marks<'_>, order: Option<&Column>) -> Option<DeadRows> {
    let (survey, dialect) = (draft.survey, draft.survey.dialect);
    let word = marks.status.as_ref().and_then(|status| Some((status.column, status.words.get(2)?)));
    let by_word = word.map(|(column, word)| dialect.is_any(column, &[word.as_str()]));
    let by_column = marks.quarantine.map(|column| match column.kind {
        ValueKind::Boolean => dialect.is_any(column, &["true"]),
        _ => format!("NOT ({})", unset(draft, column)),
    });
    let condition = match (by_word, by_column) {
        _ if draft.value("quarantined").is_some() => return None,
        (Some(by_word), Some(by_column)) => format!("({by_word} OR {by_column})"),
        (by_word, by_column) => by_word.or(by_column)?,
    };
    let mut unsent = format!("({}) AND ({condition}) IS NOT TRUE", marks.pending(draft)?);
    unsent.extend(draft.value("filter").map(|filter| format!(" AND ({filter})")));
    // A row that has only failed may be about to be retried, unless it is old.
    let mark = marks.quarantine.and_then(|column| names::DEAD_MARK.find(&column.name));
    let mut said =
        word.map(|(_, word)| word.as_str()).into_iter().chain(mark.map(|(_, word)| word));
    let has_days = |column: &&Column| column.present().any(|value| day(value).is_some());
    let is_old = match said.any(|word| names::FAILED_WORD.has(word)) {
        true => {
            names::CREATED.ranked(survey.columns.iter().filter(has_days), |c| &c.name).first().map(
                |time| format!("{} < {}", dialect.name(&time.name), dialect.literal(&survey.today)),
            )
        }
        false => Some("1 = 1".to_owned()),
    };
    let order = order.filter(|order| order.is_integer() || is_time(order));
    let order = order.map(|order| order.name.clone());
    Some(DeadRows { condition, unsent, old: is_old.zip(order) })
}
