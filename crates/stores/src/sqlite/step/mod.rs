//! Consumer steps ([`sendoff_core::consumer::Step`]). Each message gets its own write transaction,
//! which admits it, runs the handler and commits.
//!
//! ```
//! use sendoff_core::Outbox;
//! use sendoff_stores::sqlite::steps_by_rusqlite;
//!
//! let outbox = Outbox::new("billing");
//! let steps = steps_by_rusqlite("shop.db", move |transaction, message| {
//!     transaction.execute("INSERT INTO invoices VALUES (?1)", [message.id()])?;
//!     let invoiced = outbox.message("invoices.made").key(message.id()).build()?;
//!     outbox.send_blocking(transaction, &invoiced)?;
//!     Ok(())
//! });
//! ```

#[cfg(feature = "sqlx-0_9-sqlite")]
mod with_sqlx;

use std::error::Error as StdError;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use rusqlite::{Connection, OpenFlags, Transaction, TransactionBehavior, params_from_iter};
use sendoff_core::consumer::{DeliveryClaim, Handled, HandlerError, Step, StepError};
use sendoff_core::inbox::{ConsumerName, Inbox};
use sendoff_core::worker::in_context;
use sendoff_core::{Error, ErrorKind, Message};

use super::error::kind_of;
use crate::sql::dialect::Dialect;
use crate::sql::inbox::guard::{
    CHECK_CLAIM, DELETE_RECORD, Guard, KEEP_RESULT, RENAME, claim_lost, keep_delivery_result,
    may_have_gone_on, rolled_back,
};
use crate::sql::step::Transact;
use crate::sqlite::delivery::values;
use crate::sqlite::sql::ADMIT;
use crate::sqlite::value;

#[cfg(feature = "sqlx-0_9-sqlite")]
pub use with_sqlx::steps_by_sqlx;

const OPERATION: &str = "handling a message";
/// Begins a transaction if the handler has ended its own, so that the driver has one to end.
const REOPEN: &str = "SAVEPOINT sendoff_handler";
/// How long a step waits for the write lock.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

struct Steps<H>(Arc<Inner<H>>);

struct Inner<H> {
    path: PathBuf,
    /// Opened by the first step, and reopened after a store error.
    connection: Mutex<Option<Connection>>,
    handler: H,
}

/// Returns steps that run in rusqlite transactions on a file, one at a time, since SQLite has one
/// writer. They use their own connection on a blocking thread, and wait 5 s for the write lock.
pub fn steps_by_rusqlite<H>(path: impl AsRef<Path>, handler: H) -> Arc<dyn Step>
where
    H: Fn(&Transaction<'_>, &Message) -> Result<(), HandlerError> + Send + Sync + 'static,
{
    let path = path.as_ref().to_owned();
    Steps(Arc::new(Inner { path, connection: Mutex::default(), handler })).into_step()
}

impl<H> fmt::Debug for Steps<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Steps").field("on", &self.0.path).finish_non_exhaustive()
    }
}

