//! Fetches outbox rows: chooses the statements and decodes their results.

mod held;
mod idle;
mod index;
mod mixed;
mod quick;
mod senders;
mod unassigned;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{OptionFuture, join3};
use sendoff_core::lane::Lane;
use sendoff_core::message::{Headers, StoredMessage};
use sendoff_core::store::{
    Age, AgeFrom, Content, FetchRequest, FetchResult, Horizon, Reading, Row,
};
use sendoff_core::{Message, Result};
use tokio_postgres::Row as Columns;
use tokio_postgres::types::ToSql;

use super::pool::{Checkout, Pool};
use super::sql;
use super::wire::{Json, Time};

pub(super) use held::fetch_held;
pub(super) use idle::idle_poll;
pub(super) use index::RootsIndex;
pub(super) use senders::still_open;
pub(super) use unassigned::assigning_lanes;

pub(super) const OPERATION: &str = "reading the outbox";

/// Each lane is read up to this multiple of its even share of waiting rows, which nearly fills the
/// fetch if the lanes are roughly balanced.
const WAITING_OVERSAMPLING: usize = 4;
/// The lower bound on that per-lane limit.
const WAITING_LANE_ROWS_MIN: usize = 256;

/// A fetch request as statement parameters.
struct FetchParams<'a> {
    lanes: Vec<i16>,
    afters: Vec<i64>,
    known: &'a [i64],
    /// The row limit plus one. The extra row reveals truncation.
    rows: i64,
    lane_rows: i64,
    waiting_rows: i64,
    waiting_lane_rows: i64,
    bytes: i64,
    /// Each row's even share of the byte limit.
    share: i64,
}

impl<'a> FetchParams<'a> {
    fn new(request: &'a FetchRequest) -> Self {
        let share = request.rows_max.div_ceil(request.lanes.len().max(1));
        let waiting_lane_rows = share
            .saturating_mul(WAITING_OVERSAMPLING)
            .max(WAITING_LANE_ROWS_MIN)
            .min(request.rows_max);
        Self {
            lanes: request.lanes.iter().map(|l| lane_number(l.lane)).collect(),
            afters: request.lanes.iter().map(|l| l.after).collect(),
            known: &request.known,
            rows: number(request.rows_max.saturating_add(1)),
            lane_rows: number(request.lane_rows_max.saturating_add(1)),
            waiting_rows: number(request.rows_max),
            waiting_lane_rows: number(waiting_lane_rows),
            bytes: number(request.bytes_max),
            share: number(request.bytes_max / request.rows_max.max(1)),
        }
    }

    fn ready(&self, by_size: BySize) -> [&(dyn ToSql + Sync); 6] {
        let bytes = match by_size {
            BySize::EvenShares => &self.share,
            BySize::Sums => &self.bytes,
        };
        [&self.lanes, &self.afters, &self.known, &self.rows, &self.lane_rows, bytes]
    }

    fn waiting(&self) -> [&(dyn ToSql + Sync); 5] {
        [&self.lanes, &self.known, &self.waiting_rows, &self.waiting_lane_rows, &self.bytes]
    }
}

/// How the byte limit is applied to ready rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BySize {
    /// No row may exceed an even share. Checked per row, and sufficient for a typical outbox.
    EvenShares,
    /// Uses a running total. Works for any sizes, at twice the cost.
    Sums,
}

/// State from recent fetches, used to choose the next statement.
#[derive(Debug, Default)]
pub(super) struct FetchState {
    bulk: Bulk,
    quiet: quick::Quiet,
    pub(super) senders: senders::Senders,
}

/// Whether recent rows exceeded an even share of the byte limit. If so, the cheaper statement
/// would not suffice and is skipped.
#[derive(Debug, Default)]
struct Bulk(AtomicBool);

impl Bulk {
    fn by_size(&self) -> BySize {
        if self.0.load(Ordering::Relaxed) { BySize::Sums } else { BySize::EvenShares }
    }

