//! Decides when a waiting row joins its key's order, so that it overtakes no unread row.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use crate::lane::Lane;
use crate::relay::lanes::Engine;
use crate::store::{Content, FetchResult, Reading, Row};

/// The position of a row that fell due while its lane or its key had a backlog.
pub(crate) struct Join {
    pub(crate) lane: Lane,
    /// For a delayed row, the key whose stream must pass that position.
    key: Option<Arc<str>>,
    /// The last seq that must go first.
    behind: i64,
    /// The number of fetches started when it was deferred, or the fetch that released it.
    fetches: u64,
}

/// Maximum deferred rows tracked. Others get a position later.
const JOINS_MAX: usize = 10_000;

impl Engine {
    /// Whether the row may be buffered yet. A delayed row goes after everything sent to its lane
    /// before it was first seen to be due. A blocker goes after the lane's earlier rows, since it
    /// may have been parked before them. `reached` has the last ready row fetched from each lane.
    pub(crate) fn may_join(
        &mut self,
        row: &Row,
        (response, fetch): (&FetchResult, u64),
        reached: &BTreeMap<Lane, i64>,
    ) -> bool {
        let is_blocker = row.waiting && row.blocker && self.reading() == Reading::Lanes;
        let has_position = (is_blocker || falls_due(row)) && row.key.is_some() && !self.is_strict();
        // A known row was handed over while this fetch ran.
        if !has_position || self.window.is_known(row.seq, fetch) {
            // A position left from an earlier fetch would hide the row when it next waits.
            if row.waiting {
                self.joins.remove(&row.seq);
            }
            return true;
        }
        let Some(owned) = self.lanes.get(row.lane) else { return false };
        let key = row.key.clone().filter(|_| !is_blocker);
        let streamed = self.streamed_to(key.as_deref());
        if streamed.is_none() && !response.is_cut(row.lane) && !self.is_capped(row.lane) {
            self.joins.remove(&row.seq);
            return true;
        }
        if response.horizon.is_none() && matches!(self.reading(), Reading::Roots(_)) {
            // In this mode the store returns only rows that may join.
            return true;
        }
        let horizon = response.horizon.map_or(i64::MAX, |horizon| horizon.seq);
        let behind = if is_blocker { row.seq - 1 } else { horizon };
        if let Some(join) = self.joins.get_mut(&row.seq)
            && join.behind == 0
            && owned.was_rewound_since(join.fetches)
            && owned.position < row.seq - 1
        {
            // The rows that it waited for were dropped, and nothing may be blocking them.
            (join.behind, join.fetches) = (row.seq - 1, self.fetches.started);
        }
        let behind = self.joins.get(&row.seq).map_or(behind, |join| join.behind);
        // Untracked rows hide other waiting rows, so they must not wait for a stream or a capped lane.
        let is_tracked = self.joins.len() < JOINS_MAX / 2 || self.joins.contains_key(&row.seq);
        // Only this fetch shows that no late commit precedes a blocker.
        let position = if is_blocker && is_tracked { 0 } else { owned.position };
        let read = reached.get(&row.lane).map_or(position, |seq| position.max(*seq));
        if streamed.filter(|_| is_tracked).unwrap_or(read) >= behind
            || (!is_tracked && !response.is_cut(row.lane) && !self.is_capped(row.lane))
        {
            self.joins.remove(&row.seq);
            return true;
        }
        if self.joins.len() < JOINS_MAX {
            let join = Join { lane: row.lane, key, behind, fetches: self.fetches.started };
            self.joins.entry(row.seq).or_insert(join);
        }
        false
    }

    /// Drops the positions of these keys' delayed rows, which must follow the rows just released.
    pub(crate) fn rejoin(&mut self, released: &HashSet<Arc<str>>) {
        if !released.is_empty() {
            self.joins
                .retain(|_, join| join.key.as_ref().is_none_or(|key| !released.contains(key)));
        }
    }

    fn streamed_to(&self, key: Option<&str>) -> Option<i64> {
        self.window.streamed_to(key?)
    }

    /// Deferred rows. Fetches exclude them so that they do not hide rows that fell due later.
    pub(crate) fn deferred(&self) -> impl Iterator<Item = i64> {
        self.joins.iter().filter_map(|(seq, join)| {
            let owned = self.lanes.get(join.lane)?;
            let position = self.streamed_to(join.key.as_deref()).unwrap_or(owned.position);
            let awaits_fetch = join.key.is_none() && join.behind > 0 && self.is_capped(join.lane);
            (position < join.behind || awaits_fetch).then_some(*seq)
        })
    }

    /// Releases rows deferred before fetch `number` in the lanes that it read far enough.
    pub(crate) fn release_deferred(
        &mut self,
        response: &FetchResult,
        (lanes, reached): (&BTreeMap<Lane, i64>, &BTreeMap<Lane, i64>),
        number: u64,
    ) {
        let capped = &self.fetches.capped;
        for join in self.joins.values_mut() {
            let is_whole = lanes.contains_key(&join.lane)
                && !response.is_cut(join.lane)
                && !capped.contains(&join.lane);
            let is_read =
                is_whole || reached.get(&join.lane).is_some_and(|seq| *seq >= join.behind);
            let streams = |key: &Arc<str>| self.window.streamed_to(key).is_some();
            if is_read && number > join.fetches && !join.key.as_ref().is_some_and(streams) {
                (join.behind, join.fetches) = (0, number);
            }
        }
    }
}

/// Whether the row was fetched for its due time. A retried row keeps its original position.
fn falls_due(row: &Row) -> bool {
    let has_due_time = match &row.content {
        Content::Message(message) => message.due_at().is_some(),
        Content::Undecodable(_) | Content::Blocked => true,
    };
    row.waiting && !row.blocker && row.attempts == 0 && has_due_time
}
