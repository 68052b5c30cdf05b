//! `sendoff barrier status`, `why` and `list`.

use sendoff_core::barrier::BarrierId;
use sendoff_server::json::StatusWithState;
use sendoff_server::operations::{barriers, why};
use serde_json::json;

use super::{open, require_found, text};
use crate::arguments::ListBarriersArguments;
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit};
use crate::output::Format;

/// Prints a barrier's status.
pub(super) async fn status(
    configuration: &Configuration,
    id: &BarrierId,
    format: Format,
) -> CommandResult {
    let store = open(configuration).await?;
    let found = store.barriers()?.barrier_status(id).await;
    let status = require_found(&store, "reading the barrier's status", id, found)?;
    let text = text::status(&status);
    format.answer(&StatusWithState::from(status), &text)?;
    Ok(Exit::Done)
}

/// Prints what a barrier is waiting for.
pub(super) async fn why(
    configuration: &Configuration,
    id: &BarrierId,
    format: Format,
) -> CommandResult {
    let store = open(configuration).await?;
    let found = why::diagnose(&store, id).await;
    let why = require_found(&store, "explaining the barrier", id, found)?;
    format.answer(&why, &text::why(&why))?;
    Ok(Exit::Done)
}

/// Prints a page of barriers.
pub(super) async fn list(
    configuration: &Configuration,
    tenant: &str,
    arguments: &ListBarriersArguments,
    format: Format,
) -> CommandResult {
    let store = open(configuration).await?;
    let page = barriers::list(&store, tenant, arguments.after.as_deref(), arguments.limit).await;
    let (barriers, next_after) = page.map_err(|error| store.explain(error))?;
    let text = text::list(&barriers, next_after.as_deref());
    format.answer(&json!({ "barriers": barriers, "next_after": next_after }), &text)?;
    Ok(Exit::Done)
}
