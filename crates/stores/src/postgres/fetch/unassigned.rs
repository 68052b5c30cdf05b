//! Rows that were inserted while triggers were disabled, and so have no lane yet.

use sendoff_core::store::FetchResult;
use sendoff_core::{Error, ErrorKind, Result};
use tokio_postgres::Row as Columns;

use super::{OPERATION, state, state_of};
use crate::postgres::pool::Pool;
use crate::postgres::sql;

/// Each assigns a batch, which stays committed if the fetch fails.
const ROUNDS_MAX: usize = 50;

/// Fails if the fetch's snapshot had such a row, which the fetched ones could overtake. The same
/// column tells of subscribers.
pub(super) fn check(pool: &Pool, rows: &[Columns]) -> Result<()> {
    let header = rows.first().filter(|row| state_of(row) == state::HEADER);
    let flag: Option<i32> = header.and_then(|row| row.get(4));
    pool.note_subscribers(flag == Some(0));
    if flag != Some(1) {
        return Ok(());
    }
    Err(Error::new(ErrorKind::Conflict, OPERATION)
        .detail("messages that were sent with triggers disabled are still getting their lanes")
        .advice("if this lasts, run ENABLE ALWAYS TRIGGER zz_outbox_check on the outbox"))
}

/// Assigns lanes and fetches again while [`check`] fails.
pub(in crate::postgres) async fn assigning_lanes<F: Future<Output = Result<FetchResult>>>(
    pool: &Pool,
    fetch: impl Fn() -> F,
) -> Result<FetchResult> {
    let mut rounds = 0;
    loop {
        match fetch().await {
            Err(error) if error.kind() == ErrorKind::Conflict && rounds < ROUNDS_MAX => rounds += 1,
            fetched => return fetched,
        }
        let mut checkout = pool.checkout(OPERATION).await?;
        checkout.query(sql::ASSIGN_LANES, &[]).await?;
        checkout.keep();
    }
}
