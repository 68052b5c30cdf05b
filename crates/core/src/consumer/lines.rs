//! What is known of messages that are not settled, in one line for each key.
//!
//! Only the first of a line may be worked on. One that was given back to the broker keeps its place: the
//! later ones wait until it has come again.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use super::port::{Delivery, DeliveryContent, Outstanding, Receipt};
use crate::inbox::Requeued;
use crate::message::Message;

/// Where a message stands in its line. What was requeued comes before what the broker delivers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Position {
    /// Its place among what was set aside.
    Aside(i64),
    /// Its place with the broker.
    Broker(u64),
}

/// Whose line.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Key {
    Of(Arc<str>),
    /// A message without a key waits for nobody.
    Alone(Position),
}

/// A message that is here.
#[derive(Debug)]
struct Here {
    message: Arc<Message>,
    /// Why it is none, where it is none.
    undecodable: Option<String>,
    /// `None` of what was requeued.
    receipt: Option<Receipt>,
    failures: u32,
    /// It was delivered before, and this process does not know what became of it.
    suspect: bool,
    running: bool,
    /// Its place in the retry queue, or 0 if it has not failed.
    turn: u64,
}

#[derive(Debug)]
enum Slot {
    Here(Here),
    /// With the broker, which is to deliver it again by this time.
    Away {
        failures: u32,
        is_retry: bool,
        until: Duration,
    },
}

/// What is to be worked on.
#[derive(Debug)]
pub(super) struct Work {
    pub(super) position: Position,
    pub(super) message: Arc<Message>,
    pub(super) undecodable: Option<String>,
    /// How often it failed before.
    pub(super) failures: u32,
    /// Somebody may have died on it.
    pub(super) suspect: bool,
}

/// All lines.
#[derive(Debug, Default)]
pub(super) struct Lines {
    lines: HashMap<Key, BTreeMap<Position, Slot>>,
    /// Whose line a message stands in.
    keys: BTreeMap<Position, Key>,
    /// Lines whose first message may be worked on: untried ones, then retries by turn.
    ready: BTreeSet<(u64, Position)>,
    turns: u64,
    here: usize,
    bytes: usize,
    running: usize,
}

impl Lines {
    /// Messages in memory.
    pub(super) fn here(&self) -> usize {
        self.here
    }

