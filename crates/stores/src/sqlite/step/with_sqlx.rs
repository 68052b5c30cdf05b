//! Steps in transactions of sqlx 0.9.

use std::error::Error as StdError;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use sendoff_core::consumer::{DeliveryClaim, Handled, Handling, Step, StepError};
use sendoff_core::inbox::{ConsumerName, Inbox};
use sendoff_core::{Error, ErrorKind, Message};
use sqlx::{Executor, Sqlite, SqliteConnection, SqlitePool, Transaction};

use super::{OPERATION, REOPEN};
use crate::sql::dialect::Dialect;
use crate::sql::inbox::guard::{
    CHECK_CLAIM, DELETE_RECORD, Guard, KEEP_RESULT, RENAME, claim_lost, keep_delivery_result,
    may_have_gone_on, rolled_back,
};
use crate::sql::step::Transact;
use crate::sqlite::delivery::sqlx_query;
use crate::sqlite::sql::ADMIT;

/// Takes the write lock up front, since every step writes.
const BEGIN: &str = "BEGIN IMMEDIATE";

struct Steps<H> {
    pool: SqlitePool,
    handler: H,
}

/// Returns steps that run on a sqlx pool. The handler runs its statements on `&mut **transaction`.
pub fn steps_by_sqlx<H>(pool: SqlitePool, handler: H) -> Arc<dyn Step>
where
    H: for<'t, 'c> Fn(&'t mut Transaction<'c, Sqlite>, &'t Message) -> Handling<'t>
        + Send
        + Sync
        + 'static,
{
    Steps { pool, handler }.into_step()
}

impl<H> fmt::Debug for Steps<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Steps").field("by", &"sqlx").finish_non_exhaustive()
    }
}

fn failed(error: sqlx::Error) -> StepError {
    let kind = kind(&error).unwrap_or(ErrorKind::Unexpected);
    StepError::Store(Error::new(kind, OPERATION).caused_by(error))
}

/// Returns the kind of an outage or a retryable conflict. The low byte of a SQLite error code is
/// its primary code.
fn kind(error: &sqlx::Error) -> Option<ErrorKind> {
    match error {
        sqlx::Error::Io(_) | sqlx::Error::PoolTimedOut | sqlx::Error::PoolClosed => {
            Some(ErrorKind::Unreachable)
        }
        sqlx::Error::Database(error) => {
            let code: u32 = error.code()?.parse().ok()?;
            match code & 0xff {
                5 | 6 => Some(ErrorKind::Conflict),
                8 => Some(ErrorKind::ReadOnly),
                13 => Some(ErrorKind::DiskFull),
                10 | 14 => Some(ErrorKind::Unreachable),
                _ => None,
            }
        }
        _ => None,
    }
}

fn outage(error: &(dyn StdError + 'static)) -> Option<ErrorKind> {
    error.downcast_ref::<sqlx::Error>().and_then(kind)
}

#[async_trait]
impl<H> Transact for Steps<H>
where
    H: for<'t, 'c> Fn(&'t mut Transaction<'c, Sqlite>, &'t Message) -> Handling<'t>
        + Send
        + Sync
        + 'static,
{
    async fn handle(
        &self,
        consumer: &ConsumerName,
        message: &Message,
        claim: Option<&DeliveryClaim>,
    ) -> Result<Handled, StepError> {
        let mut transaction = self.pool.begin_with(BEGIN).await.map_err(failed)?;
        if !Inbox::admit(&mut transaction, consumer, message).await.map_err(failed)? {
            transaction.rollback().await.map_err(failed)?;
            return Ok(Handled::Repeat);
        }

        let guard = Guard::new(consumer, message);
        if execute(&mut transaction, ADMIT, &guard.marker()).await? == 0 {
            transaction.rollback().await.map_err(failed)?;
            return Err(guard.committed_earlier());
        }
        execute(&mut transaction, DELETE_RECORD, &guard.record()).await?;

        claim.inspect(|claim| claim.begin());
        let handled = (self.handler)(&mut transaction, message).await;
        let mut finished = handled.map_err(|error| StepError::of_handler(error, OPERATION, outage));

        if finished.is_ok() {
            let restored = execute(&mut transaction, RENAME, &guard.restore()).await;
            finished =
                restored.and_then(|rows| if rows == 0 { Err(rolled_back()) } else { Ok(()) });
        }
        if let Err(StepError::Handler(failure)) = &finished
            && may_have_gone_on(Dialect::Sqlite, failure)
            && execute(&mut transaction, ADMIT, &guard.marker()).await.is_ok_and(|rows| rows > 0)
        {
            finished = Err(guard.wrote_alone(failure));
        }
        transaction.execute(REOPEN).await.map_err(failed)?;
        finished?;

        if let Some(claim) = claim {
            let check = sqlx::query(CHECK_CLAIM).bind(claim.seq).bind(claim.token);
            check
                .fetch_optional(&mut *transaction)
                .await
                .map_err(failed)?
                .ok_or_else(claim_lost)?;
        }
        if let Some(keep) = keep_delivery_result(Dialect::Sqlite, claim) {
            sqlx_query(keep).execute(&mut *transaction).await.map_err(failed)?;
        }
        if let Some(result) = claim.and_then(DeliveryClaim::take_result) {
            let keep = result
                .columns()
                .into_iter()
                .fold(sqlx::query(KEEP_RESULT), |query, text| query.bind(text));
            keep.execute(&mut *transaction).await.map_err(failed)?;
        }
        let committed = transaction.commit().await;
        committed.map_err(|error| StepError::of_handler(error.into(), OPERATION, outage))?;
        Ok(Handled::First)
    }
}

async fn execute(
    connection: &mut SqliteConnection,
    sql: &'static str,
    names: &[&str],
) -> Result<u64, StepError> {
    let query = names.iter().copied().fold(sqlx::query(sql), sqlx::query::Query::bind);
    Ok(query.execute(connection).await.map_err(failed)?.rows_affected())
}
