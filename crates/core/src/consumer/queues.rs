//! Tracks unsettled messages in one queue per key.
//!
//! Only the head of a queue may be handled. A message that was returned to the broker keeps its
//! place, so later messages wait for its redelivery.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use super::port::{Delivery, DeliveryContent, Outstanding, Receipt};
use crate::inbox::{ConsumerName, Requeued};
use crate::message::Message;

/// A message's position in its queue. Requeued messages sort before broker deliveries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Position {
    /// Its position in the quarantine.
    Quarantine(i64),
    /// Its position at the broker.
    Broker(u64),
}

/// Identifies a queue.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Key {
    Of(Arc<str>),
    /// A message without a key has a queue of its own.
    Alone(Position),
}

/// A message in memory.
#[derive(Debug)]
struct Buffered {
    message: Arc<Message>,
    /// The decoding error, if any.
    undecodable: Option<String>,
    /// `None` for a requeued message.
    receipt: Option<Receipt>,
    /// The consumer whose quarantine has it, if it was requeued.
    requeued_by: Option<ConsumerName>,
    failures: u32,
    /// It was delivered before, and this process does not know the outcome.
    suspect: bool,
    running: bool,
    /// Its place in the retry queue, or 0 if it has not failed.
    turn: u64,
}

impl Buffered {
    fn to_work(&self, position: Position) -> Work {
        Work {
            position,
            message: Arc::clone(&self.message),
            undecodable: self.undecodable.clone(),
            requeued_by: self.requeued_by.clone(),
            failures: self.failures,
            suspect: self.suspect,
            others: Vec::new(),
        }
    }
}

#[derive(Debug)]
enum Slot {
    Buffered(Buffered),
    /// Returned to the broker, with redelivery expected by `until`.
    Returned {
        failures: u32,
        is_retry: bool,
        until: Duration,
    },
}

/// A message to handle.
#[derive(Debug)]
pub(super) struct Work {
    pub(super) position: Position,
    pub(super) message: Arc<Message>,
    pub(super) undecodable: Option<String>,
    /// The consumer whose quarantine has it, if it was requeued.
    pub(super) requeued_by: Option<ConsumerName>,
    /// The number of earlier failures.
    pub(super) failures: u32,
    /// A process may have crashed while handling it.
    pub(super) suspect: bool,
    /// Further messages for the same call of a bulk step, in order.
    pub(super) others: Vec<(Position, Arc<Message>)>,
}

/// All queues.
#[derive(Debug, Default)]
pub(super) struct KeyQueues {
    queues: HashMap<Key, BTreeMap<Position, Slot>>,
    /// The queue of each message.
    keys: BTreeMap<Position, Key>,
    /// Queue heads that are ready to be handled: untried ones, then retries by turn.
    ready: BTreeSet<(u64, Position)>,
    turns: u64,
    buffered: usize,
    bytes: usize,
    running: usize,
    /// Messages that the broker may not deliver again, and that must therefore never be returned.
    last_chances: BTreeSet<Position>,
    /// Running messages that now belong to another process.
    revoked: BTreeSet<Position>,
}

impl KeyQueues {
    /// Messages in memory.
    pub(super) fn buffered(&self) -> usize {
        self.buffered
    }

