//! Fetches rows from one snapshot without locks, reading sizes before bodies.

pub(super) mod roots;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use rusqlite::types::ValueRef;
use rusqlite::{Connection, OptionalExtension, Row as SqlRow, Rows};
use sendoff_core::lane::Lane;
use sendoff_core::store::{
    Age, AgeFrom, ClaimRequest, ClaimedRow, Content, Excluded, FetchRequest, FetchResult, Horizon,
    PauseFilter, Reading, Row,
};

use super::error::Failure;
use super::pause::pauses;
use super::sql;
use super::worker::Session;
use crate::sql::outbox::{RawMessage, age};

/// The columns of [`sql::READY`] and [`sql::WAITING`], in their order.
mod column {
    pub(super) const SEQ: usize = 0;
    pub(super) const ID: usize = 1;
    pub(super) const SOURCE: usize = 2;
    pub(super) const TOPIC: usize = 3;
    pub(super) const KEY: usize = 4;
    pub(super) const DUE_AT: usize = 5;
    pub(super) const RETRY_AT: usize = 6;
    pub(super) const ATTEMPTS: usize = 7;
    pub(super) const HEADERS_BYTES: usize = 8;
    pub(super) const BODY_BYTES: usize = 9;
    pub(super) const HEADERS: usize = 10;
    pub(super) const BODY: usize = 11;
    pub(super) const BLOCKED: usize = 12;
    pub(super) const HOLDS: usize = 13;
    pub(super) const CREATED_AT: usize = 14;
    pub(super) const WAIT_UNTIL: usize = 15;
}

/// The rows collected so far, within the limits of the fetch.
struct Collector<'a> {
    request: &'a FetchRequest,
    known: HashSet<i64>,
    rows: Vec<Row>,
    bytes: usize,
    /// Rows collected of the current kind, ready or waiting.
    kind_rows: usize,
    /// Whether the current kind is waiting rows.
    waiting: bool,
    /// The store's clock, at the snapshot.
    now: i64,
}

pub(super) fn fetch(session: &Session<'_>, request: &FetchRequest) -> Result<FetchResult, Failure> {
    // Only lane 0 exists.
    let Some(lane) = request.lanes.iter().find(|lane| lane.lane == Lane(0)) else {
        return Ok(FetchResult::default());
    };
    let mut collector = Collector {
        request,
        known: request.known.iter().copied().collect(),
        rows: Vec::new(),
        bytes: 0,
        kind_rows: 0,
        waiting: false,
        now: 0,
    };
    session.read(|tx| {
        let mut result = FetchResult::default();
        let now = Session::now(tx)?;
        collector.now = now;
        if let Reading::Roots(share) = request.reading {
            collector.fetch_roots(tx, &mut result, (lane.after, share))?;
            result.rows = collector.rows;
            return Ok(result);
        }
        let has_blockers: bool =
            tx.prepare_cached(sql::HAS_BLOCKERS)?.query_row([], |row| row.get(0))?;
        if request.reading == Reading::Line {
            collector.fetch_in_seq_order(tx, &mut result, has_blockers, lane.after)?;
            result.rows = collector.rows;
            return Ok(result);
        }
        if request.ready {
            result.horizon = Some(horizon(tx)?);
            result.truncated = collector.fetch_ready(tx, has_blockers, lane.after)?;
        }
        if request.waiting {
            (collector.kind_rows, collector.waiting) = (0, true);
            let mut waiting = tx.prepare_cached(sql::WAITING)?;
            let waiting = waiting.query([has_blockers])?;
            result.next_due_in = collector.take_waiting(tx, waiting, now)?;
        }
        result.rows = collector.rows;
        Ok(result)
    })
}

/// Returns the rows that may be claimed.
pub(super) fn claimable(
    session: &Session<'_>,
    request: &ClaimRequest,
    excluded: &Excluded,
) -> Result<Vec<ClaimedRow>, Failure> {
    let fetch_request = FetchRequest { bytes_max: request.bytes_max, ..FetchRequest::default() };
    let mut collector = Collector {
        request: &fetch_request,
        known: HashSet::new(),
        rows: Vec::new(),
        bytes: 0,
        kind_rows: 0,
        waiting: false,
        now: 0,
    };
    session.read(|tx| {
        let now = Session::now(tx)?;
        collector.now = now;
        let pause_filter = pause_filter(tx, &request.target_name, now)?;
        let mut rows = tx.prepare_cached(sql::claim::CLAIMABLE)?;
        let mut rows = rows.query((false, request.after, now))?;
        while let Some(row) = rows.next()? {
            let key = row.get_ref(column::KEY)?.as_str().ok();
            if excluded.covers(row.get(column::SEQ)?, key) || is_paused(&pause_filter, row)? {
                continue;
            }
            if !collector.take(tx, row, request.rows_max)? {
                break;
            }
        }
        Ok(())
    })?;
    let claimed = |row: Row| ClaimedRow {
        seq: row.seq,
        key: row.key,
        attempts: Some(row.attempts),
        age: Some(row.age),
        content: row.content,
    };
    Ok(collector.rows.into_iter().map(claimed).collect())
}

