//! The quick fetch: one short statement that reads all new rows of a nearly empty outbox.

use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};

use sendoff_core::Result;
use sendoff_core::store::{FetchRequest, FetchResult, Row};
use tokio_postgres::Row as Columns;
use tokio_postgres::types::ToSql;

use super::{Clock, OPERATION, lane_number, number, read, state, state_of};
use crate::postgres::pool::Pool;
use crate::postgres::sql;

/// The row limit. An outbox that reaches it is too busy for a quick fetch.
const ROWS: usize = 64;
/// The most known seqs for a quick fetch, which compares every row with each of them.
const KNOWN_MAX: usize = 256;
/// The most that the lowest lane position may lag the newest seq. A quick fetch starts there, and
/// would scan everything published since.
const BEHIND_MAX: i64 = 8_192;
/// After a quick fetch falls short, this many small full fetches must precede the next one.
const PAUSE: u32 = 32;

/// Tracks whether the outbox is quiet, based on full fetches.
#[derive(Debug)]
pub(super) struct Quiet {
    /// The number of small full fetches remaining before the next quick fetch.
    pause: AtomicU32,
    /// The last allocated seq.
    newest: AtomicI64,
}

impl Default for Quiet {
    fn default() -> Self {
        Self { pause: AtomicU32::new(0), newest: AtomicI64::new(i64::MAX) }
    }
}

impl Quiet {
    /// Records the result of a full fetch.
    pub(super) fn note(&self, result: &FetchResult) {
        if let Some(horizon) = &result.horizon {
            self.newest.store(horizon.seq, Ordering::Relaxed);
        }
        if result.truncated || result.rows.len() >= ROWS / 2 {
            self.pause.fetch_max(1, Ordering::Relaxed);
        } else {
            // Only one such fetch runs at a time, and a lost update is harmless.
            let pause = self.pause.load(Ordering::Relaxed);
            self.pause.store(pause.saturating_sub(1), Ordering::Relaxed);
        }
    }

    /// Returns the seq to read after, if a quick fetch may satisfy the request.
    fn after(&self, request: &FetchRequest) -> Option<i64> {
        let lowest = request.lanes.iter().map(|lane| lane.after).min()?;
        let near = self.newest.load(Ordering::Relaxed).saturating_sub(lowest) <= BEHIND_MAX;
        let only_ready = request.glance && request.ready && !request.waiting;
        let few = request.known.len() <= KNOWN_MAX && request.rows_max >= ROWS;
        let is_quiet = self.pause.load(Ordering::Relaxed) == 0;
        (only_ready && is_quiet && near && few).then_some(lowest)
    }

    fn suspend(&self) {
        self.pause.store(PAUSE, Ordering::Relaxed);
    }
}

/// Tries a quick fetch. Returns `None` if a full fetch is needed.
pub(super) async fn try_fetch(
    pool: &Pool,
    quiet: &Quiet,
    request: &FetchRequest,
) -> Result<Option<FetchResult>> {
    let Some(after) = quiet.after(request) else { return Ok(None) };
    let mut checkout = pool.checkout(OPERATION).await?;
    let statement = checkout.statement(sql::FETCH_QUICK).await?;
    let (rows, share) = (number(ROWS), number(request.bytes_max / ROWS));
    let lanes: Vec<i16> = request.lanes.iter().map(|lane| lane_number(lane.lane)).collect();
    let params: [&(dyn ToSql + Sync); 5] = [&after, &request.known, &rows, &share, &lanes];
    // Assume failure until it succeeds, in case this future times out and is dropped.
    quiet.suspend();
    let asked = checkout.autocommit(statement.query(checkout.client(), &params)).await;
    let rows = asked.map_err(|error| checkout.failed(error))?;
    checkout.keep();
    pool.note_subscribers(rows.first().is_some_and(|row| row.get::<_, Option<i32>>(16).is_some()));
    let result = to_result(request, &rows);
    if result.is_some() {
        quiet.pause.store(0, Ordering::Relaxed);
    }
    Ok(result)
}

/// Builds the fetch result. Returns `None` if rows may be missing, or one is too large or has no lane.
fn to_result(request: &FetchRequest, rows: &[Columns]) -> Option<FetchResult> {
    if rows.len() == ROWS || rows.iter().any(|row| row.get::<_, i16>(3) < 0) {
        return None;
    }
    let mut result = FetchResult::default();
    for columns in rows {
        let state = state_of(columns);
        if state == state::NOT_READY {
            continue;
        }
        let row = read(columns, state, false, Clock::beside(columns));
        if !request.lanes.iter().any(|lane| lane.lane == row.lane && lane.after < row.seq) {
            continue;
        }
        if state == state::LEFT_OUT {
            return None;
        }
        result.rows.push(row);
    }
    result.rows.sort_by_key(|row| (row.lane, row.seq));
    let too_many = |lane: &[Row]| lane.len() > request.lane_rows_max;
    if result.rows.chunk_by(|one, next| one.lane == next.lane).any(too_many) {
        return None;
    }
    Some(result)
}