#[async_trait]
impl<H> Transact for Steps<H>
where
    H: Fn(&Transaction<'_>, &Message) -> Result<(), HandlerError> + Send + Sync + 'static,
{
    async fn handle(
        &self,
        consumer: &ConsumerName,
        message: &Message,
        claim: Option<&DeliveryClaim>,
    ) -> Result<Handled, StepError> {
        let (inner, consumer) = (Arc::clone(&self.0), consumer.clone());
        let (message, claim) = (message.clone(), claim.cloned());
        // The thread cannot be cancelled, so it checks this flag before committing.
        let awaited = Awaited(Arc::new(AtomicBool::new(true)));
        let still = Arc::clone(&awaited.0);
        let task = tokio::task::spawn_blocking(in_context(move || {
            inner.step(&consumer, &message, claim.as_ref(), &still)
        }));
        task.await.unwrap_or_else(|_| {
            Err(StepError::Handler(HandlerError::retry("the handler panicked")))
        })
    }
}

impl<H> Inner<H>
where
    H: Fn(&Transaction<'_>, &Message) -> Result<(), HandlerError>,
{
    fn step(
        &self,
        consumer: &ConsumerName,
        message: &Message,
        claim: Option<&DeliveryClaim>,
        still: &AtomicBool,
    ) -> Result<Handled, StepError> {
        // A panic drops the connection, which rolls back its transaction.
        let mut slot = self.connection.lock().unwrap_or_else(PoisonError::into_inner);
        let mut connection = match slot.take() {
            Some(connection) => connection,
            None => self.open().map_err(failed)?,
        };
        let handled = self.in_transaction(&mut connection, consumer, message, claim, still);
        if !matches!(handled, Err(StepError::Store(_))) {
            *slot = Some(connection);
        }
        handled
    }

    fn open(&self) -> rusqlite::Result<Connection> {
        // The file belongs to the service, so it is never created here.
        let connection = Connection::open_with_flags(
            &self.path,
            OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX,
        )?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        Ok(connection)
    }

    fn in_transaction(
        &self,
        connection: &mut Connection,
        consumer: &ConsumerName,
        message: &Message,
        claim: Option<&DeliveryClaim>,
        still: &AtomicBool,
    ) -> Result<Handled, StepError> {
        let begun = connection.transaction_with_behavior(TransactionBehavior::Immediate);
        let transaction = begun.map_err(failed)?;
        if !Inbox::admit_blocking(&transaction, consumer, message).map_err(failed)? {
            return Ok(Handled::Repeat);
        }

        let guard = Guard::new(consumer, message);
        let execute = |sql: &str, names: &[&str]| {
            let mut statement = transaction.prepare_cached(sql).map_err(failed)?;
            statement.execute(params_from_iter(names)).map_err(failed)
        };
        if execute(ADMIT, &guard.marker())? == 0 {
            return Err(guard.committed_earlier());
        }
        execute(DELETE_RECORD, &guard.record())?;

        claim.inspect(|claim| claim.begin());
        let mut finished = (self.handler)(&transaction, message)
            .map_err(|error| StepError::of_handler(error, OPERATION, outage));

        if finished.is_ok() && !still.load(Ordering::SeqCst) {
            let late = HandlerError::retry("timed out; it was not committed");
            finished = Err(StepError::Handler(late));
        }
        if finished.is_ok() && execute(RENAME, &guard.restore())? == 0 {
            finished = Err(rolled_back());
        }
        if let Err(StepError::Handler(failure)) = &finished
            && may_have_gone_on(Dialect::Sqlite, failure)
            && execute(ADMIT, &guard.marker()).is_ok_and(|rows| rows > 0)
        {
            finished = Err(guard.wrote_alone(failure));
        }
        finished?;

        transaction.execute_batch(REOPEN).map_err(failed)?;
        let is_held = |claim: &DeliveryClaim| {
            transaction.prepare_cached(CHECK_CLAIM)?.exists([claim.seq, claim.token])
        };
        if !claim.map_or(Ok(true), is_held).map_err(failed)? {
            return Err(claim_lost());
        }
        if let Some(keep) = keep_delivery_result(Dialect::Sqlite, claim) {
            value::execute(&transaction, &keep.text, values(&keep)).map_err(failed)?;
        }
        if let Some(result) = claim.and_then(DeliveryClaim::take_result) {
            transaction.execute(KEEP_RESULT, result.columns()).map_err(failed)?;
        }
        transaction
            .commit()
            .map_err(|error| StepError::of_handler(error.into(), OPERATION, outage))?;
        Ok(Handled::First)
    }
}

/// Clears the flag when the waiting future is dropped.
struct Awaited(Arc<AtomicBool>);

impl Drop for Awaited {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

fn failed(error: rusqlite::Error) -> StepError {
    StepError::Store(Error::new(kind_of(&error), OPERATION).caused_by(error))
}

/// Returns the kind of a rusqlite error that is caused by the database rather than the message.
fn outage(error: &(dyn StdError + 'static)) -> Option<ErrorKind> {
    error.downcast_ref::<rusqlite::Error>().map(kind_of).filter(|kind| {
        matches!(
            kind,
            ErrorKind::Unreachable
                | ErrorKind::Conflict
                | ErrorKind::Locked
                | ErrorKind::ReadOnly
                | ErrorKind::DiskFull
        )
    })
}
