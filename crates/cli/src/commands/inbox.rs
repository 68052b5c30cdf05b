//! `sendoff inbox` and `sendoff quarantine --inbox`: the consumers' retention and quarantine.

use sendoff_core::Error;
use sendoff_core::inbox::{ConsumerName, DeliveryQuery, QuarantinedDelivery, WhichDelivery};
use sendoff_core::store::Which;
use sendoff_server::operations::headers::masked_headers;
use sendoff_server::operations::inbox;
use sendoff_server::operations::quarantine::{Resolution, no_such_delivery, resolve_deliveries};
use serde_json::{Value, json};

use super::quarantine_view::delivery_text;
use super::retention::in_words;
use crate::arguments::{InboxArguments, InboxCommand, ListArguments, ShowQuarantinedArguments};
use crate::configuration::{Configuration, parse_duration};
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, cell, shown, table};
use crate::store::Store;

/// Sets the inbox's retention if `--keep` is given, and prints it.
pub(crate) async fn run(
    configuration: &Configuration,
    command: &InboxCommand,
    format: Format,
) -> CommandResult {
    let InboxCommand::Retention(arguments) = command;
    let refuse = |why| Error::invalid("reading --keep", why);
    let wanted = arguments.keep.as_deref().map(parse_duration).transpose().map_err(refuse)?;
    let store = Store::open(configuration, false)?;
    store.check_schema().await?;
    if let Some(keep_for) = wanted {
        let set = store.inbox()?.set_inbox_retention(keep_for).await;
        set.map_err(|error| store.explain(error))?;
    }
    let keep_for = store.inbox()?.inbox_retention().await.map_err(|error| store.explain(error))?;
    format.answer(
        &json!({ "store": store.shown, "keep_for_ms": keep_for.as_millis() }),
        &format!("the inbox remembers handled messages for {}", in_words(keep_for)),
    )?;
    Ok(Exit::Done)
}

pub(super) fn consumer(arguments: &InboxArguments) -> Result<Option<ConsumerName>, Error> {
    arguments.consumer.as_deref().map(ConsumerName::new).transpose()
}

/// Lists the consumers' quarantined messages.
pub(super) async fn list(store: &Store, list: &ListArguments, format: Format) -> CommandResult {
    let query = DeliveryQuery {
        consumer: consumer(&list.inbox)?,
        id: None,
        after: list.after,
        rows_max: list.limit,
    };
    let messages = store.inbox()?.quarantined_deliveries(&query).await;
    let messages = messages.map_err(|error| store.explain(error))?;
    let next_after = messages.get(list.limit as usize - 1).map(|last| last.n);
    let mut text = if messages.is_empty() {
        "no consumer has quarantined anything\n".to_owned()
    } else {
        as_table(&messages)
    };
    if let Some(n) = next_after {
        text.push_str(&format!("there may be more: --after {n}\n"));
    }
    let listed: Vec<Value> = messages.iter().map(as_json).collect();
    format.answer(&json!({ "messages": listed, "next_after": next_after }), &text)?;
    Ok(Exit::Done)
}

/// The first page of the consumers' quarantine, as JSON and as text to follow the relay's.
pub(super) async fn beside(store: &Store, limit: u32) -> Result<(Vec<Value>, String), Error> {
    let query = DeliveryQuery { rows_max: limit, ..DeliveryQuery::default() };
    let read = async { store.inbox()?.quarantined_deliveries(&query).await };
    let messages = inbox::if_readable(store, read).await.map_err(|error| store.explain(error))?;
    let mut text = String::new();
    if !messages.is_empty() {
        text = format!("\nquarantined by consumers (--inbox):\n{}", as_table(&messages));
    }
    if let Some(last) = messages.get(limit as usize - 1) {
        text.push_str(&format!("there may be more: --inbox --after {}\n", last.n));
    }
    Ok((messages.iter().map(as_json).collect(), text))
}

fn state_of(message: &QuarantinedDelivery) -> &'static str {
    match message.requeued_at {
        None => "quarantined",
        Some(_) if message.reason == sendoff_core::inbox::HELD => "waiting",
        Some(_) => "requeued",
    }
}

fn as_table(messages: &[QuarantinedDelivery]) -> String {
    let rows: Vec<Vec<String>> = messages
        .iter()
        .map(|message| {
            vec![
                message.n.to_string(),
                shown(&message.consumer),
                shown(&message.id),
                shown(&message.source),
                shown(&message.topic),
                cell(message.key.as_deref()),
                message.reason.clone(),
                state_of(message).to_owned(),
                shown(message.error.as_deref().unwrap_or_default()),
            ]
        })
        .collect();
    table(&["n", "consumer", "id", "source", "topic", "key", "reason", "state", "error"], &rows)
}

/// Shows the consumers' quarantined messages with one id.
pub(super) async fn show(
    store: &Store,
    arguments: &ShowQuarantinedArguments,
    format: Format,
) -> CommandResult {
    let show = &arguments.show;
    let found = inbox::find(store, consumer(&arguments.inbox)?, &show.id, show.source.as_deref());
    let messages = found.await.map_err(|error| store.explain(error))?;
    if messages.is_empty() {
        return Err(no_such_delivery(&show.id).subject(&store.shown).into());
    }
    let text: Vec<String> = messages.iter().map(delivery_text).collect();
    let listed: Vec<Value> = messages.iter().map(as_json).collect();
    format.answer(&json!({ "messages": listed }), &text.join("\n"))?;
    Ok(Exit::Done)
}

/// Requeues or discards the consumers' quarantined messages, and returns the count.
pub(super) async fn repair(
    store: &Store,
    arguments: &InboxArguments,
    which: Which,
    resolution: Resolution,
) -> Result<u64, Error> {
    let which = WhichDelivery { consumer: consumer(arguments)?, which };
    resolve_deliveries(store, &which, resolution).await.map_err(|error| store.explain(error))
}

fn as_json(message: &QuarantinedDelivery) -> Value {
    let headers = masked_headers(&message.topic, &message.headers);
    let headers: serde_json::Map<String, Value> =
        headers.iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
    json!({
        "n": message.n,
        "consumer": message.consumer,
        "id": message.id,
        "source": message.source,
        "topic": message.topic,
        "key": message.key,
        "headers": headers,
        "body_bytes": message.body_bytes,
        "reason": message.reason,
        "error": message.error,
        "attempts": message.attempts,
        "quarantined_at": message.quarantined_at,
        "requeued_at": message.requeued_at,
    })
}
