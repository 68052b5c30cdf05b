//! Implements [`Step`] on the application's connection pool.
//!
//! Each message gets a transaction that inserts the inbox row, runs the handler and commits.

use std::error::Error as StdError;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use mysql_async::TxOpts;
use sendoff_core::consumer::{DeliveryClaim, Handled, Handling, Step, StepError};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::{Error, ErrorKind, Message};

use super::error::kind_of;
use super::executor::Executor;
use super::fields::{execute, query};
use super::inbox::admit;
use super::sql::inbox::ADMIT;
use crate::sql::dialect::Dialect;
use crate::sql::inbox::guard::{
    CHECK_CLAIM, DELETE_RECORD, Guard, KEEP_RESULT, RENAME, claim_lost, keep_delivery_result,
    may_have_gone_on, rolled_back,
};
use crate::sql::step::{Transact, set_isolation};
use crate::sql::value::Value;

const HANDLING: &str = "handling a message";
/// MySQL cannot prepare this statement.
const SHOW_ERRORS: &str = "SHOW ERRORS";
/// The errors with which InnoDB may roll a transaction back: a changed record, a lock wait timeout,
/// a full lock table and a deadlock.
const ROLLBACK_CODES: [u32; 4] = [1020, 1205, 1206, 1213];

/// Runs a consumer's handler in transactions of mysql_async. The handler borrows the transaction
/// and must return the error of any statement that fails with a deadlock.
pub fn steps_by_mysql_async<H>(pool: mysql_async::Pool, handler: H) -> Arc<dyn Step>
where
    H: for<'t> Fn(&'t mut mysql_async::Transaction<'static>, &'t Message) -> Handling<'t>,
    H: Send + Sync + 'static,
{
    Steps { pool, handler }.into_step()
}

/// [`steps_by_mysql_async`] for sqlx. Run the handler's own statements on `&mut **transaction`.
#[cfg(feature = "sqlx-0_9-mysql")]
pub fn steps_by_sqlx<H>(pool: sqlx::MySqlPool, handler: H) -> Arc<dyn Step>
where
    H: for<'t> Fn(&'t mut sqlx::Transaction<'static, sqlx::MySql>, &'t Message) -> Handling<'t>,
    H: Send + Sync + 'static,
{
    Steps { pool, handler }.into_step()
}

type DriverError<P> = <<P as Pool>::Transaction as Executor>::Error;

/// A driver's connection pool.
trait Pool: Send + Sync + 'static {
    type Transaction: Executor;

    /// The statement `isolation` applies only to the transaction that follows it.
    fn start(
        &self,
        isolation: Option<&str>,
    ) -> impl Future<Output = Result<Self::Transaction, DriverError<Self>>> + Send;

    fn end(
        transaction: Self::Transaction,
        commit: bool,
    ) -> impl Future<Output = Result<(), DriverError<Self>>> + Send;

    /// The codes of the errors that the server still lists. It forgets them at the next statement that uses a table.
    fn fresh_errors(
        transaction: &mut Self::Transaction,
    ) -> impl Future<Output = Result<Vec<u32>, DriverError<Self>>> + Send;

    fn kind(error: &DriverError<Self>) -> ErrorKind;
}

impl Pool for mysql_async::Pool {
    type Transaction = mysql_async::Transaction<'static>;

    async fn start(&self, isolation: Option<&str>) -> mysql_async::Result<Self::Transaction> {
        let mut transaction = self.start_transaction(TxOpts::default()).await?;
        if let Some(isolation) = isolation {
            // One round trip, so that a cancelled start cannot leave the level to the connection's next user.
            transaction.command(&format!("ROLLBACK; {isolation}; BEGIN")).await?;
        }
        Ok(transaction)
    }

    async fn end(transaction: Self::Transaction, commit: bool) -> mysql_async::Result<()> {
        if commit { transaction.commit().await } else { transaction.rollback().await }
    }

    async fn fresh_errors(transaction: &mut Self::Transaction) -> mysql_async::Result<Vec<u32>> {
        let errors: Vec<mysql_async::Row> =
            mysql_async::prelude::Queryable::query(transaction, SHOW_ERRORS).await?;
        Ok(errors.iter().filter_map(|error| error.get_opt("Code")?.ok()).collect())
    }

    fn kind(error: &mysql_async::Error) -> ErrorKind {
        kind_of(error)
    }
}

#[cfg(feature = "sqlx-0_9-mysql")]
impl Pool for sqlx::MySqlPool {
    type Transaction = sqlx::Transaction<'static, sqlx::MySql>;

    async fn start(&self, isolation: Option<&str>) -> sqlx::Result<Self::Transaction> {
        match isolation {
            Some(isolation) => {
                self.begin_with(sqlx::AssertSqlSafe(format!("{isolation}; BEGIN"))).await
            }
            None => self.begin().await,
        }
    }

