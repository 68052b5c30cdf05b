//! Resolves the members whose messages end in the outbox, where no delivery reports them.
//!
//! Where nothing can stop a message's removal, the report comes first, so that a crash cannot lose it.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::Result;
use crate::store::delivery::{
    BatchCommand, DeliveryStore, MemberFailure, NO_SUBSCRIBER, UndeliveredMember,
};
use crate::store::{
    ActionOutcome, ActionResult, MessageAction, MessageRef, OutboxAdmin, Outcome, Place,
    PublishResult, QuarantineReason, Which,
};

/// How long a member waits for a deploy to bring its subscriber.
const SUBSCRIBER_GRACE: Duration = Duration::from_secs(300);
const SWEEP_EVERY: Duration = Duration::from_secs(10);

/// A message that is due within this time may reach a relay before an operator's command removes it.
const REMOVED_WITHIN: Duration = Duration::from_secs(60);

async fn fail(
    store: &dyn DeliveryStore,
    members: Vec<UndeliveredMember>,
    failure: MemberFailure<'_>,
) -> Result<()> {
    let failed = Vec::from_iter(members.into_iter().map(|one| (one.member, failure.error())));
    store.fail(&failed).await
}

pub(crate) async fn act(
    outbox: &dyn OutboxAdmin,
    store: &dyn DeliveryStore,
    action: MessageAction,
    messages: &[MessageRef],
) -> Result<ActionResult> {
    let failure = match action {
        MessageAction::Cancel => MemberFailure::Cancelled,
        MessageAction::Discard => MemberFailure::Discarded,
        MessageAction::Quarantine | MessageAction::Retry => {
            return outbox.try_act(action, messages).await;
        }
    };
    let place = |UndeliveredMember { seq, member, .. }: &UndeliveredMember| {
        messages
            .iter()
            .position(|one| (one.seq, &one.id, &one.source) == (*seq, &member.id, &member.source))
    };
    let will_be_removed = |member: &UndeliveredMember| match member.quarantined_for {
        Some(_) => action == MessageAction::Discard,
        None => member.due_in > REMOVED_WITHIN,
    };

    let seqs = Vec::from_iter(messages.iter().map(|message| message.seq));
    let mut others = store.members(&seqs).await?;
    others.retain(|member| place(member).is_some());
    let certain = others.extract_if(.., |member| will_be_removed(member)).collect();
    fail(store, certain, failure).await?;

    let result = outbox.try_act(action, messages).await?;
    others.retain(|one| {
        place(one).and_then(|at| result.outcomes.get(at)) == Some(&ActionOutcome::Done)
    });
    fail(store, others, failure).await.map(|()| result)
}

/// Precedes the discard of quarantined messages.
pub(crate) async fn discard(
    outbox: &dyn OutboxAdmin,
    store: &dyn DeliveryStore,
    which: &Which,
) -> Result<()> {
    if let Which::Id { id, source } = which {
        let found = outbox.find(id, source.as_deref()).await?.into_iter();
        let seqs = Vec::from_iter(
            found.filter(|one| one.place == Place::Quarantined).filter_map(|one| one.seq),
        );
        return fail(store, store.members(&seqs).await?, MemberFailure::Discarded).await;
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
        fail(store, members, MemberFailure::Discarded).await?;
    }
}

/// Fails the members that are quarantined in the outbox.
#[derive(Default)]
pub(crate) struct Sweep {
    after: i64,
    began: Option<Instant>,
    /// When the last whole pass began. That pass has reported every earlier failure.
    last_began: Option<Instant>,
}

impl Sweep {
    /// Reads the next page of the quarantine, unless a pass has ended recently.
    pub(crate) async fn step(&mut self, store: &dyn DeliveryStore) -> Result<()> {
        if self.last_began.is_some_and(|at| at.elapsed() < SWEEP_EVERY) {
            return Ok(());
        }
        self.began.get_or_insert_with(Instant::now);
        let seqs = store.quarantined_seqs(self.after, BatchCommand::MEMBERS_MAX).await?;
        let found = store.members(&seqs).await?;
        // The margin covers a quarantine that committed after the last pass had read its page.
        let within = self.last_began.map_or(Duration::MAX, |at| at.elapsed() + SWEEP_EVERY);
        let failure = |one: UndeliveredMember| {
            let (grace, reason) = match one.error.as_deref() {
                Some(NO_SUBSCRIBER) => (SUBSCRIBER_GRACE, QuarantineReason::NoRoute.as_str()),
                _ => (Duration::ZERO, one.reason.as_str()),
            };
            let error = MemberFailure::Quarantined { reason, error: one.error.as_deref() }.error();
            (one.quarantined_for?.checked_sub(grace)? < within).then_some((one.member, error))
        };
        let failed = Vec::from_iter(found.into_iter().filter_map(failure));
        store.fail(&failed).await?;
        match seqs.get(BatchCommand::MEMBERS_MAX - 1) {
            Some(last) => self.after = *last,
            None => *self = Self { last_began: self.began, ..Self::default() },
        }
        Ok(())
    }
}

/// Reports the members that a target has confirmed or that are quarantined, if no subscriber takes them.
///
/// An outbox that `has_subscribers` leaves the failures to its workers' [`Sweep`], which waits for a missing subscriber.
pub(crate) async fn published(
    store: &dyn DeliveryStore,
    results: &[PublishResult],
    has_subscribers: bool,
) -> Result<()> {
    let Some(batches) = store.batches() else { return Ok(()) };
    let by_seq = BTreeMap::from_iter(results.iter().map(|result| (result.seq, result)));
    let found = store.members(&Vec::from_iter(by_seq.keys().copied())).await?;

    let mut confirmed = Vec::new();
    let mut failed = Vec::new();
    for UndeliveredMember { seq, member, .. } in found {
        let Some(result) = by_seq.get(&seq) else { continue };
        match &result.outcome {
            // A promoted standby may have given the seq to another message.
            _ if result.id.as_deref().is_some_and(|id| id != member.id) => {}
            // A skipped member is settled like this too, but its cancellation was reported first and is final.
            Outcome::Published { .. } => confirmed.push(member),
            Outcome::Quarantined { reason, error, .. } if !has_subscribers => {
                let failure =
                    MemberFailure::Quarantined { reason: reason.as_str(), error: Some(error) };
                failed.push((member, failure.error()));
            }
            _ => {}
        }
    }

    store.fail(&failed).await?;
    batches.succeed(&confirmed).await
}
