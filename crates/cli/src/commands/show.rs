//! `sendoff messages show ID`: a message's state, what it is waiting for, and what to do about it.

use sendoff_core::store::{
    ListedMessage, MessageStatus, Place, QuarantineReason, RetainedMessage, StallCause,
};
use sendoff_core::{Error, ErrorKind, Headers};
use sendoff_server::operations::display::{handler_of, own_name};
use sendoff_server::operations::health::WORKER;
use sendoff_server::operations::inbox::InboxMessage;
use sendoff_server::operations::messages::{self, Conditions, Message, Outcome};
use sendoff_stores::{TableId, TableQuery, TableRow};
use serde_json::{Value, json};

use super::doctor;
use super::quarantine_view::{command, delivery_text};
use crate::arguments::{ShowArguments, ShowMessageArguments};
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit};
use crate::layout::Table;
use crate::output::{Format, counted, grouped, shown};
use crate::stall;
use crate::store::{Store, quoted};

/// Prints every message with the id.
pub(crate) async fn run(
    configuration: &Configuration,
    ShowMessageArguments { show: arguments, subscriber, bodies }: &ShowMessageArguments,
    format: Format,
) -> CommandResult {
    if let Some(layout) = configuration.layout()? {
        let table = Table::open(configuration, layout, false)?;
        table.backend.check_table().await?;
        let rows = find_rows(&table, arguments).await?;
        if rows.is_empty() {
            let advice = "check the id; published rows may have been deleted";
            return Err(not_found(&table.shown, arguments).advice(advice).into());
        }
        if *bodies {
            tracing::warn!(
                "--bodies does not apply to a polled external table; read the row with SQL"
            );
        }
        return print_rows(&table, &rows, format);
    }
    let store = Store::open(configuration, false)?;
    store.check_schema().await?;
    let found =
        messages::find(&store, &arguments.id, arguments.source.as_deref(), subscriber.as_deref())
            .await;
    let mut found = found.map_err(|error| store.explain(error))?;
    if found.messages.is_empty()
        && found.retained.is_empty()
        && found.inbox.is_empty()
        && found.outcomes.is_empty()
    {
        let advice = messages::why_unknown(&store).await;
        return Err(not_found(&store.shown, arguments).advice(advice).into());
    }
    let row_locks = matches!(configuration.row_locks(), Ok(Some(_)));
    let mut conditions = Conditions { stall: None, row_locks, shows_bodies: *bodies };
    if found.has_due()
        && let Ok(Some(mut stall)) = stall::of_store(configuration, &store).diagnose().await
    {
        doctor::explain(configuration, &mut stall).await;
        conditions.stall = Some(stall);
    }
    let explained =
        found.explain(&store, &conditions).await.map_err(|error| store.explain(error))?;
    if !bodies {
        found.inbox.iter_mut().for_each(|delivery| delivery.headers = Headers::new());
    }
    // A retained copy says more than "published or discarded".
    let is_retained = |one: &Message| {
        one.state == Place::Gone && found.retained.iter().any(|copy| copy.source == one.source)
    };
    let listed = explained.iter().filter(|one| {
        !is_retained(one) && !messages::is_superseded(one, &explained, &found.outcomes)
    });
    let text = listed
        .map(|one| text(one, &store))
        .chain(found.outcomes.iter().map(|one| outcome_text(one, &found.retained)));
    let text = text.chain(found.retained.iter().map(retained_text));
    let text: Vec<String> = text.chain(found.inbox.iter().map(delivery_text)).collect();
    let statuses = found.messages.iter().map(|details| &details.message.status);
    let value = json!({
        "messages": statuses.zip(&explained).map(as_json).collect::<Vec<_>>(),
        "kept": found.retained,
        "outcomes": found.outcomes,
        "inbox": found.inbox.into_iter().map(InboxMessage::from).collect::<Vec<_>>(),
    });
    format.answer(&value, &text.join("\n"))?;
    Ok(Exit::Done)
}

/// The admin API's fields, and those that only this command has.
fn as_json((status, message): (&MessageStatus, &Message)) -> Value {
    let mut value = json!(message);
    value["place"] = json!(status.place);
    value["lane"] = json!(status.lane);
    value["owner"] = json!(status.owner);
    value["why"] = json!(message.waiting_for);
    value
}