    /// Records the result of a fetch with running totals. An empty result changes nothing.
    fn note(&self, result: &FetchResult, share: usize) {
        if !result.rows.is_empty() {
            let large = result.rows.iter().any(|row| size_of_row(row) > share);
            self.0.store(large, Ordering::Relaxed);
        }
    }
}

pub(super) async fn fetch(
    pool: &Pool,
    cache: &FetchState,
    request: &FetchRequest,
) -> Result<FetchResult> {
    if !request.glance {
        cache.senders.refresh(pool).await?;
    }
    // Read before the fetch, whose snapshot must include the senders that have ended.
    let ended = cache.senders.ended_up_to();
    match request.reading {
        Reading::Lanes => {}
        Reading::Line => return mixed::fetch_global(pool, request, ended).await,
        Reading::Roots(share) => return mixed::fetch_roots(pool, request, share, ended).await,
    }
    if let Some(result) = quick::try_fetch(pool, &cache.quiet, request).await? {
        return Ok(result);
    }
    let mut checkout = pool.checkout(OPERATION).await?;
    let args = FetchParams::new(request);
    let mut by_size = cache.bulk.by_size();
    let (mut last_seq, mut ready, mut waiting) =
        query_all(&mut checkout, request, &args, by_size).await?;
    let left_out = |rows: &Vec<Columns>| rows.iter().any(|row| state_of(row) == state::LEFT_OUT);
    if by_size == BySize::EvenShares && ready.as_ref().is_some_and(left_out) {
        // The retry has a new snapshot and so a new horizon. Repeat all statements.
        by_size = BySize::Sums;
        (last_seq, ready, waiting) = query_all(&mut checkout, request, &args, by_size).await?;
    }
    checkout.keep();
    ready.iter().chain(&waiting).try_for_each(|rows| unassigned::check(pool, rows))?;
    let mut result = FetchResult::default();
    let mut size = 0;
    if let (Some(last_seq), Some(rows)) = (last_seq, ready) {
        result.horizon = Some(horizon(last_seq.get(0), ended));
        size = read_ready(&mut result, request, rows);
    }
    if let Some(rows) = waiting {
        read_waiting(&mut result, request, rows, size);
    }
    if request.ready && !request.background {
        cache.quiet.note(&result);
    }
    if request.ready && by_size == BySize::Sums {
        cache.bulk.note(&result, request.bytes_max / request.rows_max.max(1));
    }
    Ok(result)
}

/// Pipelines all statements in one round trip. They run in polling order, so the last seq is read
/// before the snapshot that it is compared with is taken.
async fn query_all(
    checkout: &mut Checkout<'_>,
    request: &FetchRequest,
    args: &FetchParams<'_>,
    by_size: BySize,
) -> Result<(Option<Columns>, Option<Vec<Columns>>, Option<Vec<Columns>>)> {
    let mut last_seq = None;
    let mut ready = None;
    let mut waiting = None;
    if request.ready {
        last_seq = Some(checkout.statement(sql::LAST_SEQ).await?);
        let text = match by_size {
            BySize::EvenShares => sql::FETCH_READY_SMALL,
            BySize::Sums => sql::FETCH_READY,
        };
        ready = Some(checkout.statement(text).await?);
    }
    if request.waiting {
        waiting = Some(checkout.statement(sql::FETCH_WAITING).await?);
    }
    let client = checkout.client();
    let ready_params = args.ready(by_size);
    let waiting_params = args.waiting();
    let queries = async {
        let (last_seq, ready, waiting) = join3(
            OptionFuture::from(last_seq.as_ref().map(|s| s.query(client, &[]))),
            OptionFuture::from(ready.as_ref().map(|s| s.query(client, &ready_params))),
            OptionFuture::from(waiting.as_ref().map(|s| s.query(client, &waiting_params))),
        )
        .await;
        let last_seq = last_seq.transpose()?.and_then(|rows| rows.into_iter().next());
        Ok((last_seq, ready.transpose()?, waiting.transpose()?))
    };
    checkout.autocommit(queries).await.map_err(|error| checkout.failed(error))
}

