//! An operator who acts on messages in any state, and a sender that cancels delayed ones.

use std::time::Duration;

use sendoff_core::Outbox;
use sendoff_core::store::{ActionOutcome, MessageAction, MessageRef, OutboxAdmin, Place};
use tokio::time::{Instant, sleep};

use crate::trace::note;
use crate::world::{SOURCE, World};

#[derive(Debug, Clone, Copy)]
pub(crate) enum Intervention {
    /// The operator insists for this long, and then withdraws the request with a retry.
    Act { action: MessageAction, messages: usize, prefers_tried: bool, patience: Duration },
    /// The transaction stays open for this long, perhaps past the due time.
    Cancel { open_for: Duration, commits: bool },
}

impl Intervention {
    pub(crate) async fn run(self, world: &World) {
        match self {
            Self::Act { action, messages, prefers_tried, patience } => {
                let mut ids = world.ledger().candidates(|sent| prefers_tried && sent.publishes > 0);
                ids.truncate(messages);
                let left = insist(world, action, ids, patience).await;
                act(world, MessageAction::Retry, &left).await;
            }
            Self::Cancel { open_for, commits } => cancel(world, open_for, commits).await,
        }
    }
}

/// Repeats an action for up to `patience`. Returns the messages that are still in flight.
pub(crate) async fn insist(
    world: &World,
    action: MessageAction,
    mut ids: Vec<usize>,
    patience: Duration,
) -> Vec<usize> {
    let start = Instant::now();
    loop {
        ids = act(world, action, &ids).await;
        if ids.is_empty() || start.elapsed() >= patience {
            return ids;
        }
        sleep(patience / 20).await;
    }
}

/// One round, entered in the ledger before anything else runs. Returns the messages in flight.
pub(crate) async fn act(world: &World, action: MessageAction, ids: &[usize]) -> Vec<usize> {
    let (mut messages, mut places) = (Vec::new(), Vec::new());
    for id in ids {
        let name = id.to_string();
        places.push(world.store.find(&name, None).await.unwrap().first().map(|one| one.place));
        messages.push(MessageRef::new(world.ledger().messages[*id].seq, SOURCE, name));
    }
    let result = world.store.act(action, &messages, Duration::ZERO).await.unwrap();
    let (mut ledger, mut in_flight) = (world.ledger(), Vec::new());
    for ((id, place), outcome) in ids.iter().copied().zip(places).zip(result.outcomes) {
        note!("{action:?} m{id} ({place:?}): {outcome:?}");
        match (outcome, action) {
            (ActionOutcome::InFlight, _) => in_flight.push(id),
            (ActionOutcome::Done, MessageAction::Retry) => {
                ledger.hastened(id);
                ledger.retried(id, place == Some(Place::DueLater));
            }
            (ActionOutcome::Done, _) => ledger.withdrawn(id, action != MessageAction::Quarantine),
            (ActionOutcome::Gone, _) if ledger.pending.contains(&id) => {
                ledger.violations.push(format!("action: m{id} is not gone"));
            }
            _ => {}
        }
    }
    ledger.requested.extend(&in_flight);
    in_flight
}

async fn cancel(world: &World, open_for: Duration, commits: bool) {
    let ids = world.ledger().candidates(|sent| sent.due_at > Instant::now());
    let Some(&id) = ids.first() else { return };
    let mut transaction = world.store.begin();
    let is_cancelled = Outbox::new(SOURCE).cancel(&mut transaction, &id.to_string()).await.unwrap();
    note!("a sender cancels m{id}: {is_cancelled}");
    sleep(open_for).await;
    if is_cancelled && commits {
        transaction.commit().await.unwrap();
        let mut ledger = world.ledger();
        if ledger.messages[id].publishes > 0 {
            ledger.violations.push(format!("cancel: m{id} was published"));
        }
        ledger.withdrawn(id, true);
    }
}