    /// The total size of the messages in memory.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether any message is ready to be handled.
    pub(super) fn can_begin(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn has_untried(&self) -> bool {
        self.ready.first().is_some_and(|(turn, _)| *turn == 0)
    }

    /// The number of messages being handled.
    pub(super) fn running(&self) -> usize {
        self.running
    }

    /// Returns whether every outstanding delivery is in memory or was returned by this process.
    ///
    /// Messages past the broker's last known delivery arrived before the broker crashed. It will
    /// redeliver them, after earlier messages whose delivery to other consumers it has also
    /// forgotten. So the idle ones are dropped here.
    pub(super) fn have_all(&mut self, out: &Outstanding) -> bool {
        if out.more {
            let beyond = (
                Bound::Excluded(Position::Broker(out.up_to)),
                Bound::Included(Position::Broker(u64::MAX)),
            );
            let forgotten: Vec<Position> = self.keys.range(beyond).map(|(at, _)| *at).collect();
            for position in forgotten {
                if matches!(self.slot(position), Some(Slot::Buffered(buffered)) if buffered.running)
                {
                    return false;
                }
                drop(self.settle(position));
            }
        }
        // The broker's count is lower if it has deleted a message that is tracked here.
        out.messages <= self.outstanding(out.up_to)
    }

    fn slot(&self, position: Position) -> Option<&Slot> {
        self.queues.get(self.keys.get(&position)?)?.get(&position)
    }

    /// Counts the broker's unsettled messages up to this position, in memory or returned.
    fn outstanding(&self, up_to: u64) -> u64 {
        let of_broker = self.keys.range(Position::Broker(0)..=Position::Broker(up_to));
        u64::try_from(of_broker.count()).unwrap_or(u64::MAX)
    }

    /// Adds a delivery. If the message is already in memory, only its receipt is updated.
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
        let buffered = Buffered {
            message: Arc::new(message),
            undecodable,
            receipt: Some(delivery.receipt),
            requeued_by: None,
            failures,
            suspect: delivery.delivered > 1,
            turn: 0,
            running: false,
        };
        self.insert(position, buffered, ordered);
    }

    /// Adds a requeued message, unless it is already in memory.
    pub(super) fn requeue(&mut self, consumer: ConsumerName, requeued: Requeued, ordered: bool) {
        let position = Position::Quarantine(requeued.n);
        if self.keys.contains_key(&position) {
            return;
        }
        let buffered = Buffered {
            message: Arc::new(requeued.message),
            undecodable: None,
            receipt: None,
            requeued_by: Some(consumer),
            failures: 0,
            suspect: true,
            turn: 0,
            running: false,
        };
        self.insert(position, buffered, ordered);
    }

    fn insert(&mut self, position: Position, mut buffered: Buffered, ordered: bool) {
        let key = match self.keys.get(&position) {
            Some(key) => key.clone(),
            None => match buffered.message.key() {
                Some(key) if ordered && buffered.undecodable.is_none() => Key::Of(Arc::from(key)),
                _ => Key::Alone(position),
            },
        };
        self.unready(&key);
        if buffered.failures > 0
            || matches!(self.slot(position), Some(Slot::Returned { is_retry: true, .. }))
        {
            self.turns += 1;
            buffered.turn = self.turns;
        }
        let bytes = buffered.message.size_bytes();
        let queue = self.queues.entry(key.clone()).or_default();
        match queue.get_mut(&position) {
            Some(Slot::Buffered(known)) => known.receipt = buffered.receipt,
            Some(slot) => {
                if let Slot::Returned { failures, .. } = slot {
                    buffered.failures = buffered.failures.max(*failures);
                    // This process returned it, so the redelivery does not indicate a crash.
                    buffered.suspect = false;
                }
                *slot = Slot::Buffered(buffered);
                self.buffered += 1;
                self.bytes += bytes;
            }
            None => {
                queue.insert(position, Slot::Buffered(buffered));
                self.keys.insert(position, key.clone());
                self.buffered += 1;
                self.bytes += bytes;
            }
        }
        self.make_ready(&key);
    }

    fn first(&self, key: &Key) -> Option<(Position, &Slot)> {
        self.queues.get(key)?.first_key_value().map(|(position, slot)| (*position, slot))
    }

    fn unready(&mut self, key: &Key) {
        if let Some((position, Slot::Buffered(buffered))) = self.first(key) {
            self.ready.remove(&(buffered.turn, position));
        }
    }

    /// Marks a queue's head as ready, unless any message in the queue is running. The running one
    /// need not be the head, since an earlier message may have been redelivered meanwhile.
    fn make_ready(&mut self, key: &Key) {
        let Some(queue) = self.queues.get(key) else { return };
        let is_running =
            queue.values().any(|slot| matches!(slot, Slot::Buffered(buffered) if buffered.running));
        if let Some((position, Slot::Buffered(buffered))) = queue.first_key_value()
            && !is_running
        {
            self.ready.insert((buffered.turn, *position));
        }
    }

    /// Starts the lowest message that has not failed before.
    pub(super) fn begin_untried(&mut self) -> Option<Work> {
        self.begin(*self.ready.first().filter(|(turn, _)| *turn == 0)?)
    }