/// Values of the state column in fetch results.
mod state {
    pub(super) const HEADER: i16 = -1;
    /// The second header of [`super::sql::FETCH_GLOBAL`].
    pub(super) const GLOBAL_HEADER: i16 = -2;
    pub(super) const BLOCKED: i16 = 1;
    pub(super) const LEFT_OUT: i16 = 2;
    /// Only in [`super::sql::FETCH_QUICK`].
    pub(super) const NOT_READY: i16 = 3;
}

/// Seqs serve as transaction ids. All senders have ended up to the seq `ended`.
fn horizon(last_seq: i64, ended: i64) -> Horizon {
    let after = |seq: i64| u64::try_from(seq).unwrap_or(0) + 1;
    Horizon { seq: last_seq, oldest: after(ended.min(last_seq)), next: after(last_seq) }
}

/// Decodes ready rows and returns their size in bytes. Each raw row is dropped once decoded, so
/// that large bodies are not held twice.
fn read_ready(result: &mut FetchResult, request: &FetchRequest, rows: Vec<Columns>) -> usize {
    let mut size = 0;
    let mut lane = None;
    let mut lane_rows = 0;
    let mut received = 0;
    result.whole = request.lanes.iter().map(|lane| lane.lane).collect();
    result.rows.reserve(rows.len());
    let clock = Clock::of(&rows);
    for columns in rows {
        let state = state_of(&columns);
        if state == state::HEADER {
            continue;
        }
        received += 1;
        if state == state::LEFT_OUT || received > request.rows_max {
            // Lanes arrive in request order, so this lane and all later ones are incomplete. Each
            // lane's extra row also counts towards the row limit.
            result.truncated = true;
            let cut = lane_of(&columns);
            let at = request.lanes.iter().position(|lane| lane.lane == cut).unwrap_or(0);
            let later = &request.lanes[at..];
            result.whole.retain(|lane| later.iter().all(|cut| cut.lane != *lane));
            break;
        }
        let row = read(&columns, state, false, clock);
        if lane != Some(row.lane) {
            lane = Some(row.lane);
            lane_rows = 0;
        }
        if lane_rows == request.lane_rows_max {
            result.truncated = true;
            result.whole.retain(|lane| *lane != row.lane);
            continue;
        }
        lane_rows += 1;
        size += size_of_row(&row);
        result.rows.push(row);
    }
    size
}

/// Decodes waiting rows into the part of the byte limit that the ready rows left.
fn read_waiting(
    result: &mut FetchResult,
    request: &FetchRequest,
    rows: Vec<Columns>,
    mut size: usize,
) {
    let ready = result.rows.len();
    let clock = Clock::of(&rows);
    for columns in rows {
        let state = state_of(&columns);
        if state == state::HEADER {
            let left: Option<i64> = columns.get(1);
            let next_due: Option<i64> = columns.get(2);
            result.next_due_in = if left.unwrap_or(0) > 0 {
                Some(Duration::ZERO)
            } else {
                next_due.map(|micros| Duration::from_micros(u64::try_from(micros).unwrap_or(0)))
            };
            continue;
        }
        let row = read(&columns, state, true, clock);
        let row_size = size_of_row(&row);
        let too_large = size + row_size > request.bytes_max && !result.rows.is_empty();
        if state == state::LEFT_OUT || too_large {
            result.next_due_in = Some(Duration::ZERO);
            break;
        }
        // Ready and waiting rows come from two statements, so a row may appear in both.
        if result.rows.iter().take(ready).any(|other| other.seq == row.seq) {
            continue;
        }
        size += row_size;
        result.rows.push(row);
    }
}

/// Returns the bytes that a row counts against the limit: its body and headers.
fn size_of_row(row: &Row) -> usize {
    match &row.content {
        Content::Message(message) => message.body().len() + message.headers().size_bytes(),
        Content::Undecodable(_) | Content::Blocked => 0,
    }
}

/// The server's time at the fetch, and whether ages are measured from commit or creation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clock {
    now: Option<Time>,
    from: AgeFrom,
}