    async fn end(transaction: Self::Transaction, commit: bool) -> sqlx::Result<()> {
        if commit { transaction.commit().await } else { transaction.rollback().await }
    }

    async fn fresh_errors(transaction: &mut Self::Transaction) -> sqlx::Result<Vec<u32>> {
        let errors = sqlx::Executor::fetch_all(&mut **transaction, SHOW_ERRORS).await?;
        errors.iter().map(|error| sqlx::Row::try_get_unchecked(error, "Code")).collect()
    }

    fn kind(error: &sqlx::Error) -> ErrorKind {
        super::kind_of_sqlx(error)
    }
}

struct Steps<P, H> {
    pool: P,
    handler: H,
}

impl<P, H> fmt::Debug for Steps<P, H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Steps").finish_non_exhaustive()
    }
}

#[async_trait]
impl<P: Pool, H> Transact for Steps<P, H>
where
    H: for<'t> Fn(&'t mut P::Transaction, &'t Message) -> Handling<'t> + Send + Sync + 'static,
{
    async fn handle(
        &self,
        consumer: &ConsumerName,
        message: &Message,
        claim: Option<&DeliveryClaim>,
    ) -> Result<Handled, StepError> {
        let failed =
            |error| StepError::Store(Error::new(P::kind(&error), HANDLING).caused_by(error));
        let mut transaction = self.pool.start(set_isolation(claim)).await.map_err(failed)?;
        let (source, id) = (message.source(), message.id());
        if !admit(&mut transaction, consumer, source, id).await.map_err(failed)? {
            return P::end(transaction, false).await.map(|()| Handled::Repeat).map_err(failed);
        }

        let guard = Guard::new(consumer, message);
        let marker = || guard.marker().map(Value::text);
        if execute(&mut transaction, ADMIT, marker()).await.map_err(failed)? == 0 {
            P::end(transaction, false).await.map_err(failed)?;
            return Err(guard.committed_earlier());
        }
        let record = guard.record().map(Value::text);
        execute(&mut transaction, DELETE_RECORD, record).await.map_err(failed)?;

        claim.inspect(|claim| claim.begin());
        let handled = (self.handler)(&mut transaction, message).await;
        let mut finished =
            handled.map_err(|error| StepError::of_handler(error, HANDLING, outage::<P>));

        if finished.is_ok() {
            // COMMIT succeeds even if a deadlock has rolled the transaction back.
            let names = guard.restore().map(Value::text);
            if execute(&mut transaction, RENAME, names).await.map_err(failed)? == 0 {
                finished = Err(rolled_back());
            }
        }
        if let Err(failure) = &finished
            && !has_stopped_at::<P>(failure, &mut transaction).await
            && execute(&mut transaction, ADMIT, marker()).await.is_ok_and(|rows| rows > 0)
        {
            finished = Err(match failure {
                StepError::Handler(error) => guard.wrote_alone(error),
                StepError::Store(error) => guard.wrote_alone(error),
            });
        }
        finished?;

        if let Some(claim) = claim {
            let (check, values) = (
                format!("{CHECK_CLAIM} LOCK IN SHARE MODE"),
                [claim.seq, claim.token].map(Value::Integer),
            );
            query(&mut transaction, &check, values)
                .await
                .map_err(failed)?
                .pop()
                .ok_or_else(claim_lost)?;
        }
        if let Some(keep) = keep_delivery_result(Dialect::MySql, claim) {
            transaction.command(&keep.text).await.map_err(failed)?;
        }
        if let Some(result) = claim.and_then(DeliveryClaim::take_result) {
            execute(&mut transaction, KEEP_RESULT, result.columns().map(Value::text))
                .await
                .map_err(failed)?;
        }
        P::end(transaction, true).await.map(|()| Handled::First).map_err(failed)
    }
}

/// Whether the handler has passed on the database's error, and has written nothing after it.
async fn has_stopped_at<P: Pool>(failure: &StepError, transaction: &mut P::Transaction) -> bool {
    if let StepError::Handler(error) = failure
        && may_have_gone_on(Dialect::MySql, error)
    {
        return false;
    }

    // This fails if the connection is lost, or if sqlx could not roll back to a savepoint that the deadlock removed.
    let Ok(codes) = P::fresh_errors(transaction).await else { return true };
    codes.iter().any(|code| ROLLBACK_CODES.contains(code))
}

/// The kind of a handler's error, if the database is at fault and not the message.
fn outage<P: Pool>(error: &(dyn StdError + 'static)) -> Option<ErrorKind> {
    use ErrorKind::{Conflict, DiskFull, Locked, ReadOnly, Unreachable};
    let kind = P::kind(error.downcast_ref()?);
    matches!(kind, Unreachable | Conflict | Locked | ReadOnly | DiskFull).then_some(kind)
}