    /// How many bytes these have.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether there is anything to begin.
    pub(super) fn can_begin(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn has_untried(&self) -> bool {
        self.ready.first().is_some_and(|(turn, _)| *turn == 0)
    }

    /// Messages that are being worked on.
    pub(super) fn running(&self) -> usize {
        self.running
    }

    /// Whether all that the broker has handed out is here, or away at our own word.
    ///
    /// What is here beyond what it knows to have delivered came from it before it died. It delivers that anew, and
    /// before it what it had given to others and has forgotten too: what nobody works on of that is dropped here.
    pub(super) fn have_all(&mut self, out: &Outstanding) -> bool {
        if out.more {
            let beyond = (
                Bound::Excluded(Position::Broker(out.up_to)),
                Bound::Included(Position::Broker(u64::MAX)),
            );
            let forgotten: Vec<Position> = self.keys.range(beyond).map(|(at, _)| *at).collect();
            for position in forgotten {
                if matches!(self.slot(position), Some(Slot::Here(here)) if here.running) {
                    return false;
                }
                drop(self.settle(position));
            }
        }
        // Fewer, where the broker has deleted something that is here.
        out.messages <= self.outstanding(out.up_to)
    }

    fn slot(&self, position: Position) -> Option<&Slot> {
        self.lines.get(self.keys.get(&position)?)?.get(&position)
    }

    /// Messages of the broker up to this position that are not settled, here or away.
    fn outstanding(&self, up_to: u64) -> u64 {
        let of_broker = self.keys.range(Position::Broker(0)..=Position::Broker(up_to));
        u64::try_from(of_broker.count()).unwrap_or(u64::MAX)
    }

    /// Takes a delivery in. One that is here already brings a newer receipt and nothing else.
    pub(super) fn deliver(&mut self, delivery: Delivery, ordered: bool) {
        let position = Position::Broker(delivery.position);
        let (message, undecodable) = match delivery.content {
            DeliveryContent::Message(message) => (message, None),
            DeliveryContent::Undecodable { stands_for, error } => (stands_for, Some(error)),
        };
        let failures = if ordered {
            0
        } else {
            u32::try_from(delivery.delivered.saturating_sub(1)).unwrap_or(u32::MAX)
        };
        let here = Here {
            message: Arc::new(message),
            undecodable,
            receipt: Some(delivery.receipt),
            failures,
            suspect: delivery.delivered > 1,
            turn: 0,
            running: false,
        };
        self.take_in(position, here, ordered);
    }

    /// Takes in what was requeued, unless it is here.
    pub(super) fn requeue(&mut self, requeued: Requeued, ordered: bool) {
        let position = Position::Aside(requeued.n);
        if self.keys.contains_key(&position) {
            return;
        }
        let here = Here {
            message: Arc::new(requeued.message),
            undecodable: None,
            receipt: None,
            failures: 0,
            suspect: true,
            turn: 0,
            running: false,
        };
        self.take_in(position, here, ordered);
    }

    fn take_in(&mut self, position: Position, mut here: Here, ordered: bool) {
        let key = match self.keys.get(&position) {
            Some(key) => key.clone(),
            None => match here.message.key() {
                Some(key) if ordered && here.undecodable.is_none() => Key::Of(Arc::from(key)),
                _ => Key::Alone(position),
            },
        };
        self.unready(&key);
        if here.failures > 0
            || matches!(self.slot(position), Some(Slot::Away { is_retry: true, .. }))
        {
            self.turns += 1;
            here.turn = self.turns;
        }
        let bytes = here.message.size_bytes();
        let line = self.lines.entry(key.clone()).or_default();
        match line.get_mut(&position) {
            Some(Slot::Here(known)) => known.receipt = here.receipt,
            Some(slot) => {
                if let Slot::Away { failures, .. } = slot {
                    here.failures = here.failures.max(*failures);
                    // It was given back, alive.
                    here.suspect = false;
                }
                *slot = Slot::Here(here);
                self.here += 1;
                self.bytes += bytes;
            }
            None => {
                line.insert(position, Slot::Here(here));
                self.keys.insert(position, key.clone());
                self.here += 1;
                self.bytes += bytes;
            }
        }
        self.make_ready(&key);
    }

    fn first(&self, key: &Key) -> Option<(Position, &Slot)> {
        self.lines.get(key)?.first_key_value().map(|(position, slot)| (*position, slot))
    }

    fn unready(&mut self, key: &Key) {
        if let Some((position, Slot::Here(here))) = self.first(key) {
            self.ready.remove(&(here.turn, position));
        }
    }

    /// Lists a line whose first message may be worked on. While one of a line is at work, none is: an
    /// earlier one may have come again meanwhile.
    fn make_ready(&mut self, key: &Key) {
        let Some(line) = self.lines.get(key) else { return };
        let at_work = line.values().any(|slot| matches!(slot, Slot::Here(here) if here.running));
        if let Some((position, Slot::Here(here))) = line.first_key_value()
            && !at_work
        {
            self.ready.insert((here.turn, *position));
        }
    }

    /// Starts the lowest message that has not failed before.
    pub(super) fn begin_untried(&mut self) -> Option<Work> {
        self.begin(*self.ready.first().filter(|(turn, _)| *turn == 0)?)
    }

    /// Starts the retry that has waited longest.
    pub(super) fn begin_retry(&mut self) -> Option<Work> {
        self.begin(*self.ready.range((1, Position::Aside(i64::MIN))..).next()?)
    }

    fn begin(&mut self, (turn, position): (u64, Position)) -> Option<Work> {
        self.ready.remove(&(turn, position));
        let key = self.keys.get(&position)?;
        let Some(Slot::Here(here)) = self.lines.get_mut(key)?.get_mut(&position) else {
            return None;
        };
        here.running = true;
        self.running += 1;
        Some(Work {
            position,
            message: Arc::clone(&here.message),
            undecodable: here.undecodable.clone(),
            failures: here.failures,
            suspect: here.suspect,
        })
    }

    /// A message is settled: it leaves its line. Gives its newest receipt.
    pub(super) fn settle(&mut self, position: Position) -> Option<Receipt> {
        let key = self.keys.remove(&position)?;
        self.unready(&key);
        let line = self.lines.get_mut(&key)?;
        let slot = line.remove(&position);
        if line.is_empty() {
            self.lines.remove(&key);
        } else {
            self.make_ready(&key);
        }
        match slot? {
            Slot::Here(here) => {
                self.here -= 1;
                self.bytes = self.bytes.saturating_sub(here.message.size_bytes());
                self.running -= usize::from(here.running);
                here.receipt
            }
            Slot::Away { .. } => None,
        }
    }

    /// A message was not handled and stays first in its line: it may be begun again.
    pub(super) fn put_back(&mut self, position: Position) {
        let Some(key) = self.keys.get(&position).cloned() else { return };
        if let Some(Slot::Here(here)) =
            self.lines.get_mut(&key).and_then(|line| line.get_mut(&position))
        {
            self.running -= usize::from(here.running);
            here.running = false;
            self.turns += 1;
            here.turn = self.turns;
        }
        self.make_ready(&key);
    }

    /// A message goes back to the broker, keeps its place, and is to come again by `until`. Gives its
    /// newest receipt.
    pub(super) fn send_away(
        &mut self,
        position: Position,
        failed: bool,
        until: Duration,
    ) -> Option<Receipt> {
        let key = self.keys.get(&position).cloned()?;
        self.unready(&key);
        let slot = self.lines.get_mut(&key)?.get_mut(&position)?;
        let Slot::Here(here) = slot else { return None };
        let failures = here.failures.saturating_add(u32::from(failed));
        let receipt = here.receipt.take();
        self.here -= 1;
        self.bytes = self.bytes.saturating_sub(here.message.size_bytes());
        self.running -= usize::from(here.running);
        *slot = Slot::Away { failures, is_retry: failed || here.turn > 0, until };
        self.make_ready(&key);
        receipt
    }

    /// How often a message has failed.
    pub(super) fn failures(&self, position: Position) -> u32 {
        match self.slot(position) {
            Some(Slot::Here(Here { failures, .. }) | Slot::Away { failures, .. }) => *failures,
            None => 0,
        }
    }

    /// Idle messages to return to the broker when memory is short: the latest untried ones, then
    /// the retries at the back of the queue.
    pub(super) fn latest(&self, max: usize) -> Vec<Position> {
        let idle = |position: &Position| match (position, self.slot(*position)?) {
            (Position::Broker(_), Slot::Here(here)) if !here.running => {
                Some((here.turn == 0, here.turn, *position))
            }
            _ => None,
        };
        let idle: BTreeSet<_> = self.keys.keys().filter_map(idle).collect();
        idle.into_iter().rev().take(max).map(|(_, _, position)| position).collect()
    }

    /// The receipts of all that is here.
    pub(super) fn receipts(&self) -> Vec<Receipt> {
        let slots = self.lines.values().flat_map(BTreeMap::values);
        slots
            .filter_map(|slot| match slot {
                Slot::Here(here) => here.receipt.clone(),
                Slot::Away { .. } => None,
            })
            .collect()
    }

    /// Messages that should have come again before `now`, at most so many.
    pub(super) fn overdue(&self, now: Duration, max: usize) -> Vec<u64> {
        let overdue =
            self.lines.values().flatten().filter_map(|(position, slot)| match (position, slot) {
                (Position::Broker(n), Slot::Away { until, .. }) if *until < now => Some(*n),
                _ => None,
            });
        overdue.take(max).collect()
    }

    /// A message that is away has been asked for: it is to come by `until`.
    pub(super) fn expect(&mut self, position: u64, by: Duration) {
        let position = Position::Broker(position);
        if let Some(key) = self.keys.get(&position)
            && let Some(Slot::Away { until, .. }) =
                self.lines.get_mut(key).and_then(|line| line.get_mut(&position))
        {
            *until = by;
        }
    }

    /// Forgets everything that nobody works on, in the order of positions. Gives the receipts.
    pub(super) fn clear(&mut self) -> Vec<Receipt> {
        let mut receipts = Vec::new();
        for (position, key) in &self.keys {
            if let Some(Slot::Here(here)) = self.lines.get(key).and_then(|line| line.get(position))
            {
                receipts.extend(here.receipt.clone());
            }
        }
        *self = Self::default();
        receipts
    }
}

#[cfg(test)]
#[path = "tests/lines.rs"]
mod tests;