/// Returns what the pauses exclude from a claim.
fn pause_filter(tx: &Connection, target_name: &str, now: i64) -> Result<PauseFilter, Failure> {
    let mut pause_filter = PauseFilter::by(&pauses(tx)?, target_name);
    if pause_filter.has_topics() {
        let mut due = tx.prepare_cached(sql::claim::DUE_KEYS)?;
        let mut due = due.query([now])?;
        while let Some(row) = due.next()? {
            if let (Ok(topic), Ok(key)) = (row.get_ref(0)?.as_str(), row.get_ref(1)?.as_str()) {
                pause_filter.waits(topic, key);
            }
        }
    }
    Ok(pause_filter)
}

/// Returns whether a row is paused. A topic or key that is not text fails to decode, so the relay
/// that claims the row quarantines it.
fn is_paused(pause_filter: &PauseFilter, row: &SqlRow<'_>) -> Result<bool, Failure> {
    let key = row.get_ref(column::KEY)?.as_str_or_null().unwrap_or_default();
    Ok(row.get_ref(column::TOPIC)?.as_str().is_ok_and(|topic| pause_filter.keeps(topic, key)))
}

/// Returns an exact horizon. Seqs are assigned under the write lock, which is held until commit, so
/// every transaction with a seq up to this snapshot's last one has ended. A running transaction has
/// only higher ones. The counter is an ordinary row, so a rollback reverts it.
fn horizon(tx: &Connection) -> Result<Horizon, Failure> {
    let seq = tx.prepare_cached(sql::SEQ_LAST)?.query_row([], |row| row.get(0))?;
    Ok(Horizon { seq, oldest: 0, next: 0 })
}

