//! SQLite in virtual time. Every statement runs on the run's own thread, and reads the run's clock.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rusqlite::functions::FunctionFlags;
use rusqlite::{Connection, TransactionBehavior, named_params};
use sendoff_core::backend::Store;
use sendoff_core::barrier::Barriers;
use sendoff_core::consumer::{DeliveryClaim, Handled, HandlerError};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::time::Clock;
use sendoff_core::{Inbox, Message, Outbox};
use sendoff_stores::sqlite::{SqliteOptions, SqliteStore, Synchronous};
use tempfile::TempDir;

use crate::database::{SQLITE_FILE, Write};

const CHECK_CLAIM: &str = "SELECT 1 FROM sendoff_outbox_delivery WHERE seq = ? AND claim = ?";
const KEEP_RESULT: &str = include_str!("../../../schema/queries/keep-result.sqlite.sql");
const UNIX_EPOCH_IN_JULIAN_DAYS: f64 = 2_440_587.5;

thread_local! {
    static CLOCK: RefCell<Clock> = RefCell::default();
    /// How far the database's clock is behind the workers'.
    static LAG: Cell<Duration> = Cell::default();
}

#[derive(Debug)]
pub(crate) struct SimulatedSqlite {
    application: Mutex<Connection>,
    path: PathBuf,
    _folder: TempDir,
}

/// Replaces the one function that gives Sendoff's statements, column defaults and triggers the time.
fn use_virtual_time(connection: &Connection) -> rusqlite::Result<()> {
    // Like the built-in function, a deterministic one is called once per statement.
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;

    connection.create_scalar_function("julianday", 1, flags, |call| {
        assert_eq!(call.get::<String>(0)?, "now");
        let now = CLOCK.with_borrow(Clock::now) - LAG.get();
        Ok(UNIX_EPOCH_IN_JULIAN_DAYS + now.as_duration().as_secs_f64() / 86_400.0)
    })
}

impl SimulatedSqlite {
    pub(crate) fn create(clock: &Clock) -> Self {
        CLOCK.set(clock.clone());
        LAG.set(Duration::ZERO);

        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(SQLITE_FILE);
        let application = Connection::open(&path).unwrap();
        application.pragma_update(None, "synchronous", "NORMAL").unwrap();
        use_virtual_time(&application).unwrap();

        Self { application: Mutex::new(application), path, _folder: folder }
    }

    pub(crate) fn open(&self) -> Store {
        let options = SqliteOptions { synchronous: Synchronous::Normal, ..Default::default() };
        let store = SqliteStore::open_simulated(&self.path, options, use_virtual_time);
        Arc::new(store.unwrap()).into_store()
    }

    pub(crate) fn set_lag(lag: Duration) {
        LAG.set(lag);
    }

    /// The transaction cannot stay open, because the workers would block this thread to wait for its lock.
    pub(crate) fn abort(&self, outbox: &Outbox, id: &str, commits: bool) -> bool {
        let mut connection = self.application.lock().unwrap();
        let transaction = connection.transaction().unwrap();

        let is_found = outbox.abort_blocking(&transaction, id).unwrap();
        if commits {
            transaction.commit().unwrap();
        }
        is_found
    }

    /// The drivers' steps run on other threads, so this does their work.
    pub(crate) fn transact(
        &self,
        consumer: &ConsumerName,
        message: &Message,
        claim: Option<&DeliveryClaim>,
        writes: Vec<Write>,
    ) -> Result<Handled, HandlerError> {
        let mut connection = self.application.lock().unwrap();
        let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        if !Inbox::admit_blocking(&transaction, consumer, message)? {
            return Ok(Handled::Repeat);
        }

        let barriers = Barriers::new();
        for write in writes {
            match write {
                Write::FanOut(plan, members) => {
                    barriers.fan_out_blocking(&transaction, *plan, &members)?;
                }
                Write::Add(batch, members) => {
                    barriers.add_blocking(&transaction, &batch, &members)?;
                }
                Write::Nest { parent, child } => {
                    barriers.nest_blocking(&transaction, &parent, &child)?;
                }
                Write::Abort(batch) => drop(barriers.abort_blocking(&transaction, &batch)?),
            }
        }

        if let Some(claim) = claim
            && !transaction.prepare_cached(CHECK_CLAIM)?.exists([claim.seq, claim.token])?
        {
            return Err(HandlerError::retry("the claim is lost"));
        }
        if let Some(claim) = claim
            && let Some(result) = claim.take_delivery_result()
        {
            let values =
                named_params! { ":seq": claim.seq, ":claim": claim.token, ":result": result };
            transaction.prepare_cached(KEEP_RESULT)?.execute(values)?;
        }

        transaction.commit()?;
        Ok(Handled::First)
    }
}
