//! Reads keys' held rows in place.

use sendoff_core::Result;
use sendoff_core::store::{FetchResult, HeldRequest};

use super::{Clock, OPERATION, lane_number, number, read, state, state_of, unassigned};
use crate::postgres::pool::Pool;
use crate::postgres::sql;

pub(in crate::postgres) async fn fetch_held(
    pool: &Pool,
    request: &HeldRequest,
) -> Result<FetchResult> {
    let lanes: Vec<i16> = request.keys.iter().map(|one| lane_number(one.lane)).collect();
    let keys: Vec<&str> = request.keys.iter().map(|one| &*one.key).collect();
    let afters: Vec<i64> = request.keys.iter().map(|one| one.after).collect();
    let limits: Vec<i64> = request.keys.iter().map(|one| number(one.rows_max)).collect();
    let bytes = number(request.bytes_max);
    let mut checkout = pool.checkout(OPERATION).await?;
    let rows = checkout.query(sql::FETCH_HELD, &[&lanes, &keys, &afters, &limits, &bytes]).await?;
    checkout.keep();
    unassigned::check(pool, &rows)?;
    let clock = Clock::of(&rows);
    let mut result = FetchResult::default();
    for columns in rows {
        match state_of(&columns) {
            state::HEADER => {}
            state::LEFT_OUT => return Ok(FetchResult { truncated: true, ..result }),
            state => result.rows.push(read(&columns, state, true, clock)),
        }
    }
    Ok(result)
}
