//! Stage 3, order: the window of buffered rows, which decides what may be published next.
//!
//! It does no I/O. Each key has one message or run in flight, in the order offered, and none while
//! an earlier failure is unsettled. A strict window orders all rows by seq, as if they had one key.
//! Each sink has its own ready queue, but key order applies across sinks.

mod entry;
mod evict;
mod holds;
mod invariants;
mod key;
mod park;
mod query;
mod queue;
mod retries;
mod run;
mod stream;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use rustc_hash::FxHashMap;
use tokio::time::Instant;

use crate::lane::Lane;
use crate::message::Message;

pub(crate) use entry::{Confirmed, Entry, Offer, Offered, Source};
use entry::{Key, LaneCounts, State};
use holds::PendingHolds;
use queue::Queue;
pub(crate) use stream::Refill;
use stream::Streams;

#[derive(Debug)]
pub(crate) struct Window {
    /// In strict order, the key shared by all rows.
    global_key: Option<Arc<str>>,
    entries: FxHashMap<i64, Entry>,
    keys: HashMap<Arc<str>, Key>,
    /// One per sink.
    queues: Vec<Queue>,
    /// Settled rows and refusing keys, each kept until the given fetch has finished.
    tombstones: VecDeque<(u64, i64)>,
    refusing: VecDeque<(u64, Arc<str>)>,
    holds: PendingHolds,
    queued: LaneCounts,
    streams: Streams,
    versions: u64,
    in_flight: usize,
    settled: usize,
    bytes: usize,
}

/// After this many unknown outcomes a message is published in isolation.
const UNKNOWN_TO_SUSPECT: u32 = 2;

impl Window {
    pub(crate) fn new(sinks: usize) -> Self {
        Self {
            global_key: None,
            entries: FxHashMap::default(),
            keys: HashMap::new(),
            queues: std::iter::repeat_with(Queue::default).take(sinks.max(1)).collect(),
            tombstones: VecDeque::new(),
            refusing: VecDeque::new(),
            holds: PendingHolds::default(),
            queued: LaneCounts::default(),
            streams: Streams::default(),
            versions: 0,
            in_flight: 0,
            settled: 0,
            bytes: 0,
        }
    }