    /// The retries that are ready, with their turns, longest waiting first.
    pub(super) fn retries(&self) -> impl Iterator<Item = (u64, Position)> {
        self.ready.range((1, Position::Quarantine(i64::MIN))..).copied()
    }

    /// Starts a ready message.
    pub(super) fn begin(&mut self, (turn, position): (u64, Position)) -> Option<Work> {
        self.ready.remove(&(turn, position));
        let key = self.keys.get(&position)?;
        let Some(Slot::Buffered(buffered)) = self.queues.get_mut(key)?.get_mut(&position) else {
            return None;
        };
        buffered.running = true;
        self.running += 1;
        Some(buffered.to_work(position))
    }

    /// The deliveries that may directly follow the one running message, oldest first.
    pub(super) fn others(&self, max: usize) -> Vec<(Position, Arc<Message>)> {
        let mut blocked_keys = HashSet::new();
        let mut others = Vec::new();

        for (&position, key) in &self.keys {
            match (position, self.slot(position)) {
                _ if others.len() == max => break,
                (_, Some(Slot::Buffered(buffered))) if buffered.running => {}
                (Position::Broker(_), Some(Slot::Buffered(buffered)))
                    if buffered.undecodable.is_none() && !blocked_keys.contains(key) =>
                {
                    others.push((position, Arc::clone(&buffered.message)));
                }
                _ => _ = blocked_keys.insert(key),
            }
        }
        others
    }

    pub(super) fn mark_last_chance(&mut self, position: Position) {
        self.last_chances.insert(position);
    }

    pub(super) fn newest_last_chance(&self) -> Option<Position> {
        self.last_chances.last().copied()
    }

    /// The deliveries in this message's queue, up to the newest that has had its last chance.
    pub(super) fn endangered(&self, position: Position) -> Vec<Work> {
        if self.last_chances.is_empty() {
            return Vec::new();
        }
        let Some(queue) = self.keys.get(&position).and_then(|key| self.queues.get(key)) else {
            return Vec::new();
        };
        let Some(newest) = queue.keys().rfind(|other| self.last_chances.contains(other)) else {
            return Vec::new();
        };

        let to_work = |(position, slot): (&Position, &Slot)| match slot {
            Slot::Buffered(buffered) => Some(buffered.to_work(*position)),
            Slot::Returned { .. } => None,
        };
        queue.range(Position::Broker(0)..=*newest).filter_map(to_work).collect()
    }

    /// Drops a message that now belongs to another process. A running one blocks its key until it ends.
    pub(super) fn revoke(&mut self, position: Position) {
        if matches!(self.slot(position), Some(Slot::Buffered(buffered)) if buffered.running) {
            self.revoked.insert(position);
        } else {
            self.settle(position);
        }
    }

    pub(super) fn is_revoked(&self, position: Position) -> bool {
        self.revoked.contains(&position)
    }

    pub(super) fn contains(&self, position: Position) -> bool {
        self.keys.contains_key(&position)
    }

    /// Removes a settled message from its queue. Returns its latest receipt.
    pub(super) fn settle(&mut self, position: Position) -> Option<Receipt> {
        let key = self.keys.remove(&position)?;
        self.last_chances.remove(&position);
        self.revoked.remove(&position);
        self.unready(&key);
        let queue = self.queues.get_mut(&key)?;
        let slot = queue.remove(&position);
        if queue.is_empty() {
            self.queues.remove(&key);
        } else {
            self.make_ready(&key);
        }
        match slot? {
            Slot::Buffered(buffered) => {
                self.buffered -= 1;
                self.bytes = self.bytes.saturating_sub(buffered.message.size_bytes());
                self.running -= usize::from(buffered.running);
                buffered.receipt
            }
            Slot::Returned { .. } => None,
        }
    }

    /// Makes an unhandled message ready for a retry. It keeps its place in its queue.
    pub(super) fn put_back(&mut self, position: Position) {
        let Some(key) = self.keys.get(&position).cloned() else { return };
        if let Some(Slot::Buffered(buffered)) =
            self.queues.get_mut(&key).and_then(|queue| queue.get_mut(&position))
        {
            self.running -= usize::from(buffered.running);
            buffered.running = false;
            self.turns += 1;
            buffered.turn = self.turns;
        }
        self.make_ready(&key);
    }