fn not_found(store: &str, ShowArguments { id, source, .. }: &ShowArguments) -> Error {
    let of =
        source.as_deref().map_or(String::new(), |source| format!(" of source {}", shown(source)));
    Error::new(ErrorKind::NotFound, "looking for a message")
        .subject(store)
        .detail(format!("there is no message {}{of}", shown(id)))
}

/// The rows of an external table that have the id, in any state.
pub(super) async fn find_rows(table: &Table, show: &ShowArguments) -> Result<Vec<TableRow>, Error> {
    let id = TableId { id: show.id.clone(), source: show.source.clone() };
    table.backend.table_rows(&TableQuery::Id(id)).await
}

pub(super) fn print_rows(table: &Table, rows: &[TableRow], format: Format) -> CommandResult {
    let text: Vec<String> = rows.iter().map(|row| row_text(row, table)).collect();
    let value = serde_json::json!({ "layout": table.layout.name(), "messages": rows });
    format.answer(&value, &text.join("\n"))?;
    Ok(Exit::Done)
}

fn row_text(row: &TableRow, table: &Table) -> String {
    let mut text = String::new();
    let mut field = |name: &str, value: Option<&str>| {
        if let Some(value) = value {
            text.push_str(&format!("{name:<13}{}\n", shown(value)));
        }
    };
    let attempts = row.attempts.map(|attempts| attempts.to_string());
    field("message", Some(&row.id));
    field("row", Some(&row.seq));
    field("source", row.source.as_deref());
    field("topic", row.topic.as_deref());
    field("state", Some(&row.state));
    field("attempts", attempts.as_deref());
    field("error", row.error.as_deref());
    field("failed", row.failed_at.as_deref());
    field("published", row.published_at.as_deref());
    if row.state == "quarantined" {
        let source = row.source.as_deref().map(|source| ("source", source));
        let flags = Vec::from_iter(source.into_iter().chain([("layout", table.layout.name())]));
        let next = |action: &str| command(&format!("messages {action}"), &row.id, &flags);
        let next = format!("{} or {}", next("requeue"), next("discard"));
        field("next", Some(&next));
    }
    text
}

fn add_field(text: &mut String, name: &str, value: Option<&str>) {
    // A body or response keeps its lines, each indented so that it cannot pass for a field.
    let lines = value.into_iter().flat_map(str::lines);
    for (name, line) in [name].into_iter().chain(std::iter::repeat("")).zip(lines) {
        text.push_str(&format!("{name:<9}{}\n", shown(line)));
    }
}

fn outcome_text(one: &Outcome, retained: &[RetainedMessage]) -> String {
    let mut text = String::new();
    let mut field = |name, value: Option<&str>| add_field(&mut text, name, value);
    field("message", Some(&one.id));
    field("for", Some(&one.subscriber));
    field("source", Some(&one.source));
    field("topic", Some(&one.topic));
    field("key", one.key.as_deref());
    let ended_at = one.ended_at.map(|time| format!(" at {time:.0}")).unwrap_or_default();
    field("outcome", Some(&format!("{}{ended_at}", one.outcome)));
    field("why", Some(&one.meaning()));
    field("host", one.host.as_deref());
    field("failed", one.last_error.as_deref());
    let again = format!(
        "`sendoff messages resend --id {} --subscriber {} --yes` runs it again",
        quoted(&one.id),
        quoted(&one.subscriber)
    );
    field("next", retained.iter().any(|kept| kept.source == one.source).then_some(&again));
    text
}

