//! Requeues and discards messages that consumers have quarantined.

use maud::{Markup, html};
use sendoff_core::inbox::HELD;
use sendoff_core::text::grouped;

use super::view::{Proposal, Report, Row};
use crate::admin::actions::{Action, QuarantineSelection};
use crate::admin::inbox::InboxQuery;
use crate::admin::{Failure, Result};
use crate::console::context::Context;
use crate::console::filter::Filter;
use crate::console::pick::InboxPick;
use crate::console::widgets::{badge, capitalised, name};
use crate::operations::inbox::InboxMessage;
use crate::operations::quarantine::Resolution;
use crate::problem::Code;

/// The most messages that one confirmation covers. Each is changed in a transaction of its own.
const MESSAGES_MAX: u32 = 200;

pub(super) async fn propose(
    context: &Context,
    resolution: Resolution,
    filter: &Filter,
    picks: Vec<InboxPick>,
) -> Result<Proposal> {
    let mut notes = vec![effect(resolution).to_owned()];
    let messages = if picks.is_empty() {
        let query = InboxQuery { limit: Some(MESSAGES_MAX), ..filter.inbox() };
        let page = context.service.inbox_quarantine(query).await?;
        if page.next_after.is_some() {
            notes.push("More messages may match. Repeat this afterwards for the rest.".to_owned());
        }
        page.messages
    } else {
        find(context, &picks).await?
    };
    let (mut picked, mut rows) = (Vec::new(), Vec::new());
    for message in messages {
        let status = refusal(resolution, &message, &picks).unwrap_or_else(|| {
            picked.push(InboxPick::of(&message).to_string());
            if message.requeued { badge("info", "Requeued") } else { badge("bad", "Quarantined") }
        });
        rows.push(row(message, &status));
    }
    Ok(Proposal { picked, notes, rows })
}

pub(in crate::console) fn effect(resolution: Resolution) -> &'static str {
    match resolution {
        Resolution::Requeue => "The consumer tries once more. Fix the cause first.",
        Resolution::Discard => "Discarded messages are deleted and never handled.",
    }
}

fn refusal(resolution: Resolution, message: &InboxMessage, picks: &[InboxPick]) -> Option<Markup> {
    let was_quarantined = picks.iter().any(|pick| pick.position == message.n && !pick.is_requeued);

    // A held message has not failed, so it is discarded only if it was ticked.
    let is_spared = resolution == Resolution::Requeue || picks.is_empty();

    match resolution {
        _ if message.reason == HELD && is_spared => Some(badge("", "Waits for its key")),
        Resolution::Requeue if message.requeued => Some(badge("", "Already requeued")),
        Resolution::Discard if message.requeued && was_quarantined => {
            Some(badge("", "Requeued meanwhile"))
        }
        _ => None,
    }
}

pub(super) async fn apply(
    context: &Context,
    resolution: Resolution,
    picks: Vec<InboxPick>,
) -> Result<Report> {
    let (verb, confirmed) = (capitalised(resolution.past_tense()), picks.len() as u64);
    let (mut changed, mut rows) = (0, Vec::new());
    for message in find(context, &picks).await? {
        if let Some(status) = refusal(resolution, &message, &picks) {
            rows.push(row(message, &status));
            continue;
        }

        let which = QuarantineSelection {
            consumer: Some(message.consumer.clone()),
            source: Some(message.source.clone()),
            id: Some(message.id.clone()),
            ..QuarantineSelection::default()
        };
        let status =
            match context.service.apply(&context.user, Action::Resolve(resolution, which)).await {
                Ok(_) => {
                    changed += 1;
                    badge("good", &verb)
                }
                Err(failure) if matches!(failure.code, Code::NotFound | Code::Invalid) => {
                    badge("", "No longer quarantined")
                }
                Err(failure) => {
                    let detail =
                        format!("{verb} {} before this: {}", grouped(changed), failure.detail);
                    return Err(Failure { detail, ..failure });
                }
            };
        rows.push(row(message, &status));
    }
    let gone = confirmed - rows.len() as u64;
    let notes = (gone > 0).then(|| format!("{} had left the quarantine.", grouped(gone)));
    Ok(Report { verb, changed, confirmed, notes: Vec::from_iter(notes), rows, again: Vec::new() })
}

async fn find(context: &Context, picks: &[InboxPick]) -> Result<Vec<InboxMessage>> {
    if picks.len() > MESSAGES_MAX as usize {
        return Err(Failure::invalid(format!("Select at most {MESSAGES_MAX} messages.")));
    }
    let mut found = Vec::new();
    for &InboxPick { position: n, .. } in picks {
        let query =
            InboxQuery { after: Some(n.saturating_sub(1)), limit: Some(1), ..Default::default() };
        let first = context.service.inbox_quarantine(query).await?.messages.pop();
        found.extend(first.filter(|message| message.n == n));
    }
    Ok(found)
}

fn row(message: InboxMessage, status: &Markup) -> Row {
    let InboxMessage { consumer, id, source, topic, key, error, .. } = message;
    let status = html! { (status) small { "Consumer " (name(&consumer)) } };
    Row { id, source, topic, key, error, status }
}
