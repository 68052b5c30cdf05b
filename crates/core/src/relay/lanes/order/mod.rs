//! Stage 3, order: the window of buffered rows, which decides what may be published next.
//!
//! It does no I/O. Each key has one message or run in flight, in the order offered, and none while
//! an earlier failure is unsettled. A strict window orders all rows by seq, as if they had one key.
//! Each sink has its own ready queue, but key order applies across sinks.

mod decide;
mod entry;
mod evict;
mod invariants;
mod key;
mod query;
mod queue;
mod retries;
mod run;
mod skipped;
mod stream;

use std::collections::hash_map::Entry::Occupied;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use rustc_hash::FxHashMap;
use tokio::time::Instant;

use crate::lane::Lane;
use crate::message::Message;
use crate::store::delivery::Original;

pub(crate) use decide::{Decided, Decision};
pub(crate) use entry::{Answered, Entry, Offer, Offered, Source};
use entry::{Key, LaneCounts, State};
pub(crate) use evict::Rewind;
use queue::Queue;
use skipped::Skipped;
pub(crate) use stream::Refill;
use stream::Streams;

#[derive(Debug, Default)]
pub(crate) struct Window {
    /// In strict order, the key shared by all rows.
    global_key: Option<Arc<str>>,
    entries: FxHashMap<i64, Entry>,
    keys: HashMap<Arc<str>, Key>,
    /// One per sink.
    queues: Vec<Queue>,
    /// For the settle stage to take.
    decided: Vec<Decided>,
    /// For the fan-out to take: every row that was read, in order, even if it was refused.
    pub(crate) offered: Vec<Original>,
    /// For the fetch stage to take.
    rewinds: BTreeMap<Lane, Rewind>,
    settled: Vec<i64>,
    skipped: Skipped,
    queued: LaneCounts,
    streams: Streams,
    versions: u64,
    bytes: usize,
}

/// After this many unknown outcomes a message is published in isolation.
const UNKNOWN_TO_SUSPECT: u32 = 2;

impl Window {
    pub(crate) fn new(sinks: usize) -> Self {
        Self { queues: (0..sinks).map(|_| Queue::default()).collect(), ..Self::default() }
    }

    /// The number of unsettled rows.
    pub(crate) fn rows(&self) -> usize {
        self.entries.len() - self.settled.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.queues.iter().map(|queue| queue.in_flight).sum()
    }

    pub(crate) fn queued_in(&self, lane: Lane) -> usize {
        self.queued.get(lane)
    }

    pub(crate) fn get(&self, seq: i64) -> Option<&Entry> {
        self.entries.get(&seq)
    }

    /// Adds a fetched row. One without a message must be [decided](Window::decide) next.
    pub(crate) fn offer(&mut self, offer: Offer) -> Offered {
        let Offer { seq, lane, sink, .. } = offer;
        if self.entries.contains_key(&seq) {
            return Offered::Known;
        }
        self.versions += 1;
        let is_strict = self.global_key.is_some();
        match self.order(offer.key.as_ref()).map(|order| self.keys.entry(order)) {
            Some(Occupied(key)) if key.get().refuses(&offer, |key| self.streams.is_open(key)) => {
                // A late commit is not held, and the key's later rows must not join the stream before it.
                if !offer.blocker {
                    self.streams.close(key.key());
                }
                self.rewind(lane, Rewind::Key);
                let is_skipped = self.skipped.skip(offer.key.as_deref(), seq, lane);
                return if is_skipped { Offered::Skipped } else { Offered::Refused };
            }
            Some(key) if offer.message.is_none() => self.streams.stop_before(key.key(), seq),
            None if offer.message.is_none() => {}
            Some(key) if is_strict => {
                let order = Arc::clone(key.key());
                self.insert_by_seq(&order, (seq, sink));
            }
            Some(Occupied(key)) if key.get().active.is_some() => {
                key.into_mut().queue.push_back(seq)
            }
            key => {
                key.into_iter().for_each(|key| key.or_default().active = Some(seq));
                self.queues[sink].ready.push_back((seq, self.versions));
            }
        }
        self.insert(offer);
        Offered::Taken
    }

    fn insert(&mut self, offer: Offer) {
        let size = offer.message.as_ref().map_or(0, |message| message.size_bytes());
        let decided = offer.message.is_none();
        let entry = Entry {
            lane: offer.lane,
            epoch: offer.epoch,
            key: offer.key,
            source: offer.source,
            sink: offer.sink,
            attempts: offer.attempts,
            blocker: offer.blocker,
            waiting: offer.waiting,
            due: offer.due,
            message: offer.message,
            size,
            state: if decided { State::Decided } else { State::Queued },
            version: self.versions,
            is_unsent: decided,
            blocks: false,
            unknown: 0,
            unknown_at: None,
            declined: false,
        };
        self.bytes += size;
        if !decided {
            let queue = &mut self.queues[entry.sink];
            queue.rows += 1;
            queue.bytes += size;
            self.queued.add(&entry);
        }
        self.entries.insert(offer.seq, entry);
    }

    pub(crate) fn has_next(&self, sink: usize) -> bool {
        self.queues[sink].has_next()
    }

    /// Takes the sink's next message and marks it in flight.
    pub(crate) fn next(&mut self, sink: usize) -> Option<(i64, Arc<Message>)> {
        let queue = &self.queues[sink];
        if queue.alone.is_some() {
            return None;
        }
        if queue.suspects.is_empty() {
            return self.begin_first(sink, false);
        }
        // A suspect waits until nothing else is in flight.
        if queue.in_flight > 0 {
            return None;
        }
        let started = self.begin_first(sink, true);
        self.queues[sink].alone = started.as_ref().map(|(seq, _)| *seq);
        started.or_else(|| self.begin_first(sink, false))
    }

    fn begin_first(&mut self, sink: usize, suspect: bool) -> Option<(i64, Arc<Message>)> {
        let queue = &mut self.queues[sink];
        let from = if suspect { &mut queue.suspects } else { &mut queue.ready };
        while let Some((seq, version)) = from.pop_front() {
            // Evicted rows leave stale queue entries.
            let Some(entry) = self.entries.get_mut(&seq) else {
                continue;
            };
            if entry.version != version {
                continue;
            }
            let (State::Queued, Some(message)) = (entry.state, &entry.message) else {
                continue;
            };
            entry.state = State::InFlight;
            queue.in_flight += 1;
            self.queued.remove(entry);
            return Some((seq, Arc::clone(message)));
        }
        None
    }

    /// Returns a row to the head of its key after a target failure or an unknown outcome.
    pub(crate) fn requeue(&mut self, seq: i64, answered: Answered) {
        let Some(&Entry { sink, unknown, version, .. }) = self.mark_queued(seq, answered) else {
            return;
        };
        if self.yield_to_late_commit(seq) {
            return;
        }
        let queue = &mut self.queues[sink];
        if unknown >= UNKNOWN_TO_SUSPECT {
            queue.suspects.push_back((seq, version));
        } else {
            queue.ready.push_front((seq, version));
        }
    }

    fn mark_queued(&mut self, seq: i64, answered: Answered) -> Option<&Entry> {
        let entry = self.entries.get_mut(&seq).filter(|entry| entry.state == State::InFlight)?;
        entry.state = State::Queued;
        let queue = &mut self.queues[entry.sink];
        queue.completed(seq);
        self.queued.add(entry);
        if answered == Answered::No {
            entry.unknown += 1;
            entry.unknown_at = Some(Instant::now());
        }
        Some(entry)
    }
}
