//! Fetches that return ready and waiting rows in one order: globally, or per root.

use std::time::Duration;

use futures_util::future::join;
use sendoff_core::Result;
use sendoff_core::store::{FetchRequest, FetchResult, Share};
use tokio_postgres::types::ToSql;

use super::{Clock, FetchParams, OPERATION, horizon, number, read, state, state_of, unassigned};
use crate::postgres::pool::Pool;
use crate::postgres::sql;

/// A global fetch reads this multiple of each lane's even share, subject to the minimum below.
const GLOBAL_OVERSAMPLING: usize = 2;
const GLOBAL_LANE_ROWS_MIN: usize = 16;

/// Limits the scan of a root to this multiple of its share, if its rows are in other relays' lanes.
const ROOT_SCAN_FACTOR: i64 = 16;

/// Fetches rows in global order.
pub(super) async fn fetch_global(
    pool: &Pool,
    request: &FetchRequest,
    ended: i64,
) -> Result<FetchResult> {
    let args = FetchParams::new(request);
    let even = request.rows_max.div_ceil(request.lanes.len().max(1));
    let lane_rows = number(even.saturating_mul(GLOBAL_OVERSAMPLING).max(GLOBAL_LANE_ROWS_MIN));
    let params: [&(dyn ToSql + Sync); 6] =
        [&args.lanes, &args.afters, &args.known, &args.waiting_rows, &args.bytes, &lane_rows];
    run(pool, sql::FETCH_GLOBAL, &params, ended).await
}

/// Fetches the first rows of each root.
pub(super) async fn fetch_roots(
    pool: &Pool,
    request: &FetchRequest,
    share: Share,
    ended: i64,
) -> Result<FetchResult> {
    let args = FetchParams::new(request);
    let (rows, bytes) = (number(share.rows_max), number(share.bytes_max));
    let scan_max = rows.saturating_add(1).saturating_mul(ROOT_SCAN_FACTOR);
    let params: [&(dyn ToSql + Sync); 10] = [
        &args.lanes,
        &args.afters,
        &args.known,
        &args.waiting_rows,
        &args.bytes,
        &rows,
        &bytes,
        &request.ready,
        &scan_max,
        &request.waiting,
    ];
    let mut result = if request.waiting {
        run(pool, sql::FETCH_ROOTS, &params, ended).await?
    } else {
        run(pool, sql::FETCH_ROOTS_READY, &params[..9], ended).await?
    };
    // Omitted rows may have any seq, so a truncated result has no horizon.
    result.horizon = result.horizon.filter(|_| request.ready && !result.truncated);
    result.next_due_in = result.next_due_in.filter(|_| request.waiting);
    Ok(result)
}

async fn run(
    pool: &Pool,
    text: &'static str,
    params: &[&(dyn ToSql + Sync)],
    ended: i64,
) -> Result<FetchResult> {
    let mut checkout = pool.checkout(OPERATION).await?;
    let last_seq = checkout.statement(sql::LAST_SEQ).await?;
    let statement = checkout.statement(text).await?;
    let client = checkout.client();
    // The statements run in this order; see `query_all`.
    let queries = async {
        let (last_seq, rows) =
            join(last_seq.query(client, &[]), statement.query(client, params)).await;
        Ok((last_seq?, rows?))
    };
    let (last_seq, rows) =
        checkout.autocommit(queries).await.map_err(|error| checkout.failed(error))?;
    let horizon = last_seq.first().map(|last_seq| horizon(last_seq.get(0), ended));
    let mut result = FetchResult { horizon, ..FetchResult::default() };
    let clock = Clock::of(&rows);
    for columns in &rows {
        let mark: Option<i64> = columns.get(2);
        match state_of(columns) {
            state::HEADER => {}
            state::GLOBAL_HEADER => {
                let (stopped, left) = (columns.get::<_, i64>(1) & 1, columns.get::<_, i64>(1) & 2);
                if stopped > 0 {
                    result.horizon = None;
                }
                result.truncated = left > 0;
                result.next_due_in =
                    mark.map(|micros| Duration::from_micros(u64::try_from(micros).unwrap_or(0)));
            }
            state::LEFT_OUT => {
                result.truncated = true;
                break;
            }
            state => result.rows.push(read(columns, state, mark.is_some(), clock)),
        }
    }
    checkout.keep();
    unassigned::check(pool, &rows)?;
    Ok(result)
}
