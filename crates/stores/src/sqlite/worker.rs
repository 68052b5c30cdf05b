//! A connection on its own thread, which takes jobs from a bounded queue.
//!
//! A job runs completely or not at all. Dropping its future does not affect a job that has started,
//! and skips one that has not.

mod group_commit;

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rusqlite::{Connection, Transaction, TransactionBehavior};
use sendoff_core::platform::FileId;
use sendoff_core::{Error, ErrorKind, Result};
use tokio::sync::{mpsc, oneshot};

use super::error::{Failure, is_busy, is_fatal};
use super::file::{DatabaseFile, Role};
use super::options::Synchronous;
use super::statistics::Statistics;
use super::thread::Thread;
use super::{schema, sql};
use group_commit::Write;
pub(super) use group_commit::Written;

/// The queue's capacity. A relay queues only a few jobs; sends through the admin API may wait.
const JOBS_MAX: usize = 64;

type SingleJob = Box<dyn FnOnce(&mut WorkerState) + Send>;

enum Job {
    Single(SingleJob),
    /// Shares a commit with the writes queued behind it.
    Grouped(Box<dyn Write>),
}

/// A handle to a thread with a connection. Once the handle is dropped, the thread finishes the
/// queued jobs and exits.
pub(super) struct Worker {
    jobs: mpsc::Sender<Job>,
    file: Arc<DatabaseFile>,
    /// In a simulation, callers run their own jobs with this state.
    inline: Option<Box<Mutex<WorkerState>>>,
    /// Dropped after `jobs`, which stops it.
    _thread: Thread,
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").field("file", &self.file.address).finish_non_exhaustive()
    }
}

impl Worker {
    /// Starts the thread. The connection is opened by the first job.
    pub(super) fn start(name: &str, file: &Arc<DatabaseFile>, role: Role) -> Result<Self> {
        let (jobs, mut queue) = mpsc::channel::<Job>(JOBS_MAX);
        let new_state = || WorkerState {
            file: Arc::clone(file),
            role,
            open: None,
            synchronous: file.options.synchronous,
            statistics: Statistics::default(),
        };
        let inline = file.simulation.map(|_| Box::new(Mutex::new(new_state())));
        let mut state = new_state();
        let mut thread = Thread::spawn(name, &file.address, move || {
            let mut next = None;
            while let Some(job) = next.take().or_else(|| queue.blocking_recv()) {
                match job {
                    Job::Single(job) => job(&mut state),
                    Job::Grouped(first) => {
                        let (writes, other) = group_commit::gather(first, &mut queue);
                        next = other;
                        state.write_group(writes);
                    }
                }
            }
            state.close();
        })?;
        // A probe is dropped while the store runs, possibly in the middle of its query.
        if role == Role::Probes {
            thread.detach();
        }
        Ok(Self { jobs, file: Arc::clone(file), inline, _thread: thread })
    }

