//! Streams: keys whose held rows are published in place, without being released first.
//!
//! Releasing rewrites every row, and a long queue would then crowd out the lane's other keys. While
//! a key streams, the store keeps its first remaining row as the blocker, so new rows are held too
//! and another relay can continue.
//!
//! A stream sees only held rows, so it must not pass a row that is about to be held, such as a late
//! commit. It closes instead, and its last row releases the key. That relies on lanes being read in
//! seq order: fetches by topic root can leave unread rows between held ones, so they use no streams.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Window;
use super::entry::Source;
use crate::lane::Lane;
use crate::relay::bounds::bound;
use crate::store::{KeyCursor, Outcome, PublishResult};

/// Further keys have their rows released instead.
const STREAMS_MAX: usize = 512;
/// Beyond this many keys the list starts over, which costs each one another release.
const EXPECTED_MAX: usize = 16_384;
/// How long a busy key's blocker may take to be published.
const STARTS_WITHIN: Duration = Duration::from_secs(60);

/// A refill is sized to last about this long, so that a slow key uses little of the window.
const REFILL_EVERY: Duration = Duration::from_millis(500);
const REFILL_ROWS_MIN: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Streams {
    /// Whether streams are used at all.
    pub(super) enabled: bool,
    open: BTreeMap<Arc<str>, Stream>,
    /// Keys whose next blocker, if it has not failed, heads a long queue. A busy key counts as
    /// streaming already, until the given time.
    expected: HashMap<Arc<str>, Option<Instant>>,
    opened: u64,
}

#[derive(Debug)]
struct Stream {
    /// Distinguishes it from earlier streams of the key, whose fetches may still be running.
    id: u64,
    lane: Lane,
    epoch: i64,
    /// The last seq buffered.
    after: i64,
    /// The lowest row that the running refill may miss, because it is not held yet.
    stop: i64,
    refill_rows: usize,
    refilled_at: Option<Instant>,
    /// The size of the last row buffered.
    row_bytes: usize,
}

/// A stream's request for more rows.
#[derive(Debug)]
pub(crate) struct Refill {
    id: u64,
    pub(crate) epoch: i64,
    pub(crate) cursor: KeyCursor,
}

impl Streams {
    pub(super) fn is_open(&self, key: &str) -> bool {
        self.open.contains_key(key)
    }

    pub(super) fn close(&mut self, key: &str) {
        self.open.remove(key);
    }

    /// Whether this confirms the last row that an open stream has read.
    pub(super) fn ends_at(&self, PublishResult { seq, key, outcome, .. }: &PublishResult) -> bool {
        let stream = key.as_ref().and_then(|key| self.open.get(key));
        matches!(outcome, Outcome::Published { .. }) && stream.is_some_and(|one| one.after == *seq)
    }

    /// Keeps the key's stream from passing a row that is about to be held.
    pub(super) fn stop_before(&mut self, key: &str, seq: i64) {
        match self.open.get_mut(key) {
            Some(stream) if seq > stream.after => stream.stop = stream.stop.min(seq),
            Some(_) => self.close(key),
            None => {}
        }
    }

    fn expect(&mut self, key: &Arc<str>, streams_until: Option<Instant>) {
        if self.expected.len() >= bound(EXPECTED_MAX) {
            self.expected.clear();
        }
        if self.enabled {
            self.expected.insert(Arc::clone(key), streams_until);
        }
    }

    /// The key has published a ready row, so its queue was released.
    pub(super) fn released(&mut self, key: &str) {
        if !self.expected.is_empty() {
            self.expected.remove(key);
        }
    }
}

impl Window {
    pub(crate) fn with_streams(mut self, enabled: bool) -> Self {
        self.streams.enabled = enabled;
        self
    }

    /// Makes a busy key's next blocker start a stream.
    pub(crate) fn expect_stream(&mut self, key: &Arc<str>) {
        self.streams.expect(key, Some(Instant::now() + STARTS_WITHIN));
    }

    /// Whether the row has failed before, and its key's next row could start a stream.
    pub(crate) fn can_stream_after_retry(&self, seq: i64) -> bool {
        self.streams.enabled && self.entries.get(&seq).is_some_and(|entry| entry.attempts > 0)
    }

    /// The last seq that the key's stream has buffered.
    pub(crate) fn streamed_to(&self, key: &str) -> Option<i64> {
        self.streams.open.get(key).map(|stream| stream.after).or_else(|| {
            self.streams.expected.get(key)?.filter(|until| Instant::now() < *until).map(|_| 0)
        })
    }

    /// Whether the key's next row was read in place.
    pub(super) fn continues_stream(&self, key: &str) -> bool {
        let next = self.keys.get(key).and_then(|state| self.entries.get(&state.active?));
        next.is_some_and(|entry| entry.source != Source::Fetch)
    }

    /// Whether the row held others back, and no stream follows it with the key's next row.
    pub(crate) fn ended_stream(&self, seq: i64) -> bool {
        let entry = self.entries.get(&seq).filter(|entry| entry.holds_others());
        let key = entry.and_then(|entry| entry.key.as_deref());
        key.is_some_and(|key| !self.streams.open.contains_key(key) && !self.continues_stream(key))
    }

