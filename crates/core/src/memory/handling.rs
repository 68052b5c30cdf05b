//! What has become of a message in the memory store.

use std::collections::BTreeMap;

use super::row::Stored;
use super::state::State;
use crate::store::delivery::{
    DeliveryRow, DeliveryStatus, EndedDelivery, HandlingState, HandlingStatus, MessageNames, Stage,
    Wait,
};
use crate::time::Timestamp;

impl State {
    pub(super) fn message_status(&self, source: &str, id: &str, now: Timestamp) -> HandlingStatus {
        let tables = &self.deliveries;
        let is_message = |names: &MessageNames| names.id == id && names.source == source;

        let ended = tables.outcomes.values().filter(|outcome| is_message(&outcome.names));
        let open =
            tables.rows.values().filter(|row| is_message(&row.names) && row.give_up.is_none());
        let in_outbox = self.rows.values().filter(|row| {
            row.plain.id == id
                && row.plain.source == source
                && !tables.fanned_out.contains(&row.seq)
        });

        let mut latest = BTreeMap::new();
        for status in ended.map(of_outcome).chain(open.map(of_delivery)) {
            latest.insert(status.subscriber.clone(), status);
        }

        let mut rows = Vec::from_iter(in_outbox.map(|row| of_message(row, now)));
        rows.extend(latest.into_values());
        rows.sort_by_key(|row| row.state);
        HandlingStatus::of(rows)
    }
}

fn of_message(row: &Stored, now: Timestamp) -> DeliveryStatus {
    let state = if row.quarantine.is_some() {
        HandlingState::Quarantined
    } else if row.plain.due_at > Some(now) {
        HandlingState::Delayed
    } else {
        HandlingState::Waiting
    };
    DeliveryStatus { state, error: row.last_error.clone(), ..DeliveryStatus::default() }
}

fn of_delivery(row: &DeliveryRow) -> DeliveryStatus {
    let state = match row.stage() {
        Stage::Claimed => HandlingState::Running,
        Stage::Queued(Wait::Handler | Wait::Window(_) | Wait::Parked) => HandlingState::Waiting,
        Stage::Queued(Wait::Backoff(_) | Wait::Throttle(_)) => HandlingState::Retrying,
        Stage::Quarantined => HandlingState::Quarantined,
    };
    let error = row.failures.first().map(|last| last.error.clone());
    DeliveryStatus { subscriber: row.subscriber.clone(), state, attempts: row.attempts, error }
}

fn of_outcome(ended: &EndedDelivery) -> DeliveryStatus {
    let subscriber = ended.subscriber.clone();
    match ended.outcome.as_str() {
        EndedDelivery::HANDLED | EndedDelivery::DUPLICATE => DeliveryStatus {
            subscriber,
            state: HandlingState::Handled,
            attempts: ended.failed_attempts.saturating_add(1),
            error: None,
        },
        outcome => DeliveryStatus {
            subscriber,
            state: HandlingState::parse(outcome),
            attempts: ended.failed_attempts,
            error: ended.last_error.clone(),
        },
    }
}
