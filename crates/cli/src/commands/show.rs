//! `sendoff show ID`: a message's state and the reason for it.

use sendoff::server::operations::messages;
use sendoff::store::{MessageStatus, Place, RetainedMessage};
use sendoff::{Error, ErrorKind, TableId, TableQuery, TableRow};
use serde::Serialize;

use crate::arguments::ShowArguments;
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit};
use crate::layout::Table;
use crate::output::{Format, counted, shown};
use crate::store::{Store, quoted};

#[derive(Debug, Serialize)]
struct Explained<'a> {
    #[serde(flatten)]
    status: &'a MessageStatus,
    why: String,
}

/// Prints every message with the id.
pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &ShowArguments,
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
        return print_rows(&table, &rows, format);
    }
    let store = Store::open(configuration, false)?;
    store.check_schema().await?;
    let source = arguments.source.as_deref();
    let (statuses, retained) = messages::find(&store, &arguments.id, source)
        .await
        .map_err(|error| store.explain(error))?;
    if statuses.is_empty() && retained.is_empty() {
        let advice =
            "it was never committed here, or its id has expired (`horizon`, 24 h by default)";
        return Err(not_found(&store.shown, arguments).advice(advice).into());
    }
    let explained: Vec<Explained<'_>> =
        statuses.iter().map(|status| Explained { status, why: why(status) }).collect();
    let text: Vec<String> =
        explained.iter().map(text).chain(retained.iter().map(retained_text)).collect();
    let value = serde_json::json!({ "messages": explained, "kept": retained });
    format.answer(&value, &text.join("\n"))?;
    Ok(Exit::Done)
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
        let (id, layout) = (quoted(&shown(&row.id)), table.layout.name());
        let next = |command: &str| format!("`sendoff quarantine {command} {id} --layout {layout}`");
        let next = format!("{} or {}", next("requeue"), next("discard"));
        field("next", Some(&next));
    }
    text
}

/// Explains a message's state and what would change it.
fn why(status: &MessageStatus) -> String {
    let at = |time: Option<sendoff::time::Timestamp>| {
        time.map_or("an unknown time".to_owned(), |time| time.to_string())
    };
    let error = status.last_error.as_deref().unwrap_or("no error was recorded");
    match status.place {
        Place::Ready => match &status.owner {
            Some(owner) => format!("committed; relay {owner} leases its lane and takes it next"),
            None => "committed; no relay leases its lane (row-lock relays never do): is `sendoff relay` running?".to_owned(),
        },
        Place::DueLater => format!("not due before {}", at(status.due_at)),
        Place::Retrying => format!(
            "its publish failed ({} counted); it is tried again at {}: {error}",
            status.attempts,
            at(status.retry_at)
        ),
        Place::Paused => "it is paused; `sendoff pauses` shows why".to_owned(),
        Place::Postponed => {
            "deferred until its target has capacity".to_owned()
        }
        Place::Held => match &status.held_behind {
            Some(id) => format!(
                "held behind message {id} of the same key; see `sendoff show {}`",
                quoted(id)
            ),
            None => "held behind an earlier message of its key".to_owned(),
        },
        Place::Quarantined => format!(
            "quarantined{}: {error}; `sendoff quarantine show {}` says more",
            // Whether the key waits depends on the row's hold policy, which `quarantine show`
            // reports.
            if status.key.is_some() { ", and its key may wait behind it" } else { "" },
            quoted(&status.id)
        ),
        Place::Gone => "the target confirmed it, or an operator discarded it".to_owned(),
    }
}

fn text(explained: &Explained<'_>) -> String {
    let status = explained.status;
    let mut text = format!("message  {}\nsource   {}\n", shown(&status.id), shown(&status.source));
    let mut field = |name: &str, value: Option<String>| {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            text.push_str(&format!("{name:<9}{}\n", shown(&value)));
        }
    };
    field("topic", Some(status.topic.clone()));
    field("key", status.key.clone());
    field("sent", status.sent_at.map(|time| time.to_string()));
    field("body", status.body_bytes.map(|bytes| counted(bytes, "byte")));
    field("seq", status.seq.map(|seq| seq.to_string()));
    field("place", Some(place(status.place).to_owned()));
    field("why", Some(explained.why.clone()));
    text
}

/// Formats a retained message.
fn retained_text(retained: &RetainedMessage) -> String {
    let target = retained.target.as_deref().map_or("an unknown target".to_owned(), shown);
    format!(
        "kept     {}\nsource   {}\ntopic    {}\nkey      {}\nbody     {}\n\
         place    published at {} to {target}, after {}\n\
         next     `sendoff resend --id {} --yes` sends it again\n",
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

fn place(place: Place) -> &'static str {
    match place {
        Place::Ready => "ready",
        Place::DueLater => "due later",
        Place::Retrying => "retrying",
        Place::Postponed => "postponed",
        Place::Paused => "paused",
        Place::Held => "held",
        Place::Quarantined => "quarantined",
        Place::Gone => "gone",
    }
}
