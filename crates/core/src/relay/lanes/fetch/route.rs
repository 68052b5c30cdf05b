//! Routes fetched rows, checks them against their target and offers them to the window.

use std::sync::Arc;

use tokio::time::Instant;

use crate::message::Message;
use crate::publisher::PublishError;
use crate::relay::lanes::control::pause::Pauses;
use crate::relay::lanes::order::{Offer, Offered, Source, Window};
use crate::relay::lanes::retry::{self, Penalty};
use crate::relay::lanes::sink::Sink;
use crate::relay::{Parts, guard};
use crate::store::delivery::NO_SUBSCRIBER;
use crate::store::delivery::{MessageNames, Original, Subscribers};
use crate::store::{Content, Outcome, QuarantineReason, Row};

pub(super) struct Router<'a> {
    parts: &'a Parts,
    sinks: &'a [Sink],
    pauses: &'a Pauses,
    subscribers: Option<Arc<Subscribers>>,
    now: Instant,
}

/// Why a fetched row is not published.
enum Obstacle {
    /// It is held or parked.
    Waits(Outcome),
    Undecodable(String),
    Unfit(Arc<Message>, Penalty, PublishError),
}

impl<'a> Router<'a> {
    pub(super) fn new(
        parts: &'a Parts,
        sinks: &'a [Sink],
        pauses: &'a Pauses,
        now: Instant,
    ) -> Self {
        Self { parts, sinks, pauses, subscribers: parts.subscribers.get(), now }
    }

    pub(super) fn offer(
        &self,
        row: Row,
        epoch: i64,
        source: Source,
        window: &mut Window,
    ) -> Offered {
        let Row { seq, lane, key, attempts, blocker, waiting, age, content } = row;
        let (is_blocked, mut is_delivered) = (matches!(content, Content::Blocked), false);
        if let Some(subscribers) = &self.subscribers {
            let mut original = Original::new(seq, None);
            if let Content::Message(message) = &content {
                original.names = Some(MessageNames::from(&**message));
                original.size = message.size_bytes();

                if let Some(worker) = &self.parts.subscribers.worker {
                    original.groups = worker.groups_of(message);
                }
            }

            is_delivered = original.names.as_ref().is_some_and(|names| {
                subscribers.copy_for(names).is_some() || subscribers.take_alone(&names.topic)
            });
            window.offered.push(original);
        }
        let (sink, message, obstacle) = match content.without_record() {
            Content::Message(message) if is_delivered => {
                (self.parts.targets(), Some(message), None)
            }
            Content::Message(message) => match self.sink_of(&message, seq, waiting, window) {
                Ok(sink) => (sink, Some(message), None),
                Err(obstacle) => (0, None, Some(obstacle)),
            },
            Content::Undecodable(detail) => (0, None, Some(Obstacle::Undecodable(detail))),
            Content::Blocked => (0, None, Some(Obstacle::Waits(Outcome::Held))),
        };
        let due = self.now.checked_sub(age.so_far).map(|at| (at, age.from));
        let offer = Offer {
            seq,
            lane,
            epoch,
            key,
            sink,
            attempts,
            blocker,
            source,
            waiting,
            due,
            is_blocked,
            message,
        };
        let offered = window.offer(offer);
        match obstacle {
            _ if offered != Offered::Taken => {}
            Some(obstacle) => self.decide(seq, obstacle, window),
            None if self.sinks[sink].suspects().contains(seq) => window.demote(sink, seq),
            None => {}
        }
        offered
    }

    fn decide(&self, seq: i64, obstacle: Obstacle, window: &mut Window) {
        let Some(entry) = window.get(seq) else { return };
        let decision = match obstacle {
            Obstacle::Waits(outcome) => outcome.into(),
            Obstacle::Undecodable(detail) => retry::undecodable(self.parts, seq, entry, &detail),
            Obstacle::Unfit(message, penalty, error) => {
                penalty.decide(self.parts, seq, entry, &message, &error)
            }
        };
        window.decide(seq, decision);
    }

    fn sink_of(
        &self,
        message: &Arc<Message>,
        seq: i64,
        waiting: bool,
        window: &Window,
    ) -> Result<usize, Obstacle> {
        if message.is_reserved() {
            return Ok(self.parts.targets());
        }
        let parked = |mark| Err(Obstacle::Waits(Outcome::Parked { mark }));
        let unfit = |penalty, error| Err(Obstacle::Unfit(Arc::clone(message), penalty, error));
        let has_targets = self.subscribers.as_ref().is_none_or(|all| all.has_targets());
        let target = self.parts.routes.place_of(message.topic()).filter(|_| has_targets);
        if let Some(mark) = self.pauses.mark_of(message, target) {
            return parked(mark);
        }
        let Some(sink) = target.map(|target| &self.sinks[target]) else {
            if self.subscribers.is_some() {
                return unfit(Penalty::Unwanted, PublishError::permanent(NO_SUBSCRIBER));
            }
            let error = format!("no route matches the topic {}", message.topic());
            return unfit(
                Penalty::Quarantine(QuarantineReason::NoRoute),
                PublishError::permanent(error),
            );
        };
        match sink.publisher().map_or(Ok(()), |publisher| guard::check(&**publisher, message)) {
            Ok(()) if sink.can_buffer(window, seq, waiting, self.now) => Ok(sink.index()),
            Ok(()) => parked(sink.mark_of(seq)),
            Err(error) => unfit(
                error.quarantine_reason().map_or(Penalty::Attempt, Penalty::Quarantine),
                error,
            ),
        }
    }
}
