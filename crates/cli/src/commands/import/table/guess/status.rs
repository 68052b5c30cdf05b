//! Guesses the status column or flag, and what its values mean.

use std::collections::BTreeSet;

use sendoff_stores::ValueKind;

use super::super::checks::{allowed_values, excludes};
use super::super::column::{Column, day};
use super::super::draft::{Choice, Draft};
use super::super::names::{self, Names};
use super::words::{self, listed, seen};
use super::{is_text, is_time};

/// The ways to spell false and true.
const FLAGS: [[&str; 2]; 6] =
    [["false", "true"], ["0", "1"], ["N", "Y"], ["n", "y"], ["F", "T"], ["f", "t"]];

pub(super) struct Status<'a> {
    pub(super) column: &'a Column,
    /// As in `status_words`. Empty until a question is answered.
    pub(super) words: Vec<String>,
    /// The condition that it has a word for pending. `None` until then.
    pub(super) pending: Option<String>,
}

impl Status<'_> {
    /// The words for pending.
    pub(super) fn waiting(&self) -> Vec<&str> {
        self.words.iter().take(1).flat_map(|words| words.split('|')).map(str::trim).collect()
    }
}

/// Finds the column. With several candidates, the others are noted.
pub(super) fn column<'a>(draft: &mut Draft<'a>) -> Option<&'a Column> {
    if draft.given("status").is_some() {
        return draft.given_column("status");
    }
    let is_status = |one: &Column| {
        one.kind == ValueKind::Boolean || ((is_text(one) || one.is_integer()) && !is_time(one))
    };
    let is_flag = |one: &Column| !is_time(one) && flag_values(one).is_some();
    let mut found = draft.named(names::STATUS, is_status);
    found.extend(draft.named(names::DONE_FLAG, is_flag));
    found.extend(draft.named(names::WAITING_FLAG, is_flag));
    let column = *found.first()?;
    if found.len() > 1 {
        let choice = |one: &&Column| {
            let name = super::setting_name(&one.name);
            Choice::set("status", &name, format!("the relay reads and sets {}", one.name))
        };
        draft.ask("Which column marks published rows?", found.iter().map(choice).collect());
    }
    draft.map("status", column, "Shows whether a row has been published.");
    Some(column)
}

/// The column's spelling of false and true, if it holds nothing else.
fn flag_values(column: &Column) -> Option<[&'static str; 2]> {
    let known: Vec<&str> = column.present().chain(column.default.as_deref()).collect();
    let candidates = match column.kind {
        // SQLite stores whatever it is given.
        ValueKind::Boolean => &FLAGS[..],
        _ if column.is_integer() => return Some(FLAGS[1]),
        _ if is_text(column) && !known.is_empty() => &FLAGS[..],
        _ => &[],
    };
    let found = candidates.iter().copied().find(|pair| known.iter().all(|one| pair.contains(one)));
    found.or((column.kind == ValueKind::Boolean).then_some(FLAGS[0]))
}

/// Sets the words for pending, published and failed, or asks for them.
pub(super) fn words<'a>(
    draft: &mut Draft<'a>,
    column: &'a Column,
    published_at: Option<&Column>,
    failures: &[&Column],
) -> Status<'a> {
    let words = match draft.given("status_words") {
        Some(given) => Some(given.split(',').map(|word| word.trim().to_owned()).collect()),
        None => of_flag(draft, column).or_else(|| of_vocabulary(draft, column, published_at)),
    };
    let Some(words): Option<Vec<String>> = words else {
        words::ask(draft, column, published_at.is_some());
        return Status { column, words: Vec::new(), pending: None };
    };
    let status = Status { column, words, pending: None };
    if draft.given("pending").is_none() {
        pending(draft, &status, published_at, failures);
    }
    Status { pending: Some(draft.survey.dialect.is_any(column, &status.waiting())), ..status }
}

fn of_flag(draft: &mut Draft<'_>, column: &Column) -> Option<Vec<String>> {
    let [no, yes] = flag_values(column)?;
    let (is_done, is_waiting) =
        (names::DONE_FLAG.has(&column.name), names::WAITING_FLAG.has(&column.name));
    let is_binary = column.present().all(|value| [no, yes].contains(&value));
    let words = match column.default.as_deref() {
        _ if !is_binary => return None,
        _ if is_done => [no, yes],
        _ if is_waiting => [yes, no],
        Some("false") if column.kind == ValueKind::Boolean => [no, yes],
        _ => return None,
    };
    draft.set("status_words", words.join(", "), "The values for pending and published.");
    Some(words.map(str::to_owned).into())
}

