//! The store's handle: its connections, and the state that it keeps between calls.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::sync::{Arc, Mutex};

use sendoff_core::Result;
use sendoff_core::barrier::KeySource;
use tokio::sync::Semaphore;

use super::delivery::Threads;
use super::file::{DatabaseFile, Role, Simulation};
use super::key_sweep::KeyCursors;
use super::notifications::Notifier;
use super::options::SqliteOptions;
use super::value;
use super::worker::Worker;
use crate::sql::delivery::Deliveries;
use crate::sql::dialect::Dialect;
use crate::sql::locks::LockCache;
use crate::sql::value::{Fields, Value};

/// An outbox in a SQLite file, serving the relay and the admin API.
///
/// Three threads have one connection each: one for the relay's fetches, one for all writes, and one
/// for slow reads such as admin queries and background fetches. Each snapshot of a step
/// ([`sendoff_core::step`]) uses another, up to 16. Dropping the store checkpoints the WAL, and
/// waits up to five seconds for each thread to close its connection.
///
/// A replaced or deleted file is detected before the next statement. The store then opens the new
/// file, or fails every call with [`sendoff_core::ErrorKind::Unreachable`] until there is one.
#[derive(Debug)]
pub struct SqliteStore {
    pub(super) file: Arc<DatabaseFile>,
    pub(super) fetches: Arc<Worker>,
    pub(super) writes: Arc<Worker>,
    pub(super) admin: Arc<Worker>,
    pub(super) readers: Readers,
    pub(super) notifier: Notifier,
    pub(super) held_cursor: Arc<HeldCursor>,
    pub(super) key_cursors: Arc<KeyCursors>,
    pub(super) open_cursor: Arc<AtomicI64>,
    /// Whether the index for fetching by root exists.
    pub(super) has_roots: AtomicBool,
    pub(super) keys: Option<Arc<dyn KeySource>>,
    pub(super) deliveries: Arc<Deliveries>,
    pub(super) locks: LockCache,
}

impl SqliteStore {
    /// Opens a store. The file is read once on the calling thread, which takes a few milliseconds,
    /// so that a wrong path is reported at once. The schema is not checked; see
    /// [`sendoff_core::store::OutboxAdmin::schema`].
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::NotFound`] if the folder is missing, or if the file is missing
    /// and [`SqliteOptions::create`] is not set. `Corrupt` if the file is not a SQLite database,
    /// `Denied` if it is not readable, and `Invalid` for a folder or `:memory:`. Other database
    /// errors are also possible.
    pub fn open(path: &Path, options: SqliteOptions) -> Result<Self> {
        Self::start(DatabaseFile::open(path, options)?)
    }

    /// Opens a store for a test in virtual time. Its statements run on the caller's thread, so a
    /// paused clock cannot advance meanwhile. `prepare` can replace each connection's time functions.
    ///
    /// # Errors
    /// As for [`SqliteStore::open`].
    #[doc(hidden)]
    pub fn open_simulated(
        path: &Path,
        options: SqliteOptions,
        prepare: Simulation,
    ) -> Result<Self> {
        let mut file = DatabaseFile::open(path, options)?;
        file.simulation = Some(prepare);
        Self::start(file)
    }

    fn start(file: DatabaseFile) -> Result<Self> {
        let file = Arc::new(file);
        let start = |name, role| Worker::start(name, &file, role).map(Arc::new);
        let threads = Threads {
            path: file.path.clone(),
            fetches: start("fetches", Role::Reads)?,
            writes: start("writes", Role::Writes)?,
            admin: start("admin", Role::Reads)?,
        };
        Ok(Self {
            fetches: Arc::clone(&threads.fetches),
            writes: Arc::clone(&threads.writes),
            admin: Arc::clone(&threads.admin),
            locks: LockCache::default(),
            deliveries: Deliveries::new(Dialect::Sqlite, threads, Arc::default()),
            readers: Readers::default(),
            notifier: Notifier::new(&file),
            held_cursor: Arc::default(),
            key_cursors: Arc::default(),
            open_cursor: Arc::default(),
            has_roots: AtomicBool::new(false),
            keys: None,
            file,
        })
    }

    /// Sets the source for barrier probes that list keys. Without one, such a probe is skipped and
    /// logged at a deadline, and refused on demand.
    #[must_use]
    pub fn with_key_source(mut self, source: Arc<dyn KeySource>) -> Self {
        self.keys = Some(source);
        self
    }

    /// Lets a test install hooks on the three threads' connections.
    #[cfg(test)]
    #[cfg(all(feature = "mysql", feature = "postgres"))]
    pub(crate) async fn on_each_connection(&self, install: fn(&rusqlite::Connection)) {
        for thread in [&self.fetches, &self.writes, &self.admin] {
            let installed = thread.run("installing a hook", move |session| {
                install(session.connection);
                Ok(())
            });
            installed.await.unwrap();
        }
    }

    /// Runs one query on the admin connection.
    pub(super) async fn query(
        &self,
        operation: &'static str,
        sql: &'static str,
        values: Vec<Value>,
    ) -> Result<Vec<Fields>> {
        self.admin
            .run(operation, move |session| session.read(|tx| Ok(value::query(tx, sql, values)?)))
            .await
    }
}

/// The key after which the next lease call resumes checking held rows.
pub(super) type HeldCursor = Mutex<Option<Vec<u8>>>;

/// The most snapshots that a store has open at once. Further ones wait.
const SNAPSHOTS_MAX: usize = 16;

/// A pool of snapshot connections, opened on demand.
#[derive(Debug)]
pub(super) struct Readers {
    pub(super) idle: Mutex<Vec<Worker>>,
    pub(super) permits: Semaphore,
}

impl Default for Readers {
    fn default() -> Self {
        Self { idle: Mutex::default(), permits: Semaphore::new(SNAPSHOTS_MAX) }
    }
}
