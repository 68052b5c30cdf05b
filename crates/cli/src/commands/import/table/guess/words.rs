//! Asks what the values of a status column mean.

use std::cmp::Reverse;

use super::super::column::Column;
use super::super::draft::{Choice, Draft};
use super::super::names;
use super::VALUES_SHOWN;
use crate::output::counted;

/// The most combinations of a pending and a published value that a question offers.
const PAIRS_SHOWN: usize = 3;

/// The sampled values, with `null` for NULL.
pub(super) fn seen(column: &Column) -> Vec<(&str, usize)> {
    let nulls = column.values.iter().filter(|value| value.is_none()).count();
    let mut counts: Vec<_> = column.counts().into_iter().collect();
    // Long values are not statuses, and may be payloads.
    counts.retain(|(value, _)| value.len() <= 40);
    counts.extend((nulls > 0).then_some(("null", nulls)));
    counts
}

pub(super) fn listed(counts: &[(&str, usize)]) -> String {
    let one =
        |(value, count): &(&str, usize)| format!("{value} ({})", counted(*count as u64, "row"));
    counts.iter().take(VALUES_SHOWN).map(one).collect::<Vec<_>>().join(", ")
}

/// Whether the word is for a row that was sent or withdrawn.
pub(super) fn is_final(word: &str) -> bool {
    names::CANCELLED_WORD.has(word) || names::DONE_WORD.has(word)
}

/// The words for failure, the most final first.
pub(super) fn dead<'a>(words: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut dead = names::DEAD_WORD.ranked(words, |word| word);
    dead.sort_by_key(|word| names::FAILED_WORD.has(word));
    dead
}

pub(super) fn ask(draft: &mut Draft<'_>, column: &Column, has_time: bool) {
    let mut choices = choices(column);
    if has_time {
        choices.push(Choice::set("status", "none", "ignore it, and go by the publish time alone"));
    }
    let (mut question, counts) =
        (format!("What do the values of {} mean?", column.name), seen(column));
    if !counts.is_empty() {
        question += &format!(" The sample has {}.", listed(&counts));
    }
    question.extend(column.default.as_ref().map(|value| format!(" The default is {value}.")));
    draft.ask(question, choices);
}

/// The readings that no familiar word contradicts.
fn choices(column: &Column) -> Vec<Choice> {
    let (mut counts, default) = (seen(column), column.default.as_deref());
    // Most rows of an outbox are published.
    counts.sort_by_key(|(_, count)| Reverse(*count));
    let mut values: Vec<&str> = counts.into_iter().map(|(value, _)| value).collect();
    let unseen = column.labels.iter().map(String::as_str).filter(|label| !values.contains(label));
    values.extend(unseen.collect::<Vec<_>>());
    values.retain(|value| Some(*value) != default);
    let (done, dead) =
        (names::DONE_WORD.ranked(values.clone(), |v| v), dead(values.iter().copied()));
    values.retain(|value| !is_final(value) && !dead.contains(value));
    let (new, mut unknown): (Vec<&str>, Vec<&str>) =
        values.iter().partition(|value| names::PENDING_WORD.has(value));
    unknown.retain(|value| !names::RETRY_WORD.has(value));
    let certain = default.or(new.first().copied());
    let starts = certain.map_or(unknown.clone(), |value| vec![value]);
    let ends = if done.is_empty() { &unknown } else { &done };
    let pairs = ends.iter().flat_map(|end| starts.iter().map(move |start| (*start, *end)));
    let (retried, given_up): (Vec<&str>, Vec<&str>) =
        dead.iter().partition(|word| names::FAILED_WORD.has(word));
    let mut choices = Vec::new();
    for (start, end) in pairs.filter(|(start, end)| start != end).take(PAIRS_SHOWN) {
        choices.push(choice(&[start], end, dead.first()));
        let mut waiting = vec![start];
        waiting.extend(values.iter().filter(|value| ![start, end].contains(value)));
        if waiting.len() > 1 {
            choices.push(choice(&waiting, end, dead.first()));
        }
        if !retried.is_empty() {
            choices.push(choice(&[waiting, retried.clone()].concat(), end, given_up.first()));
        }
    }
    let [published, failed] =
        [done.first().unwrap_or(&"PUBLISHED"), dead.first().unwrap_or(&"FAILED")];
    let meaning = "your own values for pending (`|` separates several), published and, optionally, \
                   quarantined";
    choices.push(Choice::set("status_words", &format!("PENDING, {published}, {failed}"), meaning));
    choices
}

fn choice(waiting: &[&str], published: &str, dead: Option<&&str>) -> Choice {
    let words = format!("{}, {published}", waiting.join("|"));
    let pending = format!("{} is pending", waiting.join(" or "));
    match dead {
        Some(dead) => Choice::set(
            "status_words",
            &format!("{words}, {dead}"),
            format!("{pending}, {published} is published and {dead} is quarantined"),
        ),
        None => {
            Choice::set("status_words", &words, format!("{pending} and {published} is published"))
        }
    }
}
