//! Tracks which messages of a durable consumer have arrived, and which are not settled yet.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use async_nats::jetstream::consumer::{Info, SequenceInfo};
use tokio::time::Instant;

use super::external::Metadata;
use super::place::{Place, Stop};

/// The loss of the latest deliveries leaves no gap, so only a comparison with the server shows it.
const COMPARE_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Ledger {
    /// Every message up to this stream sequence number is settled or in `unsettled`.
    received_up_to: u64,
    /// When each is fetched from the stream, unless the server delivers it or the consumer answers.
    unsettled: BTreeMap<u64, Instant>,
    /// The unsettled messages that the server may not deliver again.
    exhausted: BTreeSet<u64>,
    max_deliver: u64,
    /// The ranges ahead that another application took while this consumer was stopped, in order.
    taken_elsewhere: VecDeque<RangeInclusive<u64>>,
    /// The server had delivered every message up to this one at the last comparison.
    delivered_up_to: u64,
    /// The consumer sequence number of the last delivery that is accounted for.
    pub(super) last_delivery: u64,
    compare_at: Instant,
    /// How long the server and the consumer get before a message counts as lost.
    patience: Duration,
}

impl Ledger {
    pub(super) fn new(place: Place, durable: &Info) -> Self {
        let mut taken_elsewhere = VecDeque::new();
        if let Some(Stop { exhausted_up_to, returned_up_to }) = place.stop {
            let acknowledged_up_to = durable.ack_floor.stream_sequence.min(returned_up_to);
            let returned = exhausted_up_to.saturating_add(1)..=acknowledged_up_to;
            let later = returned_up_to.saturating_add(1)..=durable.delivered.stream_sequence;
            taken_elsewhere.extend([returned, later].into_iter().filter(|range| !range.is_empty()));
        }

        let max_deliver = u64::try_from(durable.config.max_deliver).ok().filter(|max| *max > 0);
        let mut ledger = Self {
            received_up_to: place.settled_up_to,
            unsettled: BTreeMap::new(),
            exhausted: BTreeSet::new(),
            max_deliver: max_deliver.unwrap_or(u64::MAX),
            taken_elsewhere,
            delivered_up_to: place.settled_up_to,
            last_delivery: 0,
            compare_at: Instant::now(),
            patience: durable.config.ack_wait.saturating_mul(2),
        };

        ledger.skip_to(place.settled_up_to);
        ledger.compare(&durable.delivered);
        ledger
    }

    /// The place of a reader that has returned its deliveries, and will request no more.
    pub(super) fn stop(&self, delivered: &SequenceInfo) -> Place {
        let settled_up_to = self.settled_up_to();
        let missing = self.missing();

        // A delivery that never arrived may have been its message's last.
        let lost_up_to = if delivered.consumer_sequence != self.last_delivery {
            delivered.stream_sequence
        } else if missing.is_empty() {
            settled_up_to
        } else {
            *missing.end()
        };

        let exhausted_up_to = self.exhausted.last().copied().unwrap_or(0).max(lost_up_to);
        let last_unsettled = self.unsettled.keys().next_back().copied().unwrap_or(0);
        let stop = Stop { exhausted_up_to, returned_up_to: last_unsettled.max(exhausted_up_to) };
        Place { settled_up_to, stop: Some(stop) }
    }

    pub(super) fn settled_up_to(&self) -> u64 {
        let first = self.unsettled.first_key_value();
        first.map_or(self.received_up_to, |(sequence, _)| sequence.saturating_sub(1))
    }

    pub(super) fn needs_comparison(&self) -> bool {
        Instant::now() >= self.compare_at
    }

    pub(super) fn compare(&mut self, delivered: &SequenceInfo) {
        self.delivered_up_to = delivered.stream_sequence;
        self.last_delivery = delivered.consumer_sequence;
        self.compare_at = Instant::now() + COMPARE_EVERY;

        // A new durable starts where its owner wants. A server that has lost state delivers again.
        if delivered.consumer_sequence == 0 || delivered.stream_sequence < self.received_up_to {
            self.received_up_to = delivered.stream_sequence;
            self.unsettled.retain(|sequence, _| *sequence <= delivered.stream_sequence);
            self.exhausted.retain(|sequence| *sequence <= delivered.stream_sequence);
            self.taken_elsewhere.clear();
        }
    }

    /// Records a delivery, unless it would overtake one that was lost.
    pub(super) fn accept(&mut self, delivery: &Metadata<'_>) -> bool {
        if delivery.consumer_sequence != self.last_delivery.wrapping_add(1) {
            self.compare_at = Instant::now();
            return false;
        }

        self.last_delivery = delivery.consumer_sequence;
        self.receive(delivery.sequence, delivery.delivered >= self.max_deliver);
        true
    }

    pub(super) fn receive(&mut self, sequence: u64, is_exhausted: bool) {
        self.skip_to(sequence);
        self.unsettled.insert(sequence, Instant::now() + self.patience);
        if is_exhausted {
            self.exhausted.insert(sequence);
        }
    }

    pub(super) fn skip_to(&mut self, sequence: u64) {
        self.received_up_to = self.received_up_to.max(sequence);

        while let Some(range) = self.taken_elsewhere.front()
            && *range.start() <= self.received_up_to.saturating_add(1)
        {
            self.received_up_to = self.received_up_to.max(*range.end());
            self.taken_elsewhere.pop_front();
        }
    }

    pub(super) fn settle(&mut self, sequence: u64) {
        self.unsettled.remove(&sequence);
        self.exhausted.remove(&sequence);
    }

    /// Fetches an unsettled message after `delay`.
    pub(super) fn schedule(&mut self, sequence: u64, delay: Duration) {
        if let Some(due) = self.unsettled.get_mut(&sequence) {
            *due = Instant::now() + delay;
        }
    }

    /// Fetches an unsettled message only if nothing has happened well after `delay`.
    pub(super) fn expect(&mut self, sequence: u64, delay: Duration) {
        self.schedule(sequence, delay + self.patience);
    }

    pub(super) fn due(&self) -> Vec<u64> {
        let now = Instant::now();
        let due = self.unsettled.iter().filter(|(_, due)| **due <= now);
        due.map(|(sequence, _)| *sequence).collect()
    }

    /// The messages that the server has delivered, but that have not arrived.
    pub(super) fn missing(&self) -> RangeInclusive<u64> {
        let own_up_to = self.taken_elsewhere.front().map_or(u64::MAX, |range| range.start() - 1);
        self.received_up_to.saturating_add(1)..=self.delivered_up_to.min(own_up_to)
    }
}
