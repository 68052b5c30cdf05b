//! Hashes the state that a confirmation is about, so that its form can be refused after a change.

use std::hash::{DefaultHasher, Hash, Hasher};

use sendoff_core::store::{MessageAction, Place};

use super::context::Context;
use crate::admin::Result;
use crate::admin::actions::{Action, QuarantineSelection};
use crate::admin::inbox::InboxQuery;
use crate::operations::messages::{Changed, Selection};

/// The largest page of a consumer's quarantine.
const INBOX_ROWS_MAX: u32 = 1_000;

/// Reads the action's subject as it is now. It is empty if the action depends on no state.
pub(super) async fn read(context: &Context, action: &Action) -> Result<String> {
    let service = &context.service;

    Ok(match action {
        Action::Resolve(_, group) if group.consumer.is_some() => {
            let query = InboxQuery {
                consumer: group.consumer.clone(),
                id: group.id.clone(),
                source: group.source.clone(),
                reason: group.reason.clone(),
                limit: Some(INBOX_ROWS_MAX),
                ..InboxQuery::default()
            };
            let messages = service.inbox_quarantine(query).await?.messages;
            hash(&Vec::from_iter(messages.iter().map(|message| (message.n, message.requeued))))
        }
        Action::Resolve(_, group) => {
            of_group(context, &preview(context, MessageAction::Discard, group).await?)
        }
        Action::Resume(which) => {
            let scope = which.scope()?;
            let pauses = service.current_pauses().await?;
            let pause =
                pauses.iter().find(|one| one.kind == scope.kind() && one.name == scope.name());
            hash(&pause.map(|pause| (pause.paused_at, &pause.reason)))
        }
        Action::Barrier(id, _) | Action::RetryBatch(id) | Action::AbortBatch(id) => {
            let status = service.barrier_status(id).await?;
            hash(&status.map(|status| (status.incarnation, status.epoch, status.reason.is_some())))
        }
        _ => String::new(),
    })
}

/// What the action would change in a group of the outbox's quarantine.
pub(super) async fn preview(
    context: &Context,
    action: MessageAction,
    group: &QuarantineSelection,
) -> Result<Changed> {
    let state = Some(Place::Quarantined.as_str().to_owned());
    let limit = Some(Selection::LIMIT_MAX);
    let selection = Selection { state, limit, all: false, ..group.selection()? };

    context.service.preview(action, &selection).await
}

pub(super) fn of_group(context: &Context, group: &Changed) -> String {
    let names = Vec::from_iter(group.messages.iter().map(|message| (&message.source, &message.id)));
    // An external table numbers its rows anew in every listing.
    let seqs = context.service.store().is_ok().then_some(&group.seqs);

    hash(&(group.matched, names, seqs))
}

fn hash(state: &impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    state.hash(&mut hasher);
    hasher.finish().to_string()
}