fn of_vocabulary(
    draft: &mut Draft<'_>,
    column: &Column,
    published_at: Option<&Column>,
) -> Option<Vec<String>> {
    let seen = column.counts();
    let is_closed = !column.labels.is_empty();
    // A word in use is better evidence than one that is only allowed.
    let best = |names: Names| {
        let allowed = names.ranked(column.labels.iter().map(String::as_str), |word| word);
        names.ranked(seen.keys().copied(), |word| word).first().or(allowed.first()).copied()
    };
    let pending = match column.default.as_deref() {
        Some(default) => Some(default).filter(|word| names::PENDING_WORD.has(word))?,
        None => best(names::PENDING_WORD)?,
    };
    let mut invented = Vec::new();
    let mut invent = |word: &str| {
        let word = in_style_of(pending, word);
        invented.push(word.clone());
        word
    };
    let published = match best(names::DONE_WORD) {
        Some(word) => word.to_owned(),
        None if is_closed => return None,
        None => {
            let stem = published_at.and_then(|time| names::DONE_AT.find(&time.name));
            invent(stem.map(|(_, word)| word).filter(|word| word.ends_with("ed")).unwrap_or("sent"))
        }
    };
    // The most final word, even if unused: the application may retry the others.
    let dead = words::dead(seen.keys().copied().chain(column.labels.iter().map(String::as_str)));
    // The relay skips rows that have this word, even if they meet the user's condition.
    let condition = draft.given("pending").filter(|condition| *condition != "none");
    let is_free = |word: &str| condition.is_none_or(|sql| excludes(sql, &column.name, word));
    let failed = match dead.into_iter().find(|word| is_free(word)) {
        Some(word) => Some(word.to_owned()),
        None => ["failed", "dead"].into_iter().find(|word| !is_closed && is_free(word)).map(invent),
    };
    if !invented.is_empty() {
        draft.proposal.note(format!(
            "No row or constraint shows every value of {}, so `status_words` makes up {}. Use your \
             application's words if it has its own.",
            column.name,
            invented.join(" and ")
        ));
    }
    let why = match failed {
        Some(_) => "The values for pending, published and quarantined (never retried).",
        None => "The values for pending and published.",
    };
    let mut waiting = known(draft, column, pending);
    waiting.retain(|word| names::RETRY_WORD.has(word) && condition.is_none());
    let pending = [pending].into_iter().chain(waiting.iter().map(String::as_str));
    let pending = pending.collect::<Vec<_>>().join("|");
    let words: Vec<String> = [pending, published].into_iter().chain(failed).collect();
    draft.set("status_words", words.join(", "), why);
    Some(words)
}

fn in_style_of(model: &str, word: &str) -> String {
    match (model.starts_with(char::is_uppercase), model.contains(char::is_lowercase)) {
        (true, false) => word.to_uppercase(),
        (true, true) => word[..1].to_uppercase() + &word[1..],
        (false, _) => word.to_owned(),
    }
}

/// Widens the test for pending rows where the words alone would skip some.
fn pending(
    draft: &mut Draft<'_>,
    status: &Status<'_>,
    published_at: Option<&Column>,
    failures: &[&Column],
) {
    let (dialect, column, mut waiting) = (draft.survey.dialect, status.column, status.waiting());
    let words: Vec<&str> = status.words.iter().map(String::as_str).collect();
    let is_flag = words.len() == 2 && FLAGS.iter().any(|[no, yes]| [*no, *yes] == *words);
    let named = waiting.len();
    if is_flag && column.nullable && (column.default.is_none() || column.values.contains(&None)) {
        waiting.push("null");
    }
    let is_other =
        |word: &str| !words.contains(&word) && !waiting.contains(&word) && !words::is_final(word);
    let others: Vec<_> = seen(column).into_iter().filter(|(word, _)| is_other(word)).collect();
    let test = dialect.is_any(column, &waiting);
    let unsent = published_at.map_or(String::new(), |time| format!(" AND {}", unset(draft, time)));
    let rows = 0..draft.survey.rows();
    let rows =
        rows.filter(|row| waiting.contains(&column.values[*row].as_deref().unwrap_or("null")));
    let timed: Vec<usize> =
        rows.filter(|row| published_at.is_some_and(|t| t.is_set(*row))).collect();
    let has_failed = |row: &usize| failures.iter().any(|failure| failure.is_set(*row));
    let (name, time) = (&column.name, published_at.map_or("", |time| &time.name));
    let retried = retried(draft, column, waiting[0]);
    if !retried.is_empty() {
        ask_about_retries(draft, column, &waiting, &retried, &others);
    } else if !others.is_empty() && draft.given("status_words").is_none() {
        let all: Vec<&str> =
            waiting.iter().copied().chain(others.iter().map(|(w, _)| *w)).collect();
        let choices = vec![
            Choice::set("pending", &dialect.is_any(column, &all), "publish them, perhaps again"),
            Choice::set("pending", &test, "skip them"),
        ];
        draft.ask(format!("Are the rows with this {name} pending: {}?", listed(&others)), choices);
    } else if !timed.iter().all(has_failed) {
        let choices = vec![
            Choice::set("pending", &test, format!("they are pending: only {name} counts")),
            Choice::set("pending", &format!("{test}{unsent}"), "they have been published"),
        ];
        draft
            .ask(format!("Some rows are pending by {name} but have {time}. Which holds?"), choices);
    } else if published_at.is_some() && (!timed.is_empty() || !(is_flag || failures.is_empty())) {
        draft.set("pending", test, format!("Only {name} counts: a failed attempt may set {time}."));
    } else if waiting.len() > named {
        draft.set("pending", format!("{test}{unsent}"), format!("{name} can also be NULL."));
    }
    let unseen = column.labels.iter().filter(|word| is_other(word) && others.is_empty());
    let unseen: Vec<&str> = unseen.map(String::as_str).collect();
    if !unseen.is_empty() {
        draft.proposal.note(format!(
            "Rows whose {name} is {} are not published, only reported. Check that the old relay \
             leaves none behind.",
            unseen.join(" or ")
        ));
    }
}

