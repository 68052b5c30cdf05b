//! `sendoff messages list` and `count`.

use sendoff_core::Error;
use sendoff_core::store::{MessageCounts, Place, Retention};
use sendoff_core::time::Timestamp;
use sendoff_server::operations::display::{handler_of, own_name, qualified};
use sendoff_server::operations::messages::{self, Message, MessageQuery, Outcome, SCAN_MAX};
use serde_json::json;

use crate::arguments::{FilterArguments, ListMessagesArguments};
use crate::columns;
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, cell, grouped, table};
use crate::store::Store;
use crate::topic;

/// How many rows of each state `count` reads.
const COUNTED_MAX: u32 = 100_000;

fn query(filter: &FilterArguments, scan: u32) -> Result<MessageQuery, Error> {
    topic::check(filter.topic.as_deref())?;

    Ok(MessageQuery {
        source: filter.source.clone(),
        subscriber: filter.subscriber.clone(),
        state: filter.state.clone(),
        topic: filter.topic.clone(),
        key: filter.key.clone(),
        error: filter.error.clone(),
        reason: filter.reason.clone(),
        scan: Some(scan),
        ..MessageQuery::default()
    })
}

pub(super) async fn list(
    store: &Store,
    arguments: &ListMessagesArguments,
    format: Format,
) -> CommandResult {
    // The flag allows more for an external table, which has no next page.
    if arguments.limit > 1_000 {
        let error = Error::invalid("reading --limit", "a page holds at most 1,000 messages");
        return Err(error.advice("read the next page with --after").into());
    }
    let (after, limit) = (arguments.after.clone(), Some(arguments.limit));
    let query = MessageQuery { after, limit, ..query(&arguments.filter, SCAN_MAX)? };
    let page = messages::list(store, &query).await.map_err(|error| store.explain(error))?;
    let mut text = match (page.messages.is_empty(), query.is_of_published()) {
        (true, true) if store.retention()?.retention().await? == Retention::DeleteBehind => {
            "no message matches; `sendoff retention --keep 7d` retains published ones\n".to_owned()
        }
        (true, _) if !page.outcomes.is_empty() => String::new(),
        (true, _) => "no message matches\n".to_owned(),
        (false, true) => published(&page.messages),
        (false, false) => unpublished(&page.messages),
    };
    if !page.outcomes.is_empty() {
        text = [text, outcomes(&page.outcomes)].join("\n").trim_start().to_owned();
    }
    if page.more_outcomes {
        text.push_str("for earlier outcomes, add --state ended\n");
    }
    match &page.next_after {
        Some(next) if page.capped => {
            text.push_str(&format!("the search stopped early; continue with --after {next}\n"));
        }
        Some(next) => text.push_str(&format!("there may be more: --after {next}\n")),
        None => {}
    }
    let value = json!({
        "messages": page.messages, "next_after": page.next_after, "capped": page.capped,
        "outcomes": page.outcomes, "more_outcomes": page.more_outcomes,
    });
    format.answer(&value, &text)?;
    Ok(Exit::Done)
}

fn time(time: Option<Timestamp>) -> String {
    time.map_or("-".to_owned(), |time| format!("{time:.0}"))
}

fn unpublished(messages: &[Message]) -> String {
    let row = |message: &Message| {
        let next = match message.state {
            Place::DueLater => message.due_at,
            Place::Retrying => message.retry_at,
            _ => None,
        };
        vec![
            message.seq.unwrap_or_default().to_string(),
            message.id.clone(),
            own_name(&message.source).to_owned(),
            cell(handler_of(&message.source).as_deref()),
            message.label().to_owned(),
            own_name(&message.topic).to_owned(),
            cell(message.key.as_deref().map(own_name)),
            message.attempts.to_string(),
            time(next),
            cell(message.task.as_deref()),
            cell(message.last_error.as_deref()),
        ]
    };
    let headings = [
        "seq",
        "id",
        "source",
        "subscriber",
        "state",
        "topic",
        "key",
        "attempts",
        "due",
        "task",
        "error",
    ];
    columns::messages(&headings, &Vec::from_iter(messages.iter().map(row)))
        + "next: `sendoff messages show ID`, or `sendoff messages retry|quarantine|discard|cancel`\n"
}

fn outcomes(outcomes: &[Outcome]) -> String {
    let row = |one: &Outcome| {
        vec![
            time(one.ended_at),
            one.id.clone(),
            one.subscriber.clone(),
            one.outcome.clone(),
            one.topic.clone(),
            cell(one.key.as_deref()),
            one.attempts.map_or("-".to_owned(), |attempts| attempts.to_string()),
        ]
    };
    columns::messages(
        &["ended", "id", "subscriber", "outcome", "topic", "key", "attempts"],
        &Vec::from_iter(outcomes.iter().map(row)),
    )
}

fn published(messages: &[Message]) -> String {
    let row = |message: &Message| {
        vec![
            time(message.published_at),
            message.id.clone(),
            message.source.clone(),
            message.topic.clone(),
            cell(message.key.as_deref()),
        ]
    };
    let headings = ["published", "id", "source", "topic", "key"];
    columns::messages(&headings, &Vec::from_iter(messages.iter().map(row)))
        + "next: `sendoff messages resend` takes --id, --key and --topic\n"
}

pub(super) async fn count(
    store: &Store,
    filter: &FilterArguments,
    format: Format,
) -> CommandResult {
    let counts = messages::count(&*store.admin(), &query(filter, COUNTED_MAX)?).await;
    let counts = counts.map_err(|error| store.explain(error))?;
    let mut text = if counts.groups.is_empty() {
        "no message matches\n".to_owned()
    } else {
        by_topic(&counts)
    };
    if !counts.capped.is_empty() {
        let states: Vec<&str> = counts.capped.iter().map(|state| state.name()).collect();
        text.push_str(&format!(
            "more may match: only the first {} were counted in: {}\n",
            grouped(COUNTED_MAX.into()),
            states.join(", ")
        ));
    }
    format.answer(&counts, &text)?;
    Ok(Exit::Done)
}

/// A row for each topic, and a column for each state that occurs.
fn by_topic(counts: &MessageCounts) -> String {
    let states = Vec::from_iter(Place::UNPUBLISHED.into_iter().filter(|one| counts.of(*one) > 0));
    let row = |name: &str, count: &dyn Fn(Place) -> u64| {
        let cells = states.iter().map(|state| {
            let more = if counts.capped.contains(state) { "+" } else { "" };
            format!("{}{more}", grouped(count(*state)))
        });
        Vec::from_iter([name.to_owned()].into_iter().chain(cells))
    };
    let mut rows = Vec::new();
    for topic in counts.groups.chunk_by(|a, b| a.topic == b.topic) {
        let count =
            |state| topic.iter().find(|one| one.state == state).map_or(0, |one| one.messages);
        rows.push(row(&qualified(&topic[0].topic), &count));
    }
    if rows.len() > 1 {
        rows.push(row("(all)", &|state| counts.of(state)));
    }
    let headings = ["topic"].into_iter().chain(states.iter().map(|state| state.name()));
    table(&Vec::from_iter(headings), &rows)
}