    /// Runs a job on the thread and returns its result.
    pub(super) async fn run<T, J>(&self, operation: &'static str, job: J) -> Result<T>
    where
        T: Send + 'static,
        J: FnOnce(&Session<'_>) -> Result<T, Failure> + Send + 'static,
    {
        self.run_with(self.file.options.synchronous, operation, job).await
    }

    /// Like [`Self::run`], but a commit does not wait for the disk. A power failure ends every
    /// process that holds a lease, so it may as well undo a renewal.
    pub(super) async fn renew<T, J>(&self, operation: &'static str, job: J) -> Result<T>
    where
        T: Send + 'static,
        J: FnOnce(&Session<'_>) -> Result<T, Failure> + Send + 'static,
    {
        self.run_with(Synchronous::Normal, operation, job).await
    }

    async fn run_with<T, J>(
        &self,
        synchronous: Synchronous,
        operation: &'static str,
        job: J,
    ) -> Result<T>
    where
        T: Send + 'static,
        J: FnOnce(&Session<'_>) -> Result<T, Failure> + Send + 'static,
    {
        let (reply, answer) = oneshot::channel();
        let job: SingleJob = Box::new(move |state| {
            if reply.is_closed() {
                return;
            }
            // The caller may have been cancelled meanwhile.
            let _ = reply.send(state.run_with(synchronous, operation, job));
        });
        self.ask(operation, Job::Single(job), answer).await
    }

    /// Queues a job and waits for its result.
    async fn ask<T>(
        &self,
        operation: &'static str,
        job: Job,
        mut answer: oneshot::Receiver<Result<T>>,
    ) -> Result<T> {
        let ended = || {
            Error::new(ErrorKind::Unexpected, operation)
                .subject(self.file.address.clone())
                .detail("the store's thread has exited")
        };
        if let Some(state) = &self.inline {
            let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
            match job {
                Job::Single(job) => job(&mut state),
                Job::Grouped(write) => write.alone(&mut state),
            }
            return answer.try_recv().map_err(|_| ended())?;
        }

        self.jobs.send(job).await.map_err(|_| ended())?;
        answer.await.map_err(|_| ended())?
    }
}

impl Worker {
    /// Queues a job without waiting for it. The job is dropped if the queue is full.
    pub(super) fn detach(
        &self,
        operation: &'static str,
        job: impl FnOnce(&Session<'_>) -> Result<(), Failure> + Send + 'static,
    ) {
        let job: SingleJob = Box::new(move |state| {
            if let Err(error) = state.run(operation, job) {
                tracing::debug!(%error, "a background job failed");
            }
        });
        // If the job is dropped, the thread's next user ends any open transaction.
        drop(self.jobs.try_send(Job::Single(job)));
    }
}

/// The thread's state, including its connection if open.
struct WorkerState {
    file: Arc<DatabaseFile>,
    role: Role,
    open: Option<(Connection, FileId)>,
    /// The open connection's present setting.
    synchronous: Synchronous,
    statistics: Statistics,
}

impl WorkerState {
    fn run<T>(
        &mut self,
        operation: &'static str,
        job: impl FnOnce(&Session<'_>) -> Result<T, Failure>,
    ) -> Result<T> {
        self.run_with(self.file.options.synchronous, operation, job)
    }

    fn run_with<T>(
        &mut self,
        synchronous: Synchronous,
        operation: &'static str,
        job: impl FnOnce(&Session<'_>) -> Result<T, Failure>,
    ) -> Result<T> {
        let done = self.session(synchronous).and_then(|session| job(&session));
        if let Err(Failure::Driver(error)) = &done
            && is_fatal(error)
        {
            self.open = None;
        }
        done.map_err(|failure| failure.into_error(operation, &self.file.path))
    }

    /// Returns the connection, reopening it if the file was replaced. SQLite would otherwise keep
    /// using the deleted file, and its commits would be lost.
    fn session(&mut self, synchronous: Synchronous) -> Result<Session<'_>, Failure> {
        if let Some((_, opened)) = &self.open {
            match self.file.identity() {
                Ok(now) if now == *opened => {}
                Ok(_) => self.open = None,
                Err(_) => {
                    self.open = None;
                    return Err(self.file.gone());
                }
            }
        }
        let open = match self.open.take() {
            Some(open) => open,
            None => {
                self.statistics = Statistics::default();
                self.synchronous = self.file.options.synchronous;
                self.file.connect(self.role)?
            }
        };
        self.statistics.ignore(&open.0, self.file.options.busy_timeout)?;

        if self.synchronous != synchronous {
            open.0.pragma_update(None, "synchronous", synchronous.as_sql())?;
            self.synchronous = synchronous;
        }
        Ok(Session { connection: &self.open.insert(open).0, file: &self.file })
    }

    /// Truncates the WAL if the file is idle. SQLite also does when its last connection closes.
    fn close(self) {
        if let (Role::Writes, Some((connection, _))) = (self.role, &self.open) {
            let cut = connection
                .busy_timeout(Duration::ZERO)
                .and_then(|()| connection.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)"));
            if let Err(error) = cut {
                tracing::debug!(store = %self.file.address, %error, "failed to truncate the WAL on close");
            }
        }
    }
}

/// The connection and file available to a job.
pub(super) struct Session<'a> {
    pub(super) connection: &'a Connection,
    pub(super) file: &'a DatabaseFile,
}

impl Session<'_> {
    /// Checks the schema version and reads in one snapshot.
    pub(super) fn read<T>(
        &self,
        work: impl FnOnce(&Connection) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.snapshot(|snapshot| {
            schema::need(snapshot, &self.file.address)?;
            work(snapshot)
        })
    }

    /// Checks the schema version and writes in one transaction.
    pub(super) fn write<T>(
        &self,
        work: impl FnOnce(&Connection) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.transaction(|transaction| {
            schema::need(transaction, &self.file.address)?;
            work(transaction)
        })
    }

    /// Reads in one snapshot, without checking the schema.
    pub(super) fn snapshot<T>(
        &self,
        work: impl FnOnce(&Connection) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let snapshot = Transaction::new_unchecked(self.connection, TransactionBehavior::Deferred)?;
        let done = work(&snapshot)?;
        snapshot.commit()?;
        Ok(done)
    }

    /// Writes in one short transaction. It takes the write lock first, so it cannot fail with
    /// `SQLITE_BUSY_SNAPSHOT`.
    pub(super) fn transaction<T>(
        &self,
        work: impl FnOnce(&Connection) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let transaction = self.begin()?;
        let done = work(&transaction)?;
        transaction.commit()?;
        self.file.committed();
        Ok(done)
    }

    /// Takes the write lock.
    ///
    /// SQLite's busy handler sleeps up to 100 ms between attempts, so busy senders would starve the
    /// relay. This retries at shorter intervals instead.
    fn begin(&self) -> Result<Transaction<'_>, Failure> {
        let deadline = Instant::now() + self.file.options.busy_timeout;
        self.connection.busy_timeout(Duration::ZERO)?;
        let mut tries = 0_u32;
        let begun = loop {
            match Transaction::new_unchecked(self.connection, TransactionBehavior::Immediate) {
                Err(error) if is_busy(&error) && Instant::now() < deadline => {
                    tries += 1;
                    let backoff = if tries < 200 { 300 } else { 2_000 };
                    thread::sleep(Duration::from_micros(backoff));
                }
                other => break other,
            }
        };
        self.connection.busy_timeout(self.file.options.busy_timeout)?;
        Ok(begun?)
    }

    /// Returns SQLite's clock, in microseconds since the Unix epoch.
    pub(super) fn now(connection: &Connection) -> Result<i64, rusqlite::Error> {
        connection.prepare_cached(sql::NOW)?.query_row([], |row| row.get(0))
    }
}
