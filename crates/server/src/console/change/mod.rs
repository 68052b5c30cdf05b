//! `/console/confirm/LIST/ACTION?...`: changes the ticked messages of a list, or a filter's matches.
//!
//! GET finds the messages and puts their positions and states in its form. POST changes only those, so
//! nothing that arrives or changes its state in between is touched.

mod inbox;
mod outbox;
mod published;
mod view;

use std::str::FromStr;

use axum::response::Response;
use maud::Markup;
use sendoff_core::store::MessageAction;

use super::context::{Context, Submission};
use super::filter::Filter;
use super::layout;
use super::rows::Button;
use crate::admin::{Failure, Result};
use crate::operations::quarantine::Resolution;
use crate::problem::Code;

pub(super) use inbox::effect as effect_on_consumers;
pub(super) use outbox::REQUEUE_EFFECT;
pub(super) use view::form;

enum Change {
    Outbox(MessageAction),
    Resend,
    Inbox(Resolution),
}

pub(super) async fn ask(context: Context) -> Response {
    layout::page(&context, "Confirm", Box::pin(question(&context)).await)
}

pub(super) async fn apply(Submission { context, picked }: Submission) -> Response {
    let result = Box::pin(result(&context, &picked)).await;
    // The sidebar's count should include the change.
    let _ = context.service.counts().await;
    layout::page(&context, if result.is_ok() { "Result" } else { "Change failed" }, result)
}

async fn question(context: &Context) -> Result<Markup> {
    let (button, change) = parse(context)?;
    let (filter, picks) = (Filter::read(context)?, context.parameters("pick"));
    // Only a selection has a way back of its own. An empty one must not mean every message.
    if picks.is_empty() && !context.bytes("back").is_empty() {
        return Err(nothing_selected());
    }
    let proposal = match change {
        Change::Outbox(action) => {
            outbox::propose(context, button, action, &filter, parsed(&picks)?).await?
        }
        Change::Resend => published::propose(context, &filter, parsed(&picks)?).await?,
        Change::Inbox(resolution) => {
            inbox::propose(context, resolution, &filter, parsed(&picks)?).await?
        }
    };
    Ok(proposal.render(context, button, &filter, &back(context, &filter)))
}

async fn result(context: &Context, picked: &str) -> Result<Markup> {
    let (button, change) = parse(context)?;
    let (filter, picks) = (Filter::read(context)?, Vec::from_iter(picked.split_whitespace()));
    if picks.is_empty() {
        return Err(nothing_selected());
    }
    let report = match change {
        Change::Outbox(action) => outbox::apply(context, button, action, parsed(&picks)?).await?,
        Change::Resend => published::apply(context, parsed(&picks)?).await?,
        Change::Inbox(resolution) => inbox::apply(context, resolution, parsed(&picks)?).await?,
    };
    Ok(report.render(context, &back(context, &filter)))
}

fn parse(context: &Context) -> Result<(Button, Change)> {
    context.user.require_operator()?;
    let outbox =
        Button::OF_OUTBOX.map(|(button, action)| ("messages", button, Change::Outbox(action)));
    let others = [
        ("published", Button::RESEND, Change::Resend),
        ("inbox", Button::REQUEUE, Change::Inbox(Resolution::Requeue)),
        ("inbox", Button::DISCARD, Change::Inbox(Resolution::Discard)),
    ];
    let mut all = outbox.into_iter().chain(others);
    let found = all.find(|(list, button, _)| button.path(list) == context.path());
    let found = found.map(|(_, button, change)| (button, change));
    found.ok_or_else(|| Failure::new(Code::NoRoute, "there is no such action"))
}

fn parsed<T: FromStr>(picks: &[impl AsRef<str>]) -> Result<Vec<T>> {
    let malformed = |_| Failure::invalid("the selection is malformed");
    picks.iter().map(|pick| pick.as_ref().parse().map_err(malformed)).collect()
}

fn nothing_selected() -> Failure {
    Failure::invalid("No message is selected.")
}

/// The list that the user came from. Appended to the console's path, it cannot be another site.
fn back(context: &Context, filter: &Filter) -> String {
    match context.parameter("back") {
        path if path.starts_with('/') => context.url(&path, &[]),
        _ if context.path().starts_with("/confirm/inbox") => filter.url(context, "/inbox"),
        _ => filter.list_url(context),
    }
}