/// The conditions of the partial indexes that have the word for pending.
fn indexes<'a>(draft: &Draft<'a>, pending: &str) -> impl Iterator<Item = &'a String> {
    let literal = draft.survey.dialect.literal(pending);
    draft.survey.predicates.iter().filter(move |sql| sql.contains(&literal))
}

/// The values that rows, constraints or those indexes show.
fn known(draft: &Draft<'_>, column: &Column, pending: &str) -> BTreeSet<String> {
    let indexed = indexes(draft, pending).flat_map(|sql| allowed_values(sql, &column.name));
    column.present().map(str::to_owned).chain(column.labels.clone()).chain(indexed).collect()
}

/// The words for failure that the table suggests are not final, unless the user gave the words.
fn retried(draft: &Draft<'_>, column: &Column, pending: &str) -> Vec<String> {
    if draft.given("status_words").is_some() {
        return Vec::new();
    }
    let survey = draft.survey;
    let literal = |word: &str| survey.dialect.literal(word);
    let is_due = |one: &&Column| {
        names::DUE.has(&one.name)
            || draft.given_column("due_at").is_some_and(|c| c.name == one.name)
    };
    // Any time today counts, since the column's time zone is not known.
    let is_ahead = |time: &str| day(time).is_some_and(|day| *day >= *survey.today);
    let is_scheduled = |word: &str| {
        let times = survey.columns.iter().filter(is_due);
        times.flat_map(|time| column.values.iter().zip(&time.values)).any(|(status, time)| {
            status.as_deref() == Some(word) && time.as_deref().is_some_and(is_ahead)
        })
    };
    let mut known = known(draft, column, pending);
    let has_final =
        known.iter().any(|word| names::DEAD_WORD.has(word) && !names::FAILED_WORD.has(word));
    known.retain(|word| {
        names::FAILED_WORD.has(word)
            && (has_final
                || is_scheduled(word)
                || indexes(draft, pending).any(|sql| sql.contains(&literal(word))))
    });
    known.into_iter().collect()
}

/// Asks whether failed rows are pending. `others` are the sampled values that have no meaning yet.
fn ask_about_retries(
    draft: &mut Draft<'_>,
    column: &Column,
    waiting: &[&str],
    retried: &[String],
    others: &[(&str, usize)],
) {
    let dialect = draft.survey.dialect;
    let choice = |words: &[&str], meaning: &str| {
        Choice::set("pending", &dialect.is_any(column, words), meaning)
    };
    let mut words = waiting.to_vec();
    words.extend(retried.iter().map(String::as_str));
    let mut choices = vec![choice(&words, "yes: publish them"), choice(waiting, "no: skip them")];
    let others: Vec<_> = others.iter().copied().filter(|(word, _)| !words.contains(word)).collect();
    if !others.is_empty() {
        words.extend(others.iter().map(|(word, _)| *word));
        let meaning = format!("yes, and also publish {}, perhaps again", listed(&others));
        choices.push(choice(&words, &meaning));
    }
    let (name, retried) = (&column.name, retried.join(" or "));
    draft.ask(
        format!("Are rows whose {name} is {retried} retried? The table suggests so."),
        choices,
    );
}

/// The condition that a publish time is not set.
pub(super) fn unset(draft: &Draft<'_>, time: &Column) -> String {
    let words: Vec<&str> =
        time.blanks().into_iter().chain(time.nullable.then_some("null")).collect();
    draft.survey.dialect.is_any(time, &words)
}
