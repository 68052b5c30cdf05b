//! Decides when a waiting row joins its key's order, so that it overtakes no unread row.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use crate::lane::Lane;
use crate::relay::bounds::bound;
use crate::relay::lanes::order::{Rewind, Window};
use crate::relay::lanes::watermark::{Fetched, Lanes, OwnedLane};
use crate::store::{Content, Reading, Row};

/// Maximum deferred rows tracked. Others get a position later.
const JOINS_MAX: usize = 10_000;

/// By seq, the rows that fell due while their lane or key had a backlog.
#[derive(Default)]
pub(super) struct Joins(BTreeMap<i64, Join>);

struct Join {
    lane: Lane,
    /// For a delayed row, the key whose stream must pass its place.
    key: Option<Arc<str>>,
    place: Place,
    is_fanned_out: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// Rows up to this seq must go first.
    Behind(i64),
    /// Those rows have been read.
    Reached,
    /// They were read, but may have been evicted since.
    Rewound,
}

/// What a fetch has changed for the deferred rows.
#[derive(Default)]
pub(super) struct Released {
    /// A row has reached its place, so the next fetch of waiting rows can buffer it.
    pub(super) has_reached_place: bool,
    /// The rows that still wait for a stream, which their subscribers need not do.
    pub(super) streamed: Vec<i64>,
}

/// How much of each lane a fetch has read.
pub(super) struct Coverage<'a> {
    pub(super) fetched: &'a Fetched<'a>,
    pub(super) reading: Reading,
    pub(super) capped: &'a [Lane],
}

impl Coverage<'_> {
    fn is_whole(&self, lane: Lane) -> bool {
        !self.fetched.response.is_cut(lane) && !self.capped.contains(&lane)
    }

    fn reached(&self, lane: Lane) -> i64 {
        self.fetched.reached.get(&lane).filter(|_| self.fetched.by_lane).copied().unwrap_or(0)
    }
}

impl Joins {
    /// Whether the row may be buffered yet. If not, it is deferred.
    pub(super) fn may_join(
        &mut self,
        row: &Row,
        lane: &OwnedLane,
        window: &Window,
        read: &Coverage<'_>,
    ) -> bool {
        if !row.waiting {
            return true;
        }
        let known = self.0.remove(&row.seq).map(|join| join.place);
        let Some(join) = self.join_of(row, known, lane, window, read) else { return true };
        if self.0.len() < bound(JOINS_MAX) {
            self.0.insert(row.seq, join);
        }
        false
    }

    /// A delayed row goes after everything sent to its lane before it was first seen to be due. A
    /// blocker goes after the lane's earlier rows, since it may have been parked before them.
    fn join_of(
        &self,
        row: &Row,
        known: Option<Place>,
        lane: &OwnedLane,
        window: &Window,
        read: &Coverage<'_>,
    ) -> Option<Join> {
        let horizon = read.fetched.response.horizon;
        let has_place = match read.reading {
            Reading::Lanes => row.blocker || falls_due(row),
            // A truncated fetch returns only rows that may join.
            Reading::Roots(_) => falls_due(row) && horizon.is_some(),
            Reading::Line => false,
        };
        // A row in the window was handed over while this fetch ran.
        if !has_place || row.key.is_none() || window.get(row.seq).is_some() {
            return None;
        }
        let behind = match known {
            Some(Place::Behind(seq)) => seq,
            // Nothing may be blocking the evicted rows.
            Some(Place::Rewound) if lane.position < row.seq - 1 => row.seq - 1,
            Some(Place::Reached | Place::Rewound) => return None,
            None if row.blocker => row.seq - 1,
            None => horizon.map_or(i64::MAX, |horizon| horizon.seq),
        };
        // Untracked rows hide other waiting rows, so they must not wait for a stream or a capped lane.
        let is_tracked = known.is_some() || self.0.len() < bound(JOINS_MAX) / 2;
        let key = row.key.clone().filter(|_| !row.blocker);
        let passed = match streamed_to(key.as_deref(), window).filter(|_| is_tracked) {
            Some(seq) => seq,
            None if read.is_whole(row.lane) => return None,
            // Only this fetch shows that no late commit precedes a blocker.
            None if row.blocker && is_tracked => read.reached(row.lane),
            None => read.reached(row.lane).max(lane.position),
        };
        (passed < behind).then_some(Join {
            lane: row.lane,
            key,
            place: Place::Behind(behind),
            is_fanned_out: false,
        })
    }

    /// The rows that fetches exclude, so that they do not hide rows that fell due later.
    pub(super) fn deferred(
        &self,
        lanes: &Lanes,
        window: &Window,
        capped: &[Lane],
        by_lane: bool,
    ) -> impl Iterator<Item = i64> {
        self.0.iter().filter_map(move |(seq, Join { lane, key, place, .. })| {
            let (Place::Behind(behind), owned) = (*place, lanes.get(*lane)?) else { return None };
            // An excluded row still uses its topic root's share, so there it waits only for a stream.
            let position =
                streamed_to(key.as_deref(), window).or(by_lane.then_some(owned.position))?;
            (position < behind || (key.is_none() && capped.contains(lane))).then_some(*seq)
        })
    }

    /// Releases the rows in the lanes that a fetch has read far enough.
    pub(super) fn release(
        &mut self,
        lanes: &Lanes,
        window: &Window,
        read: &Coverage<'_>,
    ) -> Released {
        let mut released = Released::default();
        self.0.retain(|seq, Join { lane, key, place, is_fanned_out }| {
            let Some(owned) = lanes.get(*lane) else { return false };
            let behind = if let Place::Behind(behind) = *place { behind } else { seq - 1 };
            let is_read = read.is_whole(*lane) || read.reached(*lane) >= behind;
            if !is_read || !lanes.accepts(*lane) {
                return true;
            }
            if streamed_to(key.as_deref(), window).is_none() {
                released.has_reached_place |= matches!(place, Place::Behind(_));
                *place = if owned.rewound.is_some() { Place::Rewound } else { Place::Reached };
            } else if !std::mem::replace(is_fanned_out, true) {
                released.streamed.push(*seq);
            }
            true
        });
        released
    }

    pub(super) fn rewound(&mut self, lanes: &BTreeMap<Lane, Rewind>) {
        for join in self.0.values_mut().take_while(|_| !lanes.is_empty()) {
            if join.place == Place::Reached && lanes.contains_key(&join.lane) {
                join.place = Place::Rewound;
            }
        }
    }

    /// Drops the places of these keys' delayed rows, which must follow the rows just released.
    pub(super) fn rejoin(&mut self, released: &HashSet<Arc<str>>) {
        if !released.is_empty() {
            self.0.retain(|_, join| join.key.as_ref().is_none_or(|key| !released.contains(key)));
        }
    }

    /// A place that outlived its wait would hide the row when it next waits.
    pub(super) fn forget(&mut self, seq: i64) {
        self.0.remove(&seq);
    }
}

fn streamed_to(key: Option<&str>, window: &Window) -> Option<i64> {
    window.streamed_to(key?)
}

/// Whether the row was fetched for its due time. A retried row keeps its original position.
fn falls_due(row: &Row) -> bool {
    let has_due_time = match &row.content {
        Content::Message(message) => message.due_at().is_some(),
        Content::Undecodable(_) | Content::Blocked => true,
    };
    row.waiting && !row.blocker && row.attempts == 0 && has_due_time
}
