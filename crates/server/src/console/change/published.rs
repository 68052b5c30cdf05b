//! Resends retained messages.

use maud::Markup;
use sendoff_core::store::RetainedCursor;
use sendoff_core::text::{grouped, plural};

use super::view::{Proposal, Report, Row};
use crate::admin::actions::{Action, Done, Resent};
use crate::admin::{Failure, Result};
use crate::console::context::Context;
use crate::console::filter::Filter;
use crate::console::widgets::badge;
use crate::operations::messages::{Message, MessageQuery, PUBLISHED, SCAN_MAX};
use crate::operations::resend::Selection;
use crate::problem::Code;

/// The most messages that one confirmation covers.
const MESSAGES_MAX: u32 = 1_000;
/// How many of them are shown, and resent one by one so that each has a result.
const NAMED_MAX: usize = 50;

pub(super) async fn propose(
    context: &Context,
    filter: &Filter,
    mut marks: Vec<RetainedCursor>,
) -> Result<Proposal> {
    let mut messages = Vec::new();
    if marks.is_empty() {
        let mut query = filter.in_state(Some(PUBLISHED)).query;
        (query.limit, query.scan) = (Some(MESSAGES_MAX), Some(SCAN_MAX));
        let page = context.service.messages(&context.user, query).await?;
        if page.next_after.is_some() {
            return Err(Failure::invalid(
                "1,000 or more messages may match. Narrow the filter, or use `sendoff messages resend`.",
            ));
        }
        messages.extend(page.messages.into_iter().rev());
    }
    for mark in in_order(&mut marks)? {
        messages.extend(find(context, *mark).await?);
    }
    let picked = messages.iter().filter_map(|message| message.mark.clone()).collect();
    let rows = messages.into_iter().take(NAMED_MAX).map(|one| row(one, badge("good", "Published")));
    let effect = "They are published again with their ids, so a target may drop them as duplicates. \
         Handlers without a transaction run again.";
    Ok(Proposal { picked, notes: vec![effect.to_owned()], rows: rows.collect() })
}

pub(super) async fn apply(context: &Context, mut marks: Vec<RetainedCursor>) -> Result<Report> {
    let marks = in_order(&mut marks)?;
    let (named, rest) = marks.split_at(marks.len().min(NAMED_MAX));
    let (mut total, mut rows) = (Resent::default(), Vec::new());
    for batch in named.chunks(1).chain((!rest.is_empty()).then_some(rest)) {
        let marks = batch.iter().map(ToString::to_string).collect();
        let action = Action::Resend(Selection { marks, ..Selection::default() });
        let message = if let [mark] = batch { find(context, *mark).await? } else { None };
        let Done::Resent(done) = context.service.apply(&context.user, action).await? else {
            return Err(Failure::new(Code::Unavailable, "the resend has no result"));
        };
        let status = match (done.sent, done.waiting) {
            (0, 0) => badge("", "No longer retained"),
            (0, _) => badge("", "Already in the outbox"),
            _ => badge("good", "Resent"),
        };
        rows.extend(message.map(|message| row(message, status)));
        total.sent += done.sent;
        total.waiting += done.waiting;
        total.gone += done.gone;
    }
    let notes = [(total.waiting, "already in the outbox"), (total.gone, "no longer retained")];
    let notes = notes.into_iter().filter(|(count, _)| *count > 0);
    let notes = notes
        .map(|(count, why)| format!("{} {} {why}.", grouped(count), plural(count, "is", "are")));
    Ok(Report {
        verb: "Resent".to_owned(),
        changed: total.sent,
        confirmed: marks.len() as u64,
        notes: notes.collect(),
        rows,
        again: Vec::new(),
    })
}

/// Oldest first, which keeps each key's order.
fn in_order(marks: &mut Vec<RetainedCursor>) -> Result<&[RetainedCursor]> {
    if marks.len() > MESSAGES_MAX as usize {
        return Err(Failure::invalid("Select at most 1,000 messages."));
    }
    marks.sort_unstable();
    marks.dedup();
    Ok(marks)
}

async fn find(context: &Context, mark: RetainedCursor) -> Result<Option<Message>> {
    // The list is newest first, so this page starts at the mark.
    let after = RetainedCursor { seq: mark.seq.saturating_add(1), ..mark };
    let query = MessageQuery {
        state: Some(PUBLISHED.to_owned()),
        after: Some(after.to_string()),
        limit: Some(1),
        ..MessageQuery::default()
    };
    let first = context.service.messages(&context.user, query).await?.messages.pop();
    Ok(first.filter(|message| message.mark == Some(mark.to_string())))
}

fn row(message: Message, status: Markup) -> Row {
    let Message { id, source, topic, key, .. } = message;
    Row { id, source, topic, key, error: None, status }
}
