//! The poll of an idle relay: one read-only statement.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::LaneCursor;

use super::{OPERATION, lane_number};
use crate::postgres::pool::Pool;
use crate::postgres::sql;
use crate::sql::time::micros;

pub(in crate::postgres) struct IdlePoll {
    pub(in crate::postgres) has_work: bool,
    /// Whether any lane has a held row, if the poll looked for one.
    pub(in crate::postgres) has_holds: bool,
}

pub(in crate::postgres) async fn idle_poll(
    pool: &Pool,
    lanes: &[LaneCursor],
    within: Duration,
    looks_for_holds: bool,
) -> Result<IdlePoll> {
    let (lanes, afters): (Vec<i16>, Vec<i64>) =
        lanes.iter().map(|one| (lane_number(one.lane), one.after)).unzip();
    let within = micros(within);

    let mut checkout = pool.checkout(OPERATION).await?;
    let rows = checkout.query(sql::ANY_WORK, &[&lanes, &afters, &within, &looks_for_holds]).await?;
    checkout.keep();

    let is_true = |column| rows.first().is_some_and(|row| row.get::<_, bool>(column));
    Ok(IdlePoll { has_work: is_true(0), has_holds: is_true(1) })
}
