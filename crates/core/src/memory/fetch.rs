//! Fetches rows, for [`crate::store::OutboxStore::look`].

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use super::row::{RowIndex, Stored};
use super::state::State;
use crate::lane::Lane;
use crate::store::{
    Age, AgeFrom, Content, FetchRequest, FetchResult, HeldRequest, Horizon, Reading, Row,
};
use crate::time::Timestamp;

/// The rows collected so far, counted against a fetch's limits.
pub(super) struct FetchBuffer<'a> {
    pub(super) request: &'a FetchRequest,
    pub(super) rows: Vec<Row>,
    bytes: usize,
    /// The number of rows collected of the current kind.
    pub(super) kind_rows: usize,
    /// The current kind: waiting rows or ready rows.
    pub(super) waiting: bool,
    pub(super) now: Timestamp,
}

impl State {
    pub(super) fn fetch(&self, request: &FetchRequest, now: Timestamp) -> FetchResult {
        let known: HashSet<i64> = request.known.iter().copied().collect();
        let mut buffer =
            FetchBuffer { request, rows: Vec::new(), bytes: 0, kind_rows: 0, waiting: false, now };
        match request.reading {
            Reading::Lanes => {}
            Reading::Line => return self.fetch_in_order(buffer, &known, now),
            Reading::Roots(share) => return self.fetch_roots(buffer, &known, share),
        }
        let whole = if request.ready { self.fetch_ready(&mut buffer, &known) } else { Vec::new() };
        (buffer.kind_rows, buffer.waiting) = (0, true);
        let next_due =
            if request.waiting { self.fetch_waiting(&mut buffer, &known, now) } else { None };
        FetchResult {
            rows: buffer.rows,
            truncated: request.ready && whole.len() < request.lanes.len(),
            whole,
            horizon: request.ready.then(|| self.horizon()),
            next_due_in: next_due
                .map(|at| Duration::try_from(at.duration_since(now)).unwrap_or(Duration::ZERO)),
        }
    }

    pub(super) fn fetch_held(&self, held: &HeldRequest, now: Timestamp) -> FetchResult {
        let request =
            &FetchRequest { rows_max: usize::MAX, bytes_max: held.bytes_max, ..Default::default() };
        let mut buffer =
            FetchBuffer { request, rows: Vec::new(), bytes: 0, kind_rows: 0, waiting: true, now };
        let is_whole = held.keys.iter().all(|cursor| {
            let above = (Bound::Excluded(cursor.after), Bound::Unbounded);
            let indexes = [&self.held, &self.blockers].map(|index| index.get(&*cursor.key));
            let next = indexes.into_iter().flatten().map(|seqs| seqs.range(above));
            let seqs: BTreeSet<&i64> = next.flat_map(|seqs| seqs.take(cursor.rows_max)).collect();
            let mut rows = seqs.into_iter().take(cursor.rows_max).map(|seq| &self.rows[seq]);
            rows.all(|row| buffer.take(row, row.blocks()))
        });
        FetchResult { rows: buffer.rows, truncated: !is_whole, ..FetchResult::default() }
    }

    /// Fetches ready rows. Returns the lanes that were read completely.
    fn fetch_ready(&self, buffer: &mut FetchBuffer<'_>, known: &HashSet<i64>) -> Vec<Lane> {
        let mut whole = Vec::new();
        for lane in &buffer.request.lanes {
            let mut lane_rows = 0;
            let mut is_whole = true;
            let ready = self.ready.get(usize::from(lane.lane.0)).into_iter();
            let above = (Bound::Excluded(lane.after), Bound::Unbounded);
            for seq in ready.flat_map(|ready| ready.range(above)) {
                let Some(row) = self.rows.get(seq) else {
                    continue;
                };
                if known.contains(seq) {
                    continue;
                }
                if lane_rows == buffer.request.lane_rows_max {
                    is_whole = false;
                    break;
                }
                if !buffer.take(row, self.blocker_of(row).is_some()) {
                    return whole;
                }
                lane_rows += 1;
            }
            if is_whole {
                whole.push(lane.lane);
            }
        }
        whole
    }

