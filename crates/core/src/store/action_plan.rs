//! Decides what an action does to each row, once for all stores.

use std::collections::HashMap;

use super::action::{ActionOutcome, MessageAction, MessageRef};
use super::browse::Place;

/// What a store knows about a row, for [`ActionPlan::new`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ActionRow {
    /// The message.
    pub message: MessageRef,
    /// Its state. It is [`Place::Retrying`] only until its retry time, and then [`Place::Ready`].
    pub place: Place,
    /// It is an internal task.
    pub is_internal: bool,
    /// A relay leases its lane and has not parked it, so it may be in that relay's memory.
    pub is_leased: bool,
    /// The store's transaction does not have its row lock.
    pub is_locked: bool,
}

impl ActionRow {
    /// A message that nothing else is using.
    #[must_use]
    pub fn new(message: MessageRef, place: Place) -> Self {
        Self { message, place, is_internal: false, is_leased: false, is_locked: false }
    }
}

/// The writes of one [`super::OutboxAdmin::try_act`], by seq.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ActionPlan {
    /// One for each message.
    pub outcomes: Vec<ActionOutcome>,
    /// Quarantined rows to requeue.
    pub requeue: Vec<i64>,
    /// Rows whose due or retry time becomes now. They are no longer parked.
    pub hasten: Vec<i64>,
    /// Rows to quarantine. They are no longer held, parked or blockers.
    pub quarantine: Vec<i64>,
    /// Rows to delete.
    pub delete: Vec<i64>,
    /// Rows that need a handover [request](super::ActionRequest).
    pub handovers: Vec<i64>,
    /// Rows that need a notice, which replaces any handover request.
    pub notices: Vec<i64>,
}

impl ActionPlan {
    /// Plans an action. Messages without a row are gone.
    #[must_use]
    pub fn new(action: MessageAction, messages: &[MessageRef], rows: &[ActionRow]) -> Self {
        let rows: HashMap<i64, &ActionRow> =
            rows.iter().map(|row| (row.message.seq, row)).collect();
        let mut plan = Self::default();
        for message in messages {
            let row = rows.get(&message.seq).filter(|row| row.message == *message);
            let outcome = row.map_or(ActionOutcome::Gone, |row| plan.add(action, row));
            plan.outcomes.push(outcome);
        }
        plan
    }

    /// The rows that it changes.
    #[must_use]
    pub fn changed(&self) -> Vec<i64> {
        [&self.requeue[..], &self.hasten, &self.quarantine, &self.delete].concat()
    }

    /// The rows after which their keys continue.
    #[must_use]
    pub fn removed(&self) -> Vec<i64> {
        [&self.quarantine[..], &self.delete].concat()
    }

    fn add(&mut self, action: MessageAction, row: &ActionRow) -> ActionOutcome {
        let (seq, place) = (row.message.seq, row.place);
        if row.is_internal && place != Place::Quarantined {
            return ActionOutcome::Internal;
        }
        let writes = match action {
            MessageAction::Retry => return self.retry(row),
            MessageAction::Cancel if place != Place::DueLater => return ActionOutcome::NotDelayed,
            MessageAction::Quarantine if place == Place::Quarantined => {
                // A request from while it was in flight would park it after a requeue.
                self.notices.push(seq);
                return ActionOutcome::Unchanged;
            }
            MessageAction::Quarantine => &mut self.quarantine,
            MessageAction::Discard | MessageAction::Cancel => &mut self.delete,
        };
        // No fetch returns the others.
        let may_be_fetched = !matches!(place, Place::Quarantined | Place::DueLater);
        if row.is_locked || (row.is_leased && may_be_fetched) {
            self.handovers.extend(may_be_fetched.then_some(seq));
            return ActionOutcome::InFlight;
        }
        writes.push(seq);
        self.notices.extend((place != Place::DueLater).then_some(seq));
        ActionOutcome::Done
    }

    /// A retry needs no handover: a relay that has the row is publishing it anyway.
    fn retry(&mut self, row: &ActionRow) -> ActionOutcome {
        self.notices.push(row.message.seq);
        match row.place {
            Place::Held => return ActionOutcome::Held,
            Place::Paused => return ActionOutcome::Paused,
            Place::Ready => {}
            _ if row.is_locked => return ActionOutcome::InFlight,
            Place::Quarantined => self.requeue.push(row.message.seq),
            _ => self.hasten.push(row.message.seq),
        }
        ActionOutcome::Done
    }
}
