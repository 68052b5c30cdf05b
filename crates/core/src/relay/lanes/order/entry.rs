//! Per-row and per-key state of the window.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tokio::time::Instant;

use crate::lane::Lane;
use crate::message::Message;
use crate::store::AgeFrom;

/// A row in memory.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) lane: Lane,
    pub(crate) epoch: i64,
    pub(crate) key: Option<Arc<str>>,
    pub(crate) sink: usize,
    pub(crate) attempts: u32,
    pub(crate) blocker: bool,
    pub(crate) source: Source,
    /// Fetched by due or retry time, so it does not hold the floor back.
    pub(crate) waiting: bool,
    /// When it fell due, and the source of that time.
    pub(crate) due: Option<(Instant, AgeFrom)>,
    pub(crate) message: Option<Arc<Message>>,
    pub(super) size: usize,
    pub(super) state: State,
    /// Distinguishes this entry from an earlier one with the same seq that a queue may still list.
    pub(super) version: u64,
    /// It was fetched without a message, so it is being held, parked or quarantined.
    pub(super) is_unsent: bool,
    /// Its result blocks its key.
    pub(super) blocks: bool,
    /// The number of unknown outcomes, and the time of the last.
    pub(crate) unknown: u32,
    pub(super) unknown_at: Option<Instant>,
    /// It was in a run that the publisher declined, so it joins no other.
    pub(super) declined: bool,
}

/// How a row was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Fetch,
    /// In place, by its key's stream.
    Stream,
    /// Not at all: an operator has asked for it.
    Request,
}

impl Entry {
    /// Whether the store holds later rows of its key until it is settled.
    pub(crate) fn holds_others(&self) -> bool {
        self.blocker || self.source != Source::Fetch
    }

    pub(crate) fn is_queued(&self) -> bool {
        self.state == State::Queued
    }

    /// Excludes unknown outcomes, which may have been delivered.
    pub(crate) fn is_parkable(&self) -> bool {
        self.state == State::Queued && self.unknown == 0
    }
}

/// The queued rows of each lane. Streamed rows have their own limit and are not counted.
#[derive(Debug, Default)]
pub(super) struct LaneCounts(BTreeMap<Lane, usize>);

impl LaneCounts {
    pub(super) fn get(&self, lane: Lane) -> usize {
        self.0.get(&lane).copied().unwrap_or(0)
    }

    pub(super) fn total(&self) -> usize {
        self.0.values().sum()
    }

    pub(super) fn add(&mut self, entry: &Entry) {
        *self.0.entry(entry.lane).or_default() += usize::from(entry.source == Source::Fetch);
    }

    pub(super) fn remove(&mut self, entry: &Entry) {
        if let Some(count) = self.0.get_mut(&entry.lane) {
            *count = count.saturating_sub(usize::from(entry.source == Source::Fetch));
        }
    }
}

/// Whether it is known that the target did not store a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answered {
    Yes,
    No,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Queued,
    InFlight,
    /// Its result is decided but not yet stored.
    Decided,
    /// Its result is stored, but a running read may still return the old row.
    Settled,
}

/// A fetched row.
#[derive(Debug)]
pub(crate) struct Offer {
    pub(crate) seq: i64,
    pub(crate) lane: Lane,
    pub(crate) epoch: i64,
    pub(crate) key: Option<Arc<str>>,
    pub(crate) sink: usize,
    pub(crate) attempts: u32,
    pub(crate) blocker: bool,
    pub(crate) source: Source,
    pub(crate) waiting: bool,
    pub(crate) due: Option<(Instant, AgeFrom)>,
    /// The store has a blocker for its key, so it is about to be held.
    pub(crate) is_blocked: bool,
    /// `None` for a row that will not be published.
    pub(crate) message: Option<Arc<Message>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Offered {
    /// Added.
    Taken,
    /// Already in the window.
    Known,
    /// Its key has an unsettled result. Fetch it again once that is settled.
    Refused,
    /// Refused, and left out of fetches until then.
    Skipped,
}

/// The queue of one key, or of all rows in strict order.
#[derive(Debug, Default)]
pub(super) struct Key {
    /// The row that is in flight or next.
    pub(super) active: Option<i64>,
    /// The rows after it, except those in flight in its run.
    pub(super) queue: VecDeque<i64>,
    /// Rows with an unsettled result that blocks the key.
    pub(super) blocking: u32,
    /// Rows that are about to be marked as held. Their blocker can vanish first, as when an operator
    /// discards it. The store then returns later rows unblocked, and fetches skip these.
    pub(super) held: BTreeSet<i64>,
    /// Rows that have left the head.
    pub(super) advanced: u64,
}

impl Key {
    /// Whether the state can be dropped.
    pub(super) fn is_idle(&self) -> bool {
        self.active.is_none() && self.queue.is_empty() && self.blocking == 0 && self.held.is_empty()
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = i64> {
        self.active.into_iter().chain(self.queue.iter().copied())
    }

    pub(super) fn refuses(&self, offer: &Offer, is_streaming: impl Fn(&str) -> bool) -> bool {
        let overtakes = self.held.first().is_some_and(|held| *held < offer.seq);
        // Whatever else blocks a key also closes its stream. A stream can run dry at every refill, and
        // refused rows would hide the lane's later ones for as long as it lasts.
        let joins_stream = offer.is_blocked && offer.key.as_deref().is_some_and(is_streaming);
        offer.source == Source::Fetch
            && !joins_stream
            && (self.blocking > 0 || (overtakes && offer.message.is_some()))
    }
}
