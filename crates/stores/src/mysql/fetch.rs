//! Fetches: lists rows and sizes, chooses what fits, and loads that, all from one snapshot.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::lane::Lane;
use sendoff_core::store::{
    Age, AgeFrom, Content, FetchRequest, FetchResult, HeldRequest, Horizon, Reading, Row,
};

use super::connection::last;
use super::executor;
use super::listing::{Entry, Listing};
use super::sql::fetch as sql;
use super::sql::holds::next_of_key;
use super::store::MySqlStore;
use crate::sql::outbox::{RawMessage, age};

/// Caps the limits in a request, which may be `usize::MAX`.
const ROWS_MAX: usize = 1 << 20;

/// Stands in for two queries that a fetch does not need.
const SKIP: &str = "DO 0; DO 0";

/// The rows chosen so far.
struct Selection {
    entries: Vec<Entry>,
    bytes_left: usize,
}

impl Selection {
    /// Takes up to `rows_max` entries from the start, and returns how many.
    fn take(&mut self, entries: &[Entry], rows_max: usize) -> usize {
        let before = self.entries.len();
        for entry in entries.iter().take(rows_max) {
            if entry.size > self.bytes_left && !self.entries.is_empty() {
                break;
            }
            self.bytes_left = self.bytes_left.saturating_sub(entry.size);
            self.entries.push(*entry);
        }
        self.entries.len() - before
    }

    /// Converts the loaded rows, which are in seq order, in the order in which they were chosen.
    fn decode(&self, mut loaded: Vec<executor::Row>, now: i64) -> Vec<Row> {
        let seqs: Vec<i64> = loaded.iter().map(|row| row.integer(0)).collect();
        let row = |entry: &Entry| {
            let row = loaded.get_mut(seqs.binary_search(&entry.seq).ok()?)?;
            Some(decode(std::mem::take(row), entry.waiting, now))
        };
        self.entries.iter().filter_map(row).collect()
    }

    /// Chooses rows for [`Reading::Lanes`].
    fn by_lane(
        &mut self,
        request: &FetchRequest,
        listing: &Listing<'_>,
        due: &[Entry],
        result: &mut FetchResult,
    ) {
        for list in &listing.lanes {
            let rows_max = request.lane_rows_max.min(request.rows_max - self.entries.len());
            if self.take(&list.entries, rows_max) == list.entries.len() && list.is_complete {
                result.whole.push(list.from.lane);
            }
        }
        result.truncated = result.whole.len() < listing.lanes.len();
        if self.take(due, request.rows_max) < due.len() {
            result.next_due_in = Some(Duration::ZERO);
        }
    }

    /// Chooses rows for [`Reading::Line`], up to `stop`. Returns whether it left any out.
    fn in_seq_order(
        &mut self,
        request: &FetchRequest,
        listing: &Listing<'_>,
        due: &[Entry],
        stop: i64,
    ) -> bool {
        // Beyond the end of an incomplete list, a row of that lane could be missing.
        let incomplete = listing.lanes.iter().filter(|list| !list.is_complete);
        let end = incomplete.map(|list| list.last).fold(stop, i64::min);
        let ready = listing.lanes.iter().flat_map(|list| &list.entries);
        let mut ordered: Vec<Entry> = ready.chain(due).filter(|e| e.seq <= end).copied().collect();
        ordered.sort_unstable_by_key(|entry| entry.seq);
        self.take(&ordered, request.rows_max) < ordered.len() || end < stop
    }
}

