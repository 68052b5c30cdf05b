//! Lists the rows that a fetch may return, without loading them.
//!
//! One scan in seq order is several times cheaper than a query for each lane, so it comes first.
//! Lanes are read separately if a few of them crowd the scan, and by background fetches. If one of
//! those finds a quiet lane, the next fetch reads them separately too, so that it does not wait for
//! the others' backlog.
//!
//! Auto-increment values commit out of order, and the server does not say which transactions are
//! running. A dirty read stands in for that: a ready row that it sees and the snapshot does not may
//! still commit, and holds the floors back.

use std::collections::HashSet;

use sendoff_core::Result;
use sendoff_core::store::LaneCursor;

use super::connection::Connection;
use super::executor::Row;
use super::sql::fetch as sql;

const QUIET_SEQS: i64 = 5_000;

/// A row that was listed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    pub(super) seq: i64,
    pub(super) size: usize,
    pub(super) waiting: bool,
}

impl Entry {
    pub(super) fn read(row: &Row, waiting: bool) -> Self {
        Self { seq: row.integer(0), size: row.number(2), waiting }
    }
}

/// The first ready rows of a lane.
pub(super) struct LaneList {
    pub(super) from: LaneCursor,
    /// The rows that the relay does not have, in seq order.
    pub(super) entries: Vec<Entry>,
    /// The highest seq listed, or where the list starts.
    pub(super) last: i64,
    pub(super) is_complete: bool,
}

/// The ready rows of several lanes.
pub(super) struct Listing<'a> {
    pub(super) lanes: Vec<LaneList>,
    known: &'a HashSet<i64>,
    /// Where the scan ended, if that is the whole listing.
    scanned_to: Option<i64>,
}

impl<'a> Listing<'a> {
    pub(super) fn new(lanes: &[LaneCursor], known: &'a HashSet<i64>) -> Self {
        let list = |&from: &LaneCursor| LaneList {
            from,
            entries: Vec::new(),
            last: from.after,
            is_complete: false,
        };
        Self { lanes: lanes.iter().map(list).collect(), known, scanned_to: None }
    }

    /// Adds all ready rows up to `end`, which is `i64::MAX` for the end of the table.
    pub(super) fn add_scan(&mut self, rows: &[Row], end: i64) {
        self.add(rows);
        self.scanned_to = Some(end);
        for list in &mut self.lanes {
            list.last = list.last.max(end);
            list.is_complete = list.last == i64::MAX;
        }
    }

    /// Whether the listing is complete or fills a good part of a fetch with these limits.
    pub(super) fn suffices(&self, rows_max: usize, lane_rows_max: usize) -> bool {
        let usable: usize = self.lanes.iter().map(|l| l.entries.len().min(lane_rows_max)).sum();
        usable > rows_max / 3 || self.lanes.iter().all(|list| list.is_complete)
    }

    /// Whether a lane's first row is more than about one fetch away from another's.
    pub(super) fn has_quiet_lane(&self) -> bool {
        let firsts = self.lanes.iter().filter_map(|list| Some(list.entries.first()?.seq));
        firsts.clone().min().zip(firsts.max()).is_some_and(|(min, max)| max - min > QUIET_SEQS)
    }

    fn origins(&self) -> Vec<LaneCursor> {
        self.lanes.iter().map(|list| list.from).collect()
    }

    /// Lists each lane until it ends or has more than `wanted` new rows.
    pub(super) async fn read_lanes(&mut self, from: &mut Connection, wanted: usize) -> Result<()> {
        let lanes = self.origins();
        self.scanned_to = None;
        // Empty lanes are left out, since a range that finds nothing scans its neighbours too.
        let ends = from.row(sql::lane_ends(&lanes)).await?;
        let mut limit = wanted.saturating_add(1 + (self.known.len() * 5).div_ceil(lanes.len() * 4));
        loop {
            for (index, list) in self.lanes.iter_mut().enumerate() {
                list.is_complete = ends.maybe_integer(index).is_none_or(|end| end <= list.last);
            }
            let short = self.lanes.iter().filter(|l| !l.is_complete && l.entries.len() <= wanted);
            let heads = short.map(|list| LaneCursor { after: list.last, ..list.from });
            let query = sql::lane_heads(heads, limit);
            if query.is_empty() {
                return Ok(());
            }
            let mut rows = from.rows(query).await?;
            if rows.is_empty() {
                return Ok(());
            }
            rows.sort_by_cached_key(|row| row.integer(0));
            self.add(&rows);
            // Known rows took up the limit.
            limit = limit.saturating_mul(2);
        }
    }

    fn add(&mut self, rows: &[Row]) {
        let mut indexes = [usize::MAX; 64];
        for (index, list) in self.lanes.iter().enumerate() {
            if let Some(slot) = indexes.get_mut(usize::from(list.from.lane.0)) {
                *slot = index;
            }
        }
        for row in rows {
            let entry = Entry::read(row, false);
            let index = indexes.get(row.number::<usize>(1));
            let list = index.and_then(|index| self.lanes.get_mut(*index));
            let Some(list) = list.filter(|list| entry.seq > list.last) else { continue };
            list.last = entry.seq;
            if !self.known.contains(&entry.seq) {
                list.entries.push(entry);
            }
        }
    }

    /// The statements that find the lowest seq that is missing from the listed ranges.
    pub(super) fn first_unlisted(&self) -> String {
        let range = |list: &LaneList| (list.from, (!list.is_complete).then_some(list.last));
        let read = self.lanes.iter().filter(|list| list.from.after < i64::MAX);
        let rows = match self.scanned_to {
            Some(end) => sql::scanned(&self.origins(), end),
            None => sql::covered(read.map(range)),
        };
        let listed = self.lanes.iter().flat_map(|list| &list.entries).map(|entry| entry.seq);
        sql::first_unlisted(&rows, listed.chain(self.known.iter().copied()))
    }
}
