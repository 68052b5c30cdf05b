//! Implements [`sendoff_core::consumer::Step`] for each driver with a connection pool.
//!
//! Each message gets a transaction that inserts the inbox row, runs the handler and commits. The
//! handler borrows the transaction and cannot end it:
//!
//! ```no_run
//! use std::sync::Arc;
//! use sendoff_core::{Message, Outbox};
//! use sendoff_stores::postgres::PostgresStore;
//! # fn steps(store: &PostgresStore) -> Arc<dyn sendoff_core::consumer::Step> {
//! let outbox = Arc::new(Outbox::new("billing"));
//! store.steps(8, move |transaction, message| {
//!     let outbox = Arc::clone(&outbox);
//!     Box::pin(async move {
//!         let order = message.id();
//!         transaction.execute("INSERT INTO invoices VALUES ($1)", &[&order]).await?;
//!         let invoiced = outbox.message("invoices.made").key(order).build()?;
//!         outbox.send(transaction, &invoiced).await?;
//!         Ok(())
//!     })
//! })
//! # }
//! ```

#[cfg(feature = "deadpool-postgres-0_14")]
mod with_deadpool;
#[cfg(feature = "sqlx-0_9-postgres")]
mod with_sqlx;

use std::error::Error as StdError;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use sendoff_core::consumer::{DeliveryClaim, Handled, HandlerError, Handling, Step, StepError};
use sendoff_core::inbox::{ConsumerName, Inbox};
use sendoff_core::{Error, ErrorKind, Message};
use tokio_postgres::Transaction;
use tokio_postgres::error::SqlState;

use super::error::{error_kind, from_driver};
use super::pool::Pool;
use super::schema_name::SchemaName;
use super::session::Use;
use super::sql;
use super::store::PostgresStore;
use super::within::Within;
use crate::sql::step::{Transact, set_isolation};

#[cfg(feature = "deadpool-postgres-0_14")]
pub use with_deadpool::steps_by_deadpool;
#[cfg(feature = "sqlx-0_9-postgres")]
pub use with_sqlx::steps_by_sqlx;

const OPERATION: &str = "handling a message";
/// Fails with [`SqlState::INVALID_CURSOR_NAME`] if the handler's transaction has ended.
const PROBE: &str = "CLOSE inbox_handler";
const ENDED: &str = "the transaction ended inside the handler";

struct Steps<H> {
    pool: Pool,
    schema: SchemaName,
    address: String,
    handler: H,
}

impl PostgresStore {
    /// Returns a step that handles each message in a tokio-postgres transaction, on its own pool of
    /// up to `connections`. Sends and barrier calls use this store's schema.
    pub fn steps<H>(&self, connections: usize, handler: H) -> Arc<dyn Step>
    where
        H: for<'t, 'c> Fn(&'t mut Within<Transaction<'c>>, &'t Message) -> Handling<'t>
            + Send
            + Sync
            + 'static,
    {
        Steps {
            pool: Pool::separate(&self.connector, Use::Admin, connections.max(1)),
            schema: self.connector.schema().clone(),
            address: self.connector.address().to_owned(),
            handler,
        }
        .into_step()
    }
}

impl<H> fmt::Debug for Steps<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Steps").field("on", &self.address).finish_non_exhaustive()
    }
}

#[async_trait]
impl<H> Transact for Steps<H>
where
    H: for<'t, 'c> Fn(&'t mut Within<Transaction<'c>>, &'t Message) -> Handling<'t>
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
        let failed = |error| StepError::Store(from_driver(OPERATION, &self.address, error));
        let mut checkout = self.pool.checkout(OPERATION).await.map_err(StepError::Store)?;
        let handled = {
            let transaction = checkout.transaction().await.map_err(failed)?;
            if let Some(statement) = set_isolation(claim) {
                transaction.batch_execute(statement).await.map_err(failed)?;
            }
            // The handler's statements run with the default settings.
            transaction.batch_execute(sql::STEP_SETTINGS).await.map_err(failed)?;
            let mut transaction = self.schema.on(transaction);
            let first = Inbox::admit(&mut transaction, consumer, message).await.map_err(failed)?;
            if first {
                transaction
                    .batch_execute(&self.schema.sql(sql::BEFORE_HANDLER))
                    .await
                    .map_err(failed)?;
                let apply = async {
                    claim.inspect(|claim| claim.begin());
                    (self.handler)(&mut transaction, message).await?;
                    let before_commit = format!(
                        "{}; {}",
                        after_handler(&self.schema, claim),
                        sql::allow_wake_after_handler(&self.schema, self.pool.timeout())
                    );
                    transaction.batch_execute(&before_commit).await.map_err(failed_tokio_check)
                };
                let applied = match apply.await {
                    Ok(()) => transaction.into_inner().commit().await.map_err(HandlerError::from),
                    Err(error) => {
                        let probe = transaction.batch_execute(PROBE).await.err();
                        Err(after_probe(error, sql_state(probe.as_ref())))
                    }
                };
                applied.map_err(|error| StepError::of_handler(error, OPERATION, outage))?;
                Handled::First
            } else {
                transaction.into_inner().rollback().await.map_err(failed)?;
                Handled::Repeat
            }
        };
        checkout.keep();
        Ok(handled)
    }
}

/// The error of the check after the handler, which has failed with the code `state`.
fn failed_check(state: Option<&str>, cause: impl StdError + Send + Sync + 'static) -> HandlerError {
    let what =
        if is_missing_cursor(state) { ENDED } else { "the transaction failed inside the handler" };
    Error::invalid(OPERATION, what).advice("let database errors propagate").caused_by(cause).into()
}

fn failed_tokio_check(error: tokio_postgres::Error) -> HandlerError {
    let state = sql_state(Some(&error)).map(str::to_owned);
    failed_check(state.as_deref(), error)
}

fn is_missing_cursor(state: Option<&str>) -> bool {
    state == Some(SqlState::INVALID_CURSOR_NAME.code())
}

/// Makes a failure permanent if the handler went on after its transaction had ended, since a retry
/// would repeat those writes. `probe_state` is the code with which [`PROBE`] has failed.
fn after_probe(error: HandlerError, probe_state: Option<&str>) -> HandlerError {
    // If the handler has left a transaction of its own open, the check that missed the cursor has aborted it.
    if !is_missing_cursor(probe_state) && !error.to_string().contains(ENDED) {
        return error;
    }

    HandlerError::permanent(format!(
        "the handler ended its transaction, so its later writes may have committed; check them, \
         and requeue the message; it failed with: {error}"
    ))
}

fn sql_state(error: Option<&tokio_postgres::Error>) -> Option<&str> {
    error?.code().map(SqlState::code)
}

/// Returns the kind of a tokio-postgres error that is caused by the database, not the message.
fn outage(error: &(dyn StdError + 'static)) -> Option<ErrorKind> {
    error.downcast_ref::<tokio_postgres::Error>().map(error_kind).filter(|kind| {
        matches!(
            kind,
            ErrorKind::Unreachable
                | ErrorKind::Conflict
                | ErrorKind::ReadOnly
                | ErrorKind::DiskFull
        )
    })
}

fn after_handler(schema: &SchemaName, claim: Option<&DeliveryClaim>) -> String {
    let member_result = claim.and_then(DeliveryClaim::take_result);
    let member_columns = member_result.as_ref().map(|result| result.columns());
    let result = claim.and_then(DeliveryClaim::take_delivery_result);

    let claim = claim.map(|claim| (claim.seq, claim.token));
    sql::delivery::after_handler(schema, claim, member_columns, result.as_deref())
}