    /// Continues or starts a stream after the confirmed row `seq`. Returns `false` if the key's
    /// held rows must be released instead.
    pub(super) fn stream_after(&mut self, key: &Arc<str>, seq: i64) -> bool {
        let Some(entry) = self.entries.get(&seq) else { return false };
        let streams = &mut self.streams;
        if let Some(stream) = streams.open.get_mut(key) {
            stream.after = stream.after.max(seq);
            return true;
        }
        let is_long = match entry.source {
            // A store that releases in batches ends each with a ready blocker.
            Source::Fetch if !entry.waiting => streams.enabled,
            Source::Fetch => entry.attempts == 0 && streams.expected.contains_key(key),
            Source::Stream | Source::Request => false,
        };
        // A store promotes the next row if there are too many to release.
        streams.expect(key, None);
        let is_blocked = self.keys.get(key).is_some_and(|state| state.blocking > 0);
        if !is_long || is_blocked || streams.open.len() >= bound(STREAMS_MAX) {
            return false;
        }
        streams.opened += 1;
        let stream = Stream {
            id: streams.opened,
            lane: entry.lane,
            epoch: entry.epoch,
            after: seq,
            stop: i64::MAX,
            refill_rows: REFILL_ROWS_MIN,
            refilled_at: None,
            row_bytes: 1,
        };
        streams.open.insert(Arc::clone(key), stream);
        true
    }

    /// The requests of the streams that are running low. They share `rows_max` and `bytes_max`
    /// equally, and take no more than `free_rows`. Streams in lanes that are not `owned` are closed.
    pub(crate) fn refills(
        &mut self,
        rows_max: usize,
        bytes_max: usize,
        mut free_rows: usize,
        owned: impl Fn(Lane, i64) -> bool,
        now: Instant,
    ) -> Vec<Refill> {
        self.streams.open.retain(|_, stream| owned(stream.lane, stream.epoch));
        let streams = self.streams.open.len();
        let mut refills = Vec::new();
        for (key, stream) in &mut self.streams.open {
            let share = (rows_max.min(bytes_max / stream.row_bytes) / streams).max(1);
            let queued = self.keys.get(key).map_or(0, |state| state.queue.len());
            if free_rows == 0 || queued >= stream.refill_rows.min(share) {
                continue;
            }
            // The first refill checks that no row is held or blocking below the stream's start.
            let after = if stream.refilled_at.is_none() { 0 } else { stream.after };
            let is_dry = self.keys.get(key).is_none_or(|state| state.active.is_none());
            let rows = match stream.refilled_at.replace(now).map(|at| now - at) {
                // A key that has run dry was waiting for the store, however long that took.
                Some(lasted) if lasted < REFILL_EVERY / 4 || is_dry => stream.refill_rows * 2,
                Some(lasted) if lasted > REFILL_EVERY => stream.refill_rows / 2,
                _ => stream.refill_rows,
            };
            stream.stop = i64::MAX;
            stream.refill_rows = rows.max(REFILL_ROWS_MIN).min(share);
            let rows = stream.refill_rows.min(free_rows);
            free_rows -= rows;
            let cursor = KeyCursor::new(stream.lane, Arc::clone(key), after, rows);
            refills.push(Refill { id: stream.id, epoch: stream.epoch, cursor });
        }
        if !refills.is_empty() {
            for (seq, entry) in &self.entries {
                if let Some(key) = entry.key.as_ref().filter(|_| entry.is_unsent) {
                    self.streams.stop_before(key, *seq);
                }
            }
        }
        refills
    }

    fn stream_of(&mut self, refill: &Refill) -> Option<&mut Stream> {
        self.streams.open.get_mut(&refill.cursor.key).filter(|stream| stream.id == refill.id)
    }

    /// Whether the stream has passed a row that it never read, such as a parked late commit.
    pub(crate) fn has_passed(&mut self, refill: &Refill, seq: i64) -> bool {
        refill.cursor.after == 0 && self.stream_of(refill).is_some_and(|one| seq < one.after)
    }

    /// Whether a row is buffered, or was published while the refill ran.
    pub(crate) fn has_fetched(&mut self, refill: &Refill, seq: i64) -> bool {
        self.entries.contains_key(&seq)
            || self.stream_of(refill).is_some_and(|one| seq <= one.after)
    }

    /// Advances the stream to a fetched row. Returns whether the row must be buffered.
    pub(crate) fn stream_to(&mut self, refill: &Refill, seq: i64, bytes: usize) -> bool {
        let known = self.entries.get(&seq).map(|entry| entry.message.is_some());
        let Some(stream) = self.stream_of(refill).filter(|stream| seq > stream.after) else {
            return false;
        };
        if known == Some(false) || seq >= stream.stop {
            // A row awaits settlement, and later ones must not overtake it.
            self.close_stream(refill);
            return false;
        }
        stream.after = seq;
        if known.is_none() {
            stream.row_bytes = bytes.max(1);
        }
        known.is_none()
    }

    /// Stops reading. The last row buffered releases the key, or the store promotes the next one.
    pub(crate) fn close_stream(&mut self, refill: &Refill) {
        if self.stream_of(refill).is_some() {
            self.streams.close(&refill.cursor.key);
        }
    }
}