    /// Marks a message as returned to the broker, with redelivery expected by `until`. It keeps its
    /// place in its queue. Returns its latest receipt.
    pub(super) fn mark_returned(
        &mut self,
        position: Position,
        failed: bool,
        until: Duration,
    ) -> Option<Receipt> {
        let key = self.keys.get(&position).cloned()?;
        self.unready(&key);
        let slot = self.queues.get_mut(&key)?.get_mut(&position)?;
        let Slot::Buffered(buffered) = slot else { return None };
        let failures = buffered.failures.saturating_add(u32::from(failed));
        let receipt = buffered.receipt.take();
        self.buffered -= 1;
        self.bytes = self.bytes.saturating_sub(buffered.message.size_bytes());
        self.running -= usize::from(buffered.running);
        *slot = Slot::Returned { failures, is_retry: failed || buffered.turn > 0, until };
        self.make_ready(&key);
        receipt
    }

    /// Counts a failure of a message that stays in memory.
    pub(super) fn count_failure(&mut self, position: Position) {
        if let Some(key) = self.keys.get(&position)
            && let Some(Slot::Buffered(buffered)) =
                self.queues.get_mut(key).and_then(|queue| queue.get_mut(&position))
        {
            buffered.failures = buffered.failures.saturating_add(1);
        }
    }

    /// Returns how many times a message has failed.
    pub(super) fn failures(&self, position: Position) -> u32 {
        match self.slot(position) {
            Some(Slot::Buffered(Buffered { failures, .. }) | Slot::Returned { failures, .. }) => {
                *failures
            }
            None => 0,
        }
    }

    /// Idle messages to return to the broker when memory is short: the latest untried ones, then
    /// the retries at the back of the queue.
    pub(super) fn latest(&self, max: usize) -> Vec<Position> {
        let idle = |position: &Position| match (position, self.slot(*position)?) {
            (Position::Broker(_), Slot::Buffered(buffered)) if !buffered.running => {
                Some((buffered.turn == 0, buffered.turn, *position))
            }
            _ => None,
        };
        let returnable = self.keys.keys().filter(|position| !self.last_chances.contains(position));
        let idle: BTreeSet<_> = returnable.filter_map(idle).collect();
        idle.into_iter().rev().take(max).map(|(_, _, position)| position).collect()
    }

    /// Returns the receipts of all messages in memory.
    pub(super) fn receipts(&self) -> Vec<Receipt> {
        let slots = self.queues.values().flat_map(BTreeMap::values);
        slots
            .filter_map(|slot| match slot {
                Slot::Buffered(buffered) => buffered.receipt.clone(),
                Slot::Returned { .. } => None,
            })
            .collect()
    }

    /// Returns up to `max` messages whose redelivery was due before `now`.
    pub(super) fn overdue(&self, now: Duration, max: usize) -> Vec<u64> {
        let overdue =
            self.queues.values().flatten().filter_map(|(position, slot)| match (position, slot) {
                (Position::Broker(n), Slot::Returned { until, .. }) if *until < now => Some(*n),
                _ => None,
            });
        overdue.take(max).collect()
    }

    /// Sets a new expected redelivery time for a returned message.
    pub(super) fn expect(&mut self, position: u64, by: Duration) {
        let position = Position::Broker(position);
        if let Some(key) = self.keys.get(&position)
            && let Some(Slot::Returned { until, .. }) =
                self.queues.get_mut(key).and_then(|queue| queue.get_mut(&position))
        {
            *until = by;
        }
    }

    /// Removes all messages and returns their receipts, ordered by position.
    pub(super) fn clear(&mut self) -> Vec<Receipt> {
        let mut receipts = Vec::new();
        for (position, key) in &self.keys {
            if let Some(Slot::Buffered(buffered)) =
                self.queues.get(key).and_then(|queue| queue.get(position))
            {
                receipts.extend(buffered.receipt.clone());
            }
        }
        *self = Self::default();
        receipts
    }
}

#[cfg(test)]
#[path = "tests/queues.rs"]
mod tests;