impl Clock {
    pub(super) fn of(rows: &[Columns]) -> Self {
        let header = rows.first().filter(|row| state_of(row) == state::HEADER);
        let commits = header.and_then(|row| row.get(5));
        Self::new(header.and_then(|row| row.get(13)), commits)
    }

    /// Reads the clock from a row's trailing columns, for results without a header.
    fn beside(columns: &Columns) -> Self {
        Self::new(columns.get(14), columns.get(15))
    }

    fn new(now: Option<Time>, commits: Option<bool>) -> Self {
        let from = if commits == Some(true) { AgeFrom::Commit } else { AgeFrom::Creation };
        Self { now, from }
    }

    fn age(self, columns: &Columns) -> Age {
        let since: Option<Time> = columns.get(13);
        let micros = match (self.now, since) {
            (Some(now), Some(since)) => now.micros().saturating_sub(since.micros()),
            _ => 0,
        };
        let so_far = Duration::from_micros(u64::try_from(micros).unwrap_or(0));
        Age { so_far, from: self.from }
    }
}

fn state_of(columns: &Columns) -> i16 {
    columns.get(0)
}

pub(super) fn read(columns: &Columns, state: i16, waiting: bool, clock: Clock) -> Row {
    let attempts: i32 = columns.get(4);
    // A database in another encoding can hold a key that is not valid UTF-8.
    let key = columns.try_get::<_, Option<&str>>(6);
    let content = match (&key, state) {
        (_, state::BLOCKED) => Content::Blocked,
        (Err(_), _) => Content::Undecodable("the key is not UTF-8".to_owned()),
        (Ok(key), _) => match decode(columns, *key) {
            Ok(message) => Content::Message(Arc::new(message)),
            Err(reason) => Content::Undecodable(reason),
        },
    };
    Row {
        seq: columns.get(1),
        lane: lane_of(columns),
        key: key.ok().flatten().map(Arc::from),
        attempts: u32::try_from(attempts).unwrap_or(0),
        blocker: columns.get(5),
        waiting,
        age: clock.age(columns),
        content,
    }
}

/// Holds the reason for a row that was stored undecodable. The name is illegal for a header, so no
/// release can publish the row as it is stored.
pub(super) const UNDECODABLE: &str = "undecodable because";

fn stored_reason(headers: &[u8]) -> Option<String> {
    let headers: serde_json::Value = serde_json::from_slice(headers).ok()?;
    Some(headers.get(UNDECODABLE)?.as_str()?.to_owned())
}

/// Decodes the message. The error text quotes no value.
fn decode(columns: &Columns, key: Option<&str>) -> std::result::Result<Message, String> {
    let text = |column: usize, what: &str| {
        columns.try_get::<_, &str>(column).map_err(|_| format!("the {what} is not UTF-8"))
    };
    let Json(headers): Json<&[u8]> =
        columns.try_get(10).map_err(|_| "the headers are not readable".to_owned())?;
    let body: &[u8] = columns.try_get(11).map_err(|_| "the body is not readable".to_owned())?;
    let due_at: Option<Time> =
        columns.try_get(12).map_err(|_| "the due time is not readable".to_owned())?;
    let stored = StoredMessage {
        id: text(7, "id")?,
        source: text(8, "source")?,
        topic: text(9, "topic")?,
        key,
        headers: Headers::from_json(headers)
            .map_err(|error| stored_reason(headers).unwrap_or_else(|| error.to_string()))?,
        body: Bytes::copy_from_slice(body),
        due_at: due_at.map(|Time(due_at)| due_at),
    };
    Message::restore(stored).map_err(|error| error.to_string())
}

fn lane_of(columns: &Columns) -> Lane {
    let lane: i16 = columns.get(3);
    Lane(u16::try_from(lane).unwrap_or(0))
}

pub(super) fn lane_number(lane: Lane) -> i16 {
    i16::try_from(lane.0).unwrap_or(i16::MAX)
}

pub(super) fn number(bound: usize) -> i64 {
    i64::try_from(bound).unwrap_or(i64::MAX)
}
