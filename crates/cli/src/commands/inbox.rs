//! `sendoff inbox` and `sendoff quarantine --inbox`: the consumers' retention and quarantine.

use sendoff::Error;
use sendoff::inbox::{ConsumerName, DeliveryQuery, QuarantinedDelivery, WhichDelivery};
use sendoff::server::operations::quarantine::{Resolution, no_such_delivery, resolve_deliveries};
use sendoff::store::Which;
use serde_json::{Value, json};

use super::quarantine_view::QuarantineView;
use super::retention::in_words;
use crate::arguments::{
    InboxArguments, InboxCommand, ListArguments, ResolveArguments, ShowQuarantinedArguments,
};
use crate::configuration::{Configuration, parse_duration};
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, counted, shown, table};
use crate::redact::masked_headers;
use crate::store::Store;

/// The most messages shown for one id.
const SHOWN_MAX: u32 = 100;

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

fn consumer(arguments: &InboxArguments) -> Result<Option<ConsumerName>, Error> {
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
    let messages = fetch(store, &query).await?;
    let is_full = messages.len() == usize::try_from(list.limit).unwrap_or(usize::MAX);
    let next_after = messages.last().filter(|_| is_full).map(|last| last.n);
    let rows: Vec<Vec<String>> = messages
        .iter()
        .map(|message| {
            vec![
                message.n.to_string(),
                shown(&message.consumer),
                shown(&message.id),
                shown(&message.topic),
                message.key.as_deref().map_or("-".to_owned(), shown),
                message.reason.clone(),
                if message.requeued_at.is_some() { "requeued" } else { "quarantined" }.to_owned(),
                shown(message.error.as_deref().unwrap_or_default()),
            ]
        })
        .collect();
    let mut text = if rows.is_empty() {
        "no consumer has quarantined anything\n".to_owned()
    } else {
        let heads = ["n", "consumer", "id", "topic", "key", "reason", "state", "error"];
        table(&heads, &rows)
    };
    if let Some(n) = next_after {
        text.push_str(&format!("there may be more: --after {n}\n"));
    }
    let listed: Vec<Value> = messages.iter().map(as_json).collect();
    format.answer(&json!({ "messages": listed, "next_after": next_after }), &text)?;
    Ok(Exit::Done)
}

/// Shows the consumers' quarantined messages with one id.
pub(super) async fn show(
    store: &Store,
    arguments: &ShowQuarantinedArguments,
    format: Format,
) -> CommandResult {
    let show = &arguments.show;
    let query = DeliveryQuery {
        consumer: consumer(&arguments.inbox)?,
        id: Some(show.id.clone()),
        after: 0,
        rows_max: SHOWN_MAX,
    };
    let mut messages = fetch(store, &query).await?;
    messages.retain(|message| show.source.as_ref().is_none_or(|source| *source == message.source));
    if messages.is_empty() {
        return Err(no_such_delivery(&show.id).subject(&store.shown).into());
    }
    let text: Vec<String> = messages.iter().map(text).collect();
    let listed: Vec<Value> = messages.iter().map(as_json).collect();
    format.answer(&json!({ "messages": listed }), &text.join("\n"))?;
    Ok(Exit::Done)
}

/// Requeues or discards the consumers' quarantined messages.
pub(super) async fn repair(
    store: &Store,
    arguments: &ResolveArguments,
    which: Which,
    resolution: Resolution,
    format: Format,
) -> CommandResult {
    let which = WhichDelivery { consumer: consumer(&arguments.inbox)?, which };
    let resolved = resolve_deliveries(&*store.inbox()?, &which, resolution).await;
    let (resolved, done) =
        (resolved.map_err(|error| store.explain(error))?, resolution.past_tense());
    format.answer(
        &json!({ "done": done, "messages": resolved }),
        &format!("{done} {}", counted(resolved, "message")),
    )?;
    Ok(Exit::Done)
}

/// Quarantined deliveries, with their secrets masked.
async fn fetch(store: &Store, query: &DeliveryQuery) -> Result<Vec<QuarantinedDelivery>, Error> {
    let mut messages =
        store.inbox()?.quarantined_deliveries(query).await.map_err(|error| store.explain(error))?;
    for message in &mut messages {
        message.headers = masked_headers(&message.topic, &message.headers);
    }
    Ok(messages)
}

fn as_json(message: &QuarantinedDelivery) -> Value {
    let headers: serde_json::Map<String, Value> =
        message.headers.iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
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

fn text(message: &QuarantinedDelivery) -> String {
    let requeued = message.requeued_at.map(|at| format!("{at}; its consumer handles it next"));
    let view = QuarantineView {
        id: &message.id,
        consumer: Some(&message.consumer),
        source: &message.source,
        topic: &message.topic,
        key: message.key.as_deref(),
        headers: &message.headers,
        body_bytes: message.body_bytes,
        reason: &message.reason,
        error: message.error.as_deref().unwrap_or("-"),
        attempts: message.attempts,
        quarantined_at: message.quarantined_at,
        more: requeued.map(|requeued| ("requeued", requeued)),
    };
    view.text()
}
