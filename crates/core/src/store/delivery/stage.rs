//! What a delivery's columns mean. Rules match on these types, instead of testing columns for null.
//!
//! `DeliveryRow` is public, and other stores fill in its fields. So the stage is computed: a stored one
//! could disagree with them.

use super::line::Line;
use super::queue::{Queue, QueueKind};
use super::row::{DeliveryRow, DeliveryState};
use crate::time::{Timestamp, between};

/// Who acts on a delivery next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Any worker may claim it, once it is first in its line and this wait is over.
    Queued(Wait),
    /// A worker has it, or had it and died.
    Claimed,
    /// It stays until an operator or a deploy requeues it.
    Quarantined,
}

/// Why a queued delivery waits, and until when. The time may have passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    /// It needs only a free handler.
    Handler,
    /// Its key waits for further updates.
    Window(Timestamp),
    /// Its last attempt failed, or its handler asked for a later one.
    Backoff(Timestamp),
    /// Its handler asked that the whole subscriber wait.
    Throttle(Timestamp),
    /// It was set aside for a pause, or for another version of its subscriber.
    Parked,
}

/// How a delivery stands to the other deliveries of its key. Each variant has the key's main line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// It has no key, or is a give-up delivery.
    Unordered,
    /// The later deliveries wait for it.
    InLine(Line),
    /// The later deliveries overtake it. It must rejoin the line to get a turn of its own.
    OutOfLine(Line),
}

impl DeliveryRow {
    pub(crate) fn stage(&self) -> Stage {
        if self.claim.is_some() {
            return Stage::Claimed;
        }

        let wait = match (self.state, self.queue_kind()) {
            (DeliveryState::Quarantined, _) => return Stage::Quarantined,
            (DeliveryState::Parked, _) => Wait::Parked,
            (DeliveryState::Retrying, QueueKind::Throttled { .. }) => Wait::Throttle(self.run_at),
            (DeliveryState::Retrying, _) => Wait::Backoff(self.run_at),
            (DeliveryState::Waiting, QueueKind::Window) => Wait::Window(self.run_at),
            (DeliveryState::Waiting, _) => Wait::Handler,
        };
        Stage::Queued(wait)
    }

    /// Whether it has only waited for a handler. An inherited failure is not an attempt of its own.
    pub(crate) fn is_untried(&self) -> bool {
        match self.state {
            DeliveryState::Waiting => true,
            DeliveryState::Retrying => self.inherited.failures > 0 && self.failures.len() == 1,
            DeliveryState::Parked | DeliveryState::Quarantined => false,
        }
    }

    /// Whether its wait was over when it was read, by the database's clock.
    pub(crate) fn is_due(&self) -> bool {
        self.age.is_some_and(|age| age >= between(self.waiting_since(), self.run_at))
    }

    pub(crate) fn queue_kind(&self) -> QueueKind {
        Queue::parse(&self.queue).kind
    }

    pub(crate) fn turn(&self) -> Turn {
        let Some(key) = &self.names.key else { return Turn::Unordered };
        if self.give_up.is_some() {
            return Turn::Unordered;
        }

        let main_line = || Line::of(&self.subscriber, key);
        match self.line.map(Line) {
            None => Turn::OutOfLine(main_line()),
            // The flag is tested first, because hashing every key would be costly.
            Some(line) if line.is_aside() && line == main_line().aside() => {
                Turn::OutOfLine(main_line())
            }
            Some(line) => Turn::InLine(line),
        }
    }
}
