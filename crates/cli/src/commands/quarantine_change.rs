//! `sendoff quarantine requeue` and `discard`.

use std::io::IsTerminal;

use sendoff_core::inbox::DeliveryQuery;
use sendoff_core::store::{MessageAction, RepairResult, Which};
use sendoff_core::{Error, ErrorKind};
use sendoff_server::operations::messages::{Changed, Selection, log_deleted};
use sendoff_server::operations::quarantine::{Resolution, resolve, resolve_listed, which};
use sendoff_stores::{TableId, TableQuery};
use serde_json::json;

use super::quarantine_target::{Quarantine, not_for_tables, row_not_quarantined};
use super::{change_view, inbox};
use crate::arguments::ResolveArguments;
use crate::confirm::{CONFIRMING, SHOWN_MAX, ask, has_terminal};
use crate::exit::{CommandResult, Exit, Failure};
use crate::layout::Table;
use crate::log;
use crate::output::{Format, cell, counted, grouped, table};
use crate::store::Store;

/// A message's source, id and topic.
type Name = [Option<String>; 3];

/// A message as a confirmation saw it.
#[derive(PartialEq, Eq)]
struct Listed {
    name: Name,
    is_requeued: bool,
}

pub(super) async fn requeue(
    quarantine: Quarantine<'_>,
    arguments: &ResolveArguments,
    format: Format,
) -> CommandResult {
    let result = change(quarantine, arguments, Resolution::Requeue).await?;

    if let Quarantine::Inbox(store) = quarantine
        && result.messages == 0
        && deliveries(store, arguments).await.is_ok_and(|selected| !selected.is_empty())
    {
        tracing::warn!("the selected messages are already requeued, and wait for their consumer");
    }

    report(quarantine, Resolution::Requeue, &result, format)
}

/// Without a terminal it does not ask, so that scripts need no `--yes`.
pub(super) async fn discard(
    quarantine: Quarantine<'_>,
    arguments: &ResolveArguments,
    yes: bool,
    format: Format,
) -> CommandResult {
    let (asks, selection) = (!yes && has_terminal(), selection(arguments));
    let result = match quarantine {
        Quarantine::Outbox(store) => discard_messages(store, &selection, asks).await?,
        Quarantine::Table(table) => {
            discard_named(quarantine, arguments, asks, async || rows(table, &selection).await)
                .await?
        }
        Quarantine::Inbox(store) => {
            discard_named(quarantine, arguments, asks, async || deliveries(store, arguments).await)
                .await?
        }
    };
    let mut subject = json!(selection);
    subject["inbox"] = json!(arguments.inbox.inbox);
    subject["consumer"] = json!(arguments.inbox.consumer);
    log::change("discard", subject, result.messages);
    report(quarantine, Resolution::Discard, &result, format)
}

fn selection(arguments: &ResolveArguments) -> Selection {
    let (id, source) = (arguments.id.clone(), arguments.source.clone());
    let (reason, all) = (arguments.reason.clone(), arguments.all);
    Selection { id, source, reason, all, ..Selection::default() }
}

async fn discard_messages(
    store: &Store,
    selection: &Selection,
    asks: bool,
) -> Result<RepairResult, Failure> {
    let mut consent = Ok(());
    let confirm = |preview: &Changed| {
        if preview.matched > 0 {
            consent = change_view::confirm(MessageAction::Discard, preview);
        }
        consent.is_ok()
    };
    let confirm = asks.then_some(confirm);
    let result = resolve_listed(&*store.admin(), selection, Resolution::Discard, confirm).await;
    consent?;
    Ok(result.map_err(|error| store.explain(error))?)
}

/// Consumers and tables delete a selection in one statement, which returns no names. So `list` reads
/// them first, and again after the question.
async fn discard_named(
    quarantine: Quarantine<'_>,
    arguments: &ResolveArguments,
    asks: bool,
    list: impl AsyncFn() -> Result<Vec<Listed>, Error>,
) -> Result<RepairResult, Failure> {
    let names = match list().await {
        // An unreadable row must not keep a script from discarding it.
        Err(error) if !asks && error.kind() == ErrorKind::Invalid => {
            let result = change(quarantine, arguments, Resolution::Discard).await?;
            tracing::warn!(%error, "could not read the ids of the discarded messages");
            return Ok(result);
        }
        names => names?,
    };
    if asks && !names.is_empty() {
        ask(&question(&names))?;
        if list().await? != names {
            let error = Error::new(ErrorKind::Conflict, CONFIRMING)
                .detail("the selection has changed since it was listed; nothing was discarded")
                .advice("repeat the command, or pass --yes");
            return Err(Failure::with_exit(Exit::GaveUp, error));
        }
    }
    let result = change(quarantine, arguments, Resolution::Discard).await?;
    log_deleted(MessageAction::Discard, names.iter().map(|one| json!(one.name)));
    Ok(result)
}