    /// Fetches waiting rows that are due. Returns the due time of the first one left out.
    fn fetch_waiting(
        &self,
        buffer: &mut FetchBuffer<'_>,
        known: &HashSet<i64>,
        now: Timestamp,
    ) -> Option<Timestamp> {
        // Read one extra row per lane to learn the next due time.
        let enough = buffer.request.rows_max.saturating_add(1);
        let mut waiting: Vec<(Timestamp, i64)> = buffer
            .request
            .lanes
            .iter()
            .filter_map(|lane| self.waiting.get(usize::from(lane.lane.0)))
            .flat_map(|lane| {
                lane.iter().copied().filter(|(_, seq)| !known.contains(seq)).take(enough)
            })
            .collect();
        waiting.sort_unstable();
        for (at, seq) in waiting {
            let Some(row) = self.rows.get(&seq) else {
                continue;
            };
            if at > now || !buffer.take(row, self.blocker_of(row).is_some()) {
                return Some(at);
            }
        }
        None
    }

    /// Fetches all rows as a single queue, in seq order.
    fn fetch_in_order(
        &self,
        mut buffer: FetchBuffer<'_>,
        known: &HashSet<i64>,
        now: Timestamp,
    ) -> FetchResult {
        let lanes = &buffer.request.lanes;
        let after: HashMap<_, _> = lanes.iter().map(|lane| (lane.lane, lane.after)).collect();
        let (mut truncated, mut stopped) = (false, false);
        let mut next_due = None;
        for row in self.rows.values() {
            let Some(after) = after.get(&row.lane) else { continue };
            let in_turn = match row.index() {
                RowIndex::Ready => row.seq > *after,
                RowIndex::Waiting(at) if at > now => {
                    next_due = Some(next_due.map_or(at, |next| at.min(next)));
                    false
                }
                RowIndex::Waiting(_) => true,
                RowIndex::Parked => false,
                RowIndex::Held | RowIndex::Quarantined => continue,
            };
            if truncated || stopped {
                continue;
            }
            buffer.waiting = matches!(row.index(), RowIndex::Waiting(_));
            truncated = in_turn
                && !known.contains(&row.seq)
                && !buffer.take(row, self.blocker_of(row).is_some());
            stopped =
                matches!(row.index(), RowIndex::Waiting(_) | RowIndex::Parked) && row.blocks();
        }
        FetchResult {
            rows: buffer.rows,
            truncated,
            whole: Vec::new(),
            horizon: (!stopped).then(|| self.horizon()),
            next_due_in: next_due
                .map(|at| Duration::try_from(at.duration_since(now)).unwrap_or(Duration::ZERO)),
        }
    }

    pub(super) fn horizon(&self) -> Horizon {
        let next = self.running.xid_last + 1;
        Horizon {
            seq: self.seq_last,
            oldest: self.running.xids.keys().next().copied().unwrap_or(next),
            next,
        }
    }
}

impl FetchBuffer<'_> {
    /// Adds a row unless it would exceed a limit. Returns whether it was added.
    pub(super) fn take(&mut self, row: &Stored, blocked: bool) -> bool {
        let bytes = if blocked { 0 } else { row.size_bytes() };
        let too_large = self.bytes.saturating_add(bytes) > self.request.bytes_max;
        if self.kind_rows == self.request.rows_max || (too_large && !self.rows.is_empty()) {
            return false;
        }
        self.bytes = self.bytes.saturating_add(bytes);
        self.kind_rows += 1;
        self.rows.push(Row {
            seq: row.seq,
            lane: row.lane,
            key: row.plain.key.as_deref().map(Arc::from),
            attempts: row.attempts,
            blocker: row.retry_at.is_some() && row.holds,
            waiting: self.waiting,
            age: Age { so_far: row.due_for(self.now), from: AgeFrom::Creation },
            content: if blocked { Content::Blocked } else { row.decode() },
        });
        true
    }
}