    /// The number of unsettled rows.
    pub(crate) fn rows(&self) -> usize {
        self.entries.len() - self.settled
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub(crate) fn queued_in(&self, lane: Lane) -> usize {
        self.queued.get(lane)
    }

    pub(crate) fn get(&self, seq: i64) -> Option<&Entry> {
        self.entries.get(&seq)
    }

    /// Whether the row is buffered, or was settled after `fetch` started.
    pub(crate) fn is_known(&self, seq: i64, fetch: u64) -> bool {
        let is_outdated = |state| matches!(state, State::Settled(number) if fetch > number);
        self.entries.get(&seq).is_some_and(|entry| !is_outdated(entry.state))
    }

    /// Adds a fetched row.
    pub(crate) fn offer(&mut self, offer: Offer) -> Offered {
        if self.is_known(offer.seq, offer.fetch) {
            return Offered::Known;
        }
        // The fetch started after the row was settled, so this is a retry.
        self.settled -= usize::from(self.entries.remove(&offer.seq).is_some());
        self.versions += 1;
        let decided = offer.message.is_none();
        // Whatever else blocks a key also closes its stream.
        let is_fetched = offer.source == Source::Fetch;
        let order = self.order(offer.key.as_ref());
        if let Some(order) = &order {
            if is_fetched && !decided && self.holds.precedes(order, offer.seq, offer.fetch) {
                return Offered::Refused;
            }
            let state = self.keys.entry(Arc::clone(order)).or_default();
            if is_fetched && state.holding > 0 {
                // Running fetches may have started above this row; later ones will not.
                state.refuses_up_to = offer.fetches_started;
                return Offered::Refused;
            }
            if is_fetched && offer.fetch <= state.refuses_up_to {
                return Offered::Refused;
            }
            if decided {
                self.streams.stop_before(order, offer.seq);
                self.drop_idle_key(order);
            } else if self.global_key.is_some() {
                self.insert_by_seq(order, (offer.seq, offer.sink));
            } else if state.active.is_some() {
                state.queue.push_back(offer.seq);
            } else {
                state.active = Some(offer.seq);
                self.queues[offer.sink].ready.push_back((offer.seq, self.versions));
            }
        } else if !decided {
            self.queues[offer.sink].ready.push_back((offer.seq, self.versions));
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
            is_deferred: decided,
            holds: false,
            unknown: 0,
            unknown_at: None,
            alone_losses: 0,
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
            self.in_flight += 1;
            queue.in_flight += 1;
            self.queued.remove(entry);
            return Some((seq, Arc::clone(message)));
        }
        None
    }

    /// Records a confirmation and advances the key. If the row was its last blocker, the key
    /// refuses fetched rows until settlement has released or promoted the held ones.
    pub(crate) fn confirmed(&mut self, seq: i64) -> Option<Confirmed> {
        let entry = self.entries.get(&seq)?;
        let (lane, epoch, holds_others) = (entry.lane, entry.epoch, entry.holds_others());
        let mut releases = holds_others;
        let key = entry.key.clone();
        let id = entry.message.as_ref().map(|message| message.id().into());
        let head = entry.message.as_ref().filter(|_| holds_others).cloned();
        let mut evicted = Vec::new();
        if entry.state == State::InFlight
            && let Some(order) = self.finish(seq)
        {
            self.advance_key(&order);
            if !holds_others {
                self.streams.released(&order);
            } else if self.continues_stream(&order) {
                releases = false;
            } else {
                releases = !head.is_some_and(|head| self.stream_after(&order, seq, &head));
                // In strict order the held rows may precede any queued row.
                let above = if self.global_key.is_some() { seq } else { i64::MAX };
                evicted = self.hold_key(seq, &order, above);
            }
        }
        Some(Confirmed { lane, epoch, key, id, releases, evicted })
    }

    /// Records a failure that holds nothing back, and advances the key.
    pub(crate) fn passed(&mut self, seq: i64) {
        if let Some(order) = self.finish(seq) {
            self.advance_key(&order);
        }
    }

    /// Records a failure that blocks the key: its other rows are evicted, and refused until
    /// settlement. Returns their lanes.
    pub(crate) fn failed(&mut self, seq: i64) -> Vec<Lane> {
        let Some(order) = self.finish(seq) else {
            return Vec::new();
        };
        if let Some(state) = self.keys.get_mut(&order) {
            state.active = None;
        }
        self.streams.close(&order);
        self.hold_key(seq, &order, i64::MIN)
    }

    /// Blocks the key at a row that was never sent: later rows are evicted, and refused until
    /// settlement. Returns their lanes.
    pub(crate) fn refused(&mut self, seq: i64) -> Vec<Lane> {
        let Some(order) = self.entries.get(&seq).and_then(|entry| self.order(entry.key.as_ref()))
        else {
            return Vec::new();
        };
        self.streams.close(&order);
        self.hold_key(seq, &order, seq)
    }

    /// Records that a row was fetched as blocked. Later rows of its key are refused unless they are
    /// blocked too.
    pub(crate) fn blocked(&mut self, seq: i64) {
        // A delayed row joins the end of its key's order, and a retry blocks the key itself.
        let ready = self.entries.get(&seq).filter(|entry| !entry.waiting);
        if let Some(order) = ready.and_then(|entry| self.order(entry.key.as_ref())) {
            self.holds.insert(order, seq);
        }
    }

    /// Returns a row to the head of its key after a target failure or an unknown outcome.
    pub(crate) fn requeue(&mut self, seq: i64, unknown: bool, alone: bool) {
        let Some(&Entry { sink, unknown, version, .. }) = self.mark_queued(seq, unknown, alone)
        else {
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

    fn mark_queued(&mut self, seq: i64, unknown: bool, alone: bool) -> Option<&Entry> {
        let entry = self.entries.get_mut(&seq).filter(|entry| entry.state == State::InFlight)?;
        entry.state = State::Queued;
        self.in_flight -= 1;
        let queue = &mut self.queues[entry.sink];
        queue.completed(seq);
        self.queued.add(entry);
        if unknown {
            entry.unknown += 1;
            entry.unknown_at = Some(Instant::now());
            entry.alone_losses += u32::from(alone);
        }
        Some(entry)
    }

    /// Marks the row settled. It stays tracked until the running fetches have finished.
    pub(crate) fn settled(&mut self, seq: i64, fetches_started: u64) {
        let Some(entry) = self.entries.get_mut(&seq) else {
            return;
        };
        if matches!(entry.state, State::Settled(_)) {
            return;
        }
        entry.state = State::Settled(fetches_started);
        self.settled += 1;
        self.tombstones.push_back((fetches_started, seq));
        let order =
            if entry.holds { self.global_key.as_ref().or(entry.key.as_ref()) } else { None };
        if let Some(order) = order
            && let Some(state) = self.keys.get_mut(order)
        {
            state.holding = state.holding.saturating_sub(1);
            state.refuses_up_to = fetches_started;
            self.refusing.push_back((fetches_started, Arc::clone(order)));
        }
    }

    /// Like [`Window::settled`], but drops the row at once: it may still be ready, and the next
    /// fetch must find it.
    pub(crate) fn dismissed(&mut self, seq: i64, fetches_started: u64) {
        self.settled(seq, fetches_started);
        let Some(entry) = self.entries.remove(&seq) else { return };
        self.settled -= 1;
        if let Some(order) = self.order(entry.key.as_ref()) {
            self.holds.settled(order, seq, fetches_started);
        }
    }

    /// Settled rows that older fetches may still return.
    pub(crate) fn settled_rows(&self) -> usize {
        self.settled + self.holds.settled_rows()
    }

    /// Drops the state kept for fetches up to number `ended`.
    pub(crate) fn fetches_ended(&mut self, ended: u64) {
        self.holds.fetches_ended(ended);
        while let Some((number, seq)) = self.tombstones.front().copied() {
            if number > ended {
                break;
            }
            self.tombstones.pop_front();
            if self.entries.get(&seq).is_some_and(|entry| entry.state == State::Settled(number)) {
                self.settled -= 1;
                self.entries.remove(&seq);
            }
        }
        while self.refusing.front().is_some_and(|(number, _)| *number <= ended) {
            let Some((_, key)) = self.refusing.pop_front() else { break };
            if let Some(state) = self.keys.get_mut(&key)
                && state.holding == 0
                && state.refuses_up_to <= ended
            {
                state.refuses_up_to = 0;
                self.drop_idle_key(&key);
            }
        }
    }

    /// Takes the row out of flight and returns its ordering key.
    fn finish(&mut self, seq: i64) -> Option<Arc<str>> {
        let entry = self.entries.get_mut(&seq)?;
        if entry.state != State::InFlight {
            return None;
        }
        let size = entry.finish();
        self.in_flight -= 1;
        self.bytes -= size;
        let queue = &mut self.queues[entry.sink];
        queue.completed(seq);
        queue.removed(size);
        let key = entry.key.clone();
        self.global_key.clone().or(key)
    }

    fn advance_key(&mut self, key: &Arc<str>) {
        let Some(state) = self.keys.get_mut(key) else {
            return;
        };
        state.active = None;
        state.advanced += 1;
        while let Some(next) = state.queue.pop_front() {
            if let Some(entry) = self.entries.get(&next) {
                state.active = Some(next);
                if entry.state == State::Queued {
                    self.queues[entry.sink].ready.push_back((next, entry.version));
                }
                return;
            }
        }
        if state.is_idle() {
            self.keys.remove(key);
        }
    }

    fn drop_idle_key(&mut self, key: &Arc<str>) {
        if self.keys.get(key).is_some_and(Key::is_idle) {
            self.keys.remove(key);
        }
    }
}