fn text(message: &Message, store: &Store) -> String {
    let mut text = String::new();
    let mut field = |name, value: Option<&str>| add_field(&mut text, name, value);
    let number = |count: u64| (count > 0).then(|| grouped(count));
    field("message", Some(&message.id));
    field("for", handler_of(&message.source).as_deref());
    field("source", Some(own_name(&message.source)));
    field("topic", Some(own_name(&message.topic)));
    field("task", message.task.as_deref());
    field("key", message.key.as_deref().map(own_name));
    field("sent", message.sent_at.map(|time| time.to_string()).as_deref());
    field("body", message.body_bytes.map(|bytes| counted(bytes, "byte")).as_deref());
    field("seq", message.seq.map(|seq| seq.to_string()).as_deref());
    field("place", Some(message.label()));
    field("reason", message.reason.as_deref());
    field("why", message.waiting_for.as_deref());
    field("holds", (message.held > 0).then(|| held(message.held)).as_deref());
    field("attempts", number(message.attempts.into()).as_deref());
    if message.failures.first().map(|last| &last.error) != message.last_error.as_ref() {
        field("error", message.last_error.as_deref());
    }
    for failure in &message.failures {
        field("failed", Some(&format!("{:.0}  {}", failure.at, failure.error)));
    }
    field("detail", message.error_detail.as_deref());
    for (name, value) in message.headers.iter().flatten() {
        field("header", Some(&format!("{name}={value}")));
    }
    field(
        if message.subscriber.is_some() { "stack" } else { "response" },
        message.response.as_deref(),
    );
    field("content", message.body.as_deref().map(String::from_utf8_lossy).as_deref());
    field("next", next(message, store).as_deref());
    text
}

fn held(count: u64) -> String {
    let more = if count >= ListedMessage::HELD_MAX.into() { "at least " } else { "" };
    format!("{more}{} of its key", counted(count, "later message"))
}

/// The commands that would move the message on.
fn next(message: &Message, store: &Store) -> Option<String> {
    let either = |actions: &[&str]| {
        let flags = match message.subscriber.as_deref() {
            Some(name) if message.subscriber == handler_of(&message.source) => {
                vec![("source", own_name(&message.source)), ("subscriber", name)]
            }
            _ => vec![("source", message.source.as_str())],
        };
        let commands = actions
            .iter()
            .map(|action| command(&format!("messages {action}"), &message.id, &flags));
        Vec::from_iter(commands).join(" or\n")
    };
    Some(match (message.waiting_cause?, &message.held_behind) {
        ("message", Some(id)) => command("messages show", id, &[]),
        ("pause", _) => "`sendoff pauses`, then `sendoff resume`".to_owned(),
        ("worker", _) => command("subscribers show", message.subscriber.as_deref()?, &[]),
        ("no_relay", _) => StallCause::NoRelay.advice().to_owned(),
        ("target" | "stall", _) => "`sendoff doctor`".to_owned(),
        ("abort", _) if message.subscriber.is_some() || message.state != Place::Quarantined => {
            "`sendoff status`, if it stays".to_owned()
        }
        _ if !messages::can_change(store, message.state) => return None,
        ("abort", _) => either(&["discard"]),
        _ if message.reason.as_deref() == Some(QuarantineReason::NoRoute.as_str()) => format!(
            "start a worker that subscribes to its topic, or\nset a target and run {}, or\n{}",
            either(&["retry"]),
            either(&["discard"])
        ),
        _ if message.state == Place::DueLater => either(&["retry", "cancel"]),
        _ if message.state == Place::Quarantined => either(&["retry", "discard"]),
        _ if matches!(message.state, Place::Retrying | Place::Postponed) => {
            either(&["retry", "quarantine", "discard"])
        }
        _ => return None,
    })
}

/// Formats a retained message.
fn retained_text(retained: &RetainedMessage) -> String {
    let target = match retained.target.as_deref() {
        Some(WORKER) => "its subscribers".to_owned(),
        target => shown(target.unwrap_or("an unknown target")),
    };
    format!(
        "kept     {}\nsource   {}\ntopic    {}\nkey      {}\nbody     {}\n\
         place    published at {} to {target}, after {}\n\
         next     `sendoff messages resend --id {} --yes` sends it again\n",
        shown(&retained.id),
        shown(&retained.source),
        shown(&retained.topic),
        retained.key.as_deref().map_or("-".to_owned(), shown),
        counted(retained.body_bytes, "byte"),
        retained.published_at,
        counted(retained.attempts.into(), "failed attempt"),
        quoted(&shown(&retained.id)),
    )
}
