//! Decides where a delayed message joins its key's order when it falls due.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::lane::Lane;
use crate::relay::lanes::Engine;
use crate::store::{Content, FetchResult, Reading, Row};

/// The position of a row that fell due while its lane or its key had a backlog.
pub(crate) struct Join {
    pub(crate) lane: Lane,
    key: Arc<str>,
    /// The last seq that must go first.
    behind: i64,
    /// The number of fetches started when it was deferred.
    fetches: u64,
}

/// Maximum deferred rows tracked. Others get a position later.
const JOINS_MAX: usize = 10_000;

impl Engine {
    /// Whether the row may be buffered yet. A delayed row goes after everything sent to its lane
    /// before it was first seen to be due.
    pub(crate) fn may_join(&mut self, row: &Row, response: &FetchResult) -> bool {
        let Some(key) = row.key.as_ref().filter(|_| falls_due(row) && !self.is_strict()) else {
            return true;
        };
        let Some(owned) = self.lanes.get(row.lane) else { return false };
        let streamed = self.window.streamed_to(key);
        if streamed.is_none() && !response.is_cut(row.lane) && !self.is_capped(row.lane) {
            self.joins.remove(&row.seq);
            return true;
        }
        if response.horizon.is_none() && matches!(self.reading(), Reading::Roots(_)) {
            // In this mode the store returns only rows that may join.
            return true;
        }
        let behind = response.horizon.map_or(i64::MAX, |horizon| horizon.seq);
        if !self.joins.contains_key(&row.seq) && self.joins.len() < JOINS_MAX {
            let (lane, key, fetches) = (row.lane, Arc::clone(key), self.fetches.started);
            self.joins.insert(row.seq, Join { lane, key, behind, fetches });
        }
        let position = streamed.unwrap_or(owned.position);
        let joins = self.joins.get(&row.seq).is_some_and(|join| position >= join.behind);
        if joins {
            self.joins.remove(&row.seq);
        }
        joins
    }

    /// Deferred rows. Fetches exclude them so that they do not hide rows that fell due later.
    pub(crate) fn deferred(&self) -> impl Iterator<Item = i64> {
        self.joins.iter().filter_map(|(seq, join)| {
            let owned = self.lanes.get(join.lane)?;
            let position = self.window.streamed_to(&join.key).unwrap_or(owned.position);
            (position < join.behind).then_some(*seq)
        })
    }

    /// Releases rows deferred before fetch `number` in the lanes it read to the end.
    pub(crate) fn release_deferred(
        &mut self,
        response: &FetchResult,
        lanes: &BTreeMap<Lane, i64>,
        number: u64,
    ) {
        let capped = &self.fetches.capped;
        for join in self.joins.values_mut() {
            let is_read = lanes.contains_key(&join.lane)
                && !response.is_cut(join.lane)
                && !capped.contains(&join.lane)
                && self.window.streamed_to(&join.key).is_none();
            if is_read && number > join.fetches {
                join.behind = 0;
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
