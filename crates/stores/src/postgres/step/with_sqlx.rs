//! Consumer steps in sqlx 0.9 transactions.

use std::error::Error as StdError;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use sendoff_core::consumer::{DeliveryClaim, Handled, HandlerError, Handling, Step, StepError};
use sendoff_core::inbox::{ConsumerName, Inbox};
use sendoff_core::{Error, ErrorKind, Message};
use sqlx::{AssertSqlSafe, Executor, PgPool, Postgres, Transaction};

use super::{OPERATION, PROBE, after_probe, failed_check};
use crate::postgres::schema_name::SchemaName;
use crate::postgres::sql;
use crate::postgres::within::Within;
use crate::sql::step::{Transact, set_isolation};

struct Steps<H> {
    pool: PgPool,
    schema: SchemaName,
    handler: H,
}

/// Returns a step that runs on an sqlx pool. Sends and barrier calls use `schema`. The handler runs
/// its own statements on `&mut ***transaction`.
pub fn steps_by_sqlx<H>(pool: PgPool, schema: SchemaName, handler: H) -> Arc<dyn Step>
where
    H: for<'t, 'c> Fn(&'t mut Within<Transaction<'c, Postgres>>, &'t Message) -> Handling<'t>
        + Send
        + Sync
        + 'static,
{
    Steps { pool, schema, handler }.into_step()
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

/// Returns the kind of an sqlx error that is an outage or a retryable conflict.
fn kind(error: &sqlx::Error) -> Option<ErrorKind> {
    match error {
        sqlx::Error::Io(_)
        | sqlx::Error::Tls(_)
        | sqlx::Error::PoolTimedOut
        | sqlx::Error::PoolClosed
        | sqlx::Error::WorkerCrashed => Some(ErrorKind::Unreachable),
        sqlx::Error::Database(error) => match error.code().as_deref() {
            Some("40001" | "40P01") => Some(ErrorKind::Conflict),
            Some("25006") => Some(ErrorKind::ReadOnly),
            Some("53100") => Some(ErrorKind::DiskFull),
            Some(code) if code.starts_with("08") || code.starts_with("57P") => {
                Some(ErrorKind::Unreachable)
            }
            _ => None,
        },
        _ => None,
    }
}

fn outage(error: &(dyn StdError + 'static)) -> Option<ErrorKind> {
    error.downcast_ref::<sqlx::Error>().and_then(kind)
}

#[async_trait]
impl<H> Transact for Steps<H>
where
    H: for<'t, 'c> Fn(&'t mut Within<Transaction<'c, Postgres>>, &'t Message) -> Handling<'t>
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
        let mut transaction = self.pool.begin().await.map_err(failed)?;
        if let Some(statement) = set_isolation(claim) {
            transaction.execute(statement).await.map_err(failed)?;
        }
        let mut transaction = self.schema.on(transaction);
        if !Inbox::admit(&mut transaction, consumer, message).await.map_err(failed)? {
            transaction.into_inner().rollback().await.map_err(failed)?;
            return Ok(Handled::Repeat);
        }
        transaction
            .execute(AssertSqlSafe(&*self.schema.sql(sql::BEFORE_HANDLER)))
            .await
            .map_err(failed)?;
        let apply = async {
            claim.inspect(|claim| claim.begin());
            (self.handler)(&mut transaction, message).await?;
            transaction
                .execute(AssertSqlSafe(super::after_handler(&self.schema, claim)))
                .await
                .map_err(|error| failed_check(sql_state(Some(&error)).as_deref(), error))
        };
        let applied = match apply.await {
            Ok(_) => transaction.into_inner().commit().await.map_err(HandlerError::from),
            Err(error) => {
                let probe = transaction.execute(PROBE).await.err();
                Err(after_probe(error, sql_state(probe.as_ref()).as_deref()))
            }
        };
        applied.map_err(|error| StepError::of_handler(error, OPERATION, outage))?;
        Ok(Handled::First)
    }
}

fn sql_state(error: Option<&sqlx::Error>) -> Option<String> {
    Some(error?.as_database_error()?.code()?.into_owned())
}