pub(super) async fn fetch(store: &MySqlStore, request: &FetchRequest) -> Result<FetchResult> {
    let is_global = request.reading == Reading::Line;
    let ready = if request.ready || is_global { request.lanes.as_slice() } else { &[] };
    let rows_max = request.rows_max.min(ROWS_MAX);
    let known: HashSet<i64> = request.known.iter().copied().collect();

    let mut connection = store.fetches.get("reading the outbox").await?;
    let mut open = vec![sql::open(is_global, store.fetches.timeout, store.fetches.lock_wait())];
    let by_lane = request.background || store.has_quiet_lane.swap(false, Relaxed);
    // From 0, a scan would not know where the rows start.
    let scans = !by_lane && !ready.is_empty() && ready.iter().all(|lane| lane.after > 0);
    open.push(if scans { sql::scan(ready, &request.known, rows_max + 1) } else { SKIP.to_owned() });
    open.push(if request.waiting || is_global {
        sql::waiting(&request.lanes, is_global, rows_max + known.len() + 1)
    } else {
        SKIP.to_owned()
    });
    let [header, end, scan, due, next] = last(connection.start(open.join("; ")).await?);
    let header = header.row();
    store.deliveries.has_subscribers.fetch_or(header.bool(4), Relaxed);
    let (now, allocated, stop) = (header.integer(0), header.integer(1), header.maybe_integer(3));

    let mut listing = Listing::new(ready, &known);
    if scans {
        let end = scan.rows.get(rows_max).map_or(end.row().integer(0), |last| last.integer(0));
        listing.add_scan(&scan.rows, end);
    }
    let lane_rows_max = if is_global { (rows_max / 16).max(256) } else { request.lane_rows_max };
    if !listing.suffices(rows_max, lane_rows_max) {
        listing.read_lanes(&mut connection, lane_rows_max.min(rows_max)).await?;
    }
    store.has_quiet_lane.fetch_or(request.background && listing.has_quiet_lane(), Relaxed);
    let due = due.rows.iter().map(|row| Entry::read(row, true));
    let due: Vec<Entry> = due.filter(|entry| !known.contains(&entry.seq)).collect();

    let next_due_in = next.row().maybe_integer(0).map(|at| age(at, now));
    let mut result = FetchResult { next_due_in, ..FetchResult::default() };
    let mut chosen = Selection { entries: Vec::new(), bytes_left: request.bytes_max };
    if is_global {
        result.truncated = chosen.in_seq_order(request, &listing, &due, stop.unwrap_or(i64::MAX));
    } else {
        chosen.by_lane(request, &listing, &due, &mut result);
    }

    let load = sql::load(chosen.entries.iter().map(|entry| entry.seq), header.bool(2));
    let mut close = if chosen.entries.is_empty() { "DO 0".to_owned() } else { load } + "; COMMIT";
    let has_horizon = !ready.is_empty() && !request.glance && stop.is_none();
    if has_horizon {
        close = format!("{close}; {}", listing.first_unlisted());
    }
    let mut sets = connection.end(&close).await?;
    drop(connection);
    if has_horizon {
        // Seqs serve as transaction ids.
        let next = u64::try_from(allocated + 1).unwrap_or(0);
        let unlisted = sets.pop().unwrap_or_default().row().maybe_integer(0);
        let oldest = unlisted.map_or(next, |seq| next.min(u64::try_from(seq).unwrap_or(0)));
        result.horizon = Some(Horizon { seq: allocated, oldest, next });
    }
    result.rows = chosen.decode(sets.into_iter().next().unwrap_or_default().rows, now);
    Ok(result)
}

/// Reads keys' held rows in place.
pub(super) async fn fetch_held(store: &MySqlStore, request: &HeldRequest) -> Result<FetchResult> {
    let mut connection = store.fetches.get("reading the outbox").await?;
    let open = sql::open(false, store.fetches.timeout, store.fetches.lock_wait());
    let [header] = last(connection.start(open).await?);
    let header = header.row();
    store.deliveries.has_subscribers.fetch_or(header.bool(4), Relaxed);
    let lists = connection.each(request.keys.iter().map(next_of_key).collect()).await?;

    let mut result = FetchResult::default();
    let mut chosen = Selection { entries: Vec::new(), bytes_left: request.bytes_max };
    let mut blocked = HashSet::new();
    for (cursor, list) in request.keys.iter().zip(&lists) {
        blocked.extend(list.rows.iter().filter(|row| row.bool(3)).map(|row| row.integer(0)));
        let mut entries: Vec<Entry> = list.rows.iter().map(|row| Entry::read(row, true)).collect();
        entries.dedup_by_key(|entry| entry.seq);
        result.truncated |=
            chosen.take(&entries, cursor.rows_max) < entries.len().min(cursor.rows_max);
    }

    let load = sql::load(chosen.entries.iter().map(|entry| entry.seq), false);
    let close = if chosen.entries.is_empty() { "DO 0".to_owned() } else { load } + "; COMMIT";
    let loaded = connection.end(&close).await?.into_iter().next().unwrap_or_default();
    result.rows = chosen.decode(loaded.rows, header.integer(0));
    for row in result.rows.iter_mut().filter(|row| blocked.contains(&row.seq)) {
        row.content = Content::Blocked;
    }
    Ok(result)
}

/// Converts a row of [`sql::load`].
pub(super) fn decode(mut row: executor::Row, waiting: bool, now: i64) -> Row {
    let body = row.take_bytes(9).into();
    let name = |column| row.maybe_bytes(column).unwrap_or_default();
    let message = RawMessage {
        id: name(4),
        source: name(5),
        topic: name(6),
        key: row.maybe_bytes(7),
        headers: row.maybe_bytes(8),
        body,
        due_at: row.maybe_integer(10),
    };
    Row {
        seq: row.integer(0),
        lane: Lane(row.number(1)),
        key: message.key.and_then(|key| str::from_utf8(key).ok()).map(Arc::from),
        attempts: row.number(2),
        blocker: row.bool(11),
        waiting,
        age: Age { so_far: age(now, row.integer(3)), from: AgeFrom::Creation },
        content: if row.bool(12) { Content::Blocked } else { message.decode() },
    }
}