impl Collector<'_> {
    /// Collects ready rows. Returns whether a limit truncated the result.
    fn fetch_ready(
        &mut self,
        tx: &Connection,
        has_blockers: bool,
        mut after: i64,
    ) -> Result<bool, Failure> {
        let rows_max = self.request.rows_max.min(self.request.lane_rows_max);
        // A relay that has read ahead already knows most rows. Up to the last known one, read only
        // the seqs first, which is a tenth of the work.
        if let Some(last) = self.known.iter().copied().max().filter(|last| *last > after) {
            let mut seqs = tx.prepare_cached(sql::READY_SEQS)?;
            let mut seqs = seqs.query((after, last))?;
            while let Some(row) = seqs.next()? {
                let seq: i64 = row.get(0)?;
                if self.known.contains(&seq) {
                    continue;
                }
                let mut ready = tx.prepare_cached(sql::READY_ONE)?;
                let mut ready = ready.query((has_blockers, seq))?;
                if let Some(row) = ready.next()?
                    && !self.take(tx, row, rows_max)?
                {
                    return Ok(true);
                }
            }
            after = last;
        }
        let mut ready = tx.prepare_cached(sql::READY)?;
        let mut ready = ready.query((has_blockers, after))?;
        while let Some(row) = ready.next()? {
            if !self.take(tx, row, rows_max)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Collects rows in global order: selects the seqs, then reads each row.
    fn fetch_in_seq_order(
        &mut self,
        tx: &Connection,
        result: &mut FetchResult,
        has_blockers: bool,
        after: i64,
    ) -> Result<(), Failure> {
        let now = Session::now(tx)?;
        let stop: Option<i64> = tx
            .prepare_cached(sql::global_order::STOP)?
            .query_row([], |row| row.get(0))
            .optional()?;
        if stop.is_none() {
            result.horizon = Some(horizon(tx)?);
        }
        let mut seqs = tx.prepare_cached(sql::global_order::SEQS)?;
        let mut seqs = seqs.query((after, now, stop.unwrap_or(i64::MAX)))?;
        while let Some(row) = seqs.next()? {
            let seq: i64 = row.get(0)?;
            if self.known.contains(&seq) {
                continue;
            }
            let mut one = tx.prepare_cached(sql::READY_ONE)?;
            let mut one = one.query((has_blockers, seq))?;
            let Some(row) = one.next()? else { continue };
            let time: (Option<i64>, Option<i64>) =
                (row.get(column::DUE_AT)?, row.get(column::RETRY_AT)?);
            self.waiting = time != (None, None);
            if !self.take(tx, row, self.request.rows_max)? {
                result.truncated = true;
                break;
            }
        }
        let next: Option<i64> = tx
            .prepare_cached(sql::global_order::NEXT_DUE)?
            .query_row([now], |row| row.get(0))
            .optional()?;
        result.next_due_in = next.map(|at| age(at, now));
        Ok(())
    }

    /// Collects due waiting rows. Returns the time until the next uncollected one is due.
    fn take_waiting(
        &mut self,
        tx: &Connection,
        mut rows: Rows<'_>,
        now: i64,
    ) -> Result<Option<Duration>, Failure> {
        while let Some(row) = rows.next()? {
            if self.known.contains(&row.get(column::SEQ)?) {
                continue;
            }
            let until: i64 = row.get(column::WAIT_UNTIL)?;
            if until > now {
                return Ok(Some(age(until, now)));
            }
            if !self.take(tx, row, self.request.rows_max)? {
                return Ok(Some(Duration::ZERO));
            }
        }
        Ok(None)
    }

    /// Adds a row, or returns false if that would exceed a limit.
    fn take(
        &mut self,
        tx: &Connection,
        row: &SqlRow<'_>,
        rows_max: usize,
    ) -> Result<bool, Failure> {
        let blocked: bool = row.get(column::BLOCKED)?;
        let bytes = if blocked { 0 } else { size(row)? };
        let too_heavy = self.bytes.saturating_add(bytes) > self.request.bytes_max;
        if self.kind_rows >= rows_max || (too_heavy && !self.rows.is_empty()) {
            return Ok(false);
        }
        self.bytes = self.bytes.saturating_add(bytes);
        self.kind_rows += 1;
        let content = if blocked { Content::Blocked } else { decode(tx, row)? };
        let (retry_at, holds): (Option<i64>, bool) =
            (row.get(column::RETRY_AT)?, row.get(column::HOLDS)?);
        self.rows.push(Row {
            seq: row.get(column::SEQ)?,
            lane: Lane(0),
            // A row whose key is not text fails to decode, so its key is not needed.
            key: row.get::<_, Option<String>>(column::KEY).unwrap_or_default().map(Arc::from),
            attempts: row.get(column::ATTEMPTS)?,
            blocker: retry_at.is_some() && holds,
            waiting: self.waiting,
            age: Age { so_far: age(self.now, due_since(row)?), from: AgeFrom::Creation },
            content,
        });
        Ok(true)
    }
}

/// Returns when the row became due. Ignores a due time that is not an integer.
fn due_since(row: &SqlRow<'_>) -> Result<i64, rusqlite::Error> {
    let created_at: i64 = row.get(column::CREATED_AT)?;
    let due_at = row.get::<_, Option<i64>>(column::DUE_AT).unwrap_or_default();
    Ok(due_at.map_or(created_at, |due_at| due_at.max(created_at)))
}

fn size(row: &SqlRow<'_>) -> Result<usize, rusqlite::Error> {
    let headers: usize = row.get(column::HEADERS_BYTES)?;
    let body: usize = row.get(column::BODY_BYTES)?;
    Ok(headers.saturating_add(body))
}

/// Decodes a row's message. An undecodable message is returned as content, not as an error.
fn decode(tx: &Connection, row: &SqlRow<'_>) -> Result<Content, Failure> {
    let headers = bytes_of(row.get_ref(column::HEADERS)?);
    let body = bytes_of(row.get_ref(column::BODY)?);
    let content = match (headers, body) {
        (Some(headers), Some(body)) => message(row, headers, body),
        _ => {
            let seq: i64 = row.get(column::SEQ)?;
            let mut whole = tx.prepare_cached(sql::CONTENT)?;
            let mut whole = whole.query([seq])?;
            let Some(whole) = whole.next()? else {
                return Err(rusqlite::Error::QueryReturnedNoRows.into());
            };
            let headers = bytes_of(whole.get_ref(0)?).unwrap_or_default();
            message(row, headers, bytes_of(whole.get_ref(1)?).unwrap_or_default())
        }
    };
    Ok(content?)
}

/// Accepts text as well as blobs, since another program may have stored the body as text.
fn bytes_of(value: ValueRef<'_>) -> Option<&[u8]> {
    match value {
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Some(bytes),
        _ => None,
    }
}

fn message(row: &SqlRow<'_>, headers: &[u8], body: &[u8]) -> rusqlite::Result<Content> {
    let name = |column| row.get_ref(column).map(bytes_of);
    let message = RawMessage {
        id: name(column::ID)?.unwrap_or_default(),
        source: name(column::SOURCE)?.unwrap_or_default(),
        topic: name(column::TOPIC)?.unwrap_or_default(),
        key: name(column::KEY)?,
        headers: Some(headers),
        body: bytes::Bytes::copy_from_slice(body),
        due_at: row.get_ref(column::DUE_AT)?.as_i64().ok(),
    };
    Ok(message.decode())
}
