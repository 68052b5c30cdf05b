//! Fails the members whose messages an operator removes from the outbox before they have deliveries.
//!
//! Where nothing can stop the removal, the report comes first, so that a crash cannot lose it.

use crate::error::Result;
use crate::store::delivery::{BatchCommand, BatchMember, DeliveryStore, UndeliveredMember};
use crate::store::{
    ActionOutcome, ActionResult, MessageAction, MessageRef, OutboxAdmin, Place, Which,
};

async fn fail(
    store: &dyn DeliveryStore,
    members: Vec<UndeliveredMember>,
    error: &str,
) -> Result<()> {
    let failed = Vec::from_iter(members.into_iter().map(|one| (one.member, error.to_owned())));
    store.fail(&failed).await
}

pub(super) async fn act(
    outbox: &dyn OutboxAdmin,
    store: &dyn DeliveryStore,
    action: MessageAction,
    messages: &[MessageRef],
) -> Result<ActionResult> {
    let error = match action {
        MessageAction::Cancel => BatchMember::CANCELLED,
        MessageAction::Discard => BatchMember::DISCARDED,
        MessageAction::Quarantine | MessageAction::Retry => {
            return outbox.try_act(action, messages).await;
        }
    };
    let place = |UndeliveredMember { seq, member, .. }: &UndeliveredMember| {
        messages
            .iter()
            .position(|one| (one.seq, &one.id, &one.source) == (*seq, &member.id, &member.source))
    };
    let seqs = Vec::from_iter(messages.iter().map(|one| one.seq));
    let (certain, mut others): (Vec<_>, _) =
        store.members(&seqs).await?.into_iter().filter(|one| place(one).is_some()).partition(
            |one| one.quarantined_for.map_or(one.is_delayed, |_| action == MessageAction::Discard),
        );
    fail(store, certain, error).await?;
    let result = outbox.try_act(action, messages).await?;
    others.retain(|one| {
        place(one).and_then(|at| result.outcomes.get(at)) == Some(&ActionOutcome::Done)
    });
    fail(store, others, error).await.map(|()| result)
}

/// Precedes the discard of quarantined messages.
pub(super) async fn discard(
    outbox: &dyn OutboxAdmin,
    store: &dyn DeliveryStore,
    which: &Which,
) -> Result<()> {
    if let Which::Id { id, source } = which {
        let found = outbox.find(id, source.as_deref()).await?.into_iter();
        let seqs = Vec::from_iter(
            found.filter(|one| one.place == Place::Quarantined).filter_map(|one| one.seq),
        );
        return fail(store, store.members(&seqs).await?, BatchMember::DISCARDED).await;
    }
    let mut after = 0;
    loop {
        let seqs = store.quarantined_seqs(after, BatchCommand::MEMBERS_MAX).await?;
        let Some(last) = seqs.last() else { return Ok(()) };
        after = *last;
        let mut members = store.members(&seqs).await?;
        if let Which::Reason(reason) = which {
            members.retain(|one| one.reason == reason.as_str());
        }
        fail(store, members, BatchMember::DISCARDED).await?;
    }
}