fn question(names: &[Listed]) -> String {
    let row = |one: &Listed| one.name.iter().map(|part| cell(part.as_deref())).collect();
    let rows: Vec<Vec<String>> = names.iter().take(SHOWN_MAX).map(row).collect();
    let mut text = table(&["source", "id", "topic"], &rows);
    if names.len() > SHOWN_MAX {
        text.push_str(&format!("and {} more\n", grouped((names.len() - SHOWN_MAX) as u64)));
    }

    // The list stops at its limit, but the discard does not.
    let bound = if names.len() >= Selection::LIMIT_MAX as usize { "at least " } else { "" };
    text + &format!("would discard {bound}{} permanently", counted(names.len() as u64, "message"))
}

async fn rows(table: &Table, selection: &Selection) -> Result<Vec<Listed>, Error> {
    let all = TableQuery::Quarantined(Selection::LIMIT_MAX);
    let query = table_id(which(selection)?)?.map_or(all, TableQuery::Id);
    let rows = table.backend.table_rows(&query).await?.into_iter();
    let rows = rows.filter(|row| row.state == "quarantined");
    let names = rows.map(|row| [row.source, Some(row.id), row.topic]);
    Ok(names.map(|name| Listed { name, is_requeued: false }).collect())
}

async fn deliveries(store: &Store, arguments: &ResolveArguments) -> Result<Vec<Listed>, Error> {
    let (consumer, id) = (inbox::consumer(&arguments.inbox)?, arguments.id.clone());
    let mut query = DeliveryQuery { consumer, id, after: 0, rows_max: 1_000 };
    let matches = |wanted: &Option<String>, found: &str| wanted.as_ref().is_none_or(|w| w == found);
    let mut names = Vec::new();
    while names.len() < Selection::LIMIT_MAX as usize {
        let page = store.inbox()?.quarantined_deliveries(&query).await;
        let mut page = page.map_err(|error| store.explain(error))?;
        let Some(last) = page.last() else { break };
        query.after = last.n;
        page.retain(|one| {
            matches(&arguments.source, &one.source) && matches(&arguments.reason, &one.reason)
        });
        page.retain(|one| arguments.id.is_some() || one.reason != sendoff_core::inbox::HELD);
        names.extend(page.into_iter().map(|one| Listed {
            name: [one.source, one.id, one.topic].map(Some),
            is_requeued: one.requeued_at.is_some(),
        }));
    }
    Ok(names)
}

async fn change(
    quarantine: Quarantine<'_>,
    arguments: &ResolveArguments,
    resolution: Resolution,
) -> Result<RepairResult, Error> {
    let selection = selection(arguments);
    let messages = match quarantine {
        Quarantine::Outbox(store) => {
            let result = resolve(&*store.admin(), &selection, resolution).await;
            return result.map_err(|error| store.explain(error));
        }
        Quarantine::Table(table) => change_rows(table, which(&selection)?, resolution).await?,
        Quarantine::Inbox(store) => {
            inbox::repair(store, &arguments.inbox, which(&selection)?, resolution).await?
        }
    };
    Ok(RepairResult { messages, released: 0 })
}

async fn change_rows(table: &Table, which: Which, resolution: Resolution) -> Result<u64, Error> {
    let id = table_id(which)?;
    let messages = match resolution {
        Resolution::Requeue => table.backend.table_requeue(id.as_ref()).await?,
        Resolution::Discard => table.backend.table_discard(id.as_ref()).await?,
    };
    match id {
        Some(TableId { id, .. }) if messages == 0 => Err(row_not_quarantined(table, &id)),
        _ => Ok(messages),
    }
}

/// Unlike in the outbox, an id without a source selects the rows of every source.
fn table_id(which: Which) -> Result<Option<TableId>, Error> {
    match which {
        Which::All => Ok(None),
        Which::Id { id, source } => Ok(Some(TableId { id, source })),
        Which::Reason(_) => {
            let advice = "the table stores reasons as free text; pass an id or --all";
            Err(not_for_tables("--reason").advice(advice))
        }
    }
}

fn report(
    quarantine: Quarantine<'_>,
    resolution: Resolution,
    &RepairResult { messages, released }: &RepairResult,
    format: Format,
) -> CommandResult {
    let done = resolution.past_tense();
    let mut text = format!("{done} {}", counted(messages, "message"));
    // Programs may read a pipe, so it keeps the zero.
    if let Quarantine::Outbox(_) = quarantine
        && (released > 0 || !std::io::stdout().is_terminal())
    {
        text.push_str(&format!(", released {}", counted(released, "held one")));
    }
    format.answer(&json!({ "done": done, "messages": messages, "released": released }), &text)?;
    Ok(Exit::Done)
}
