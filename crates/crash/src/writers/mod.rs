//! The simulated application: writers whose transactions insert orders and messages together.
//!
//! Each transaction places a few orders, with or without keys, some inside savepoints that may be
//! rolled back. A tenth of the transactions roll back entirely, and some stay open for a while, so
//! that rows commit out of seq order. A writer locks a key's row in `key_version`, which orders the
//! sends for that key. Writers never wake the relays, which poll.

pub(crate) mod mysql;
mod plan;
mod postgres;
mod sqlite;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

pub use plan::{KEYS, key_name};

/// The database that the writers use.
#[derive(Debug, Clone)]
pub enum Database {
    /// A PostgreSQL database, by its URL.
    Postgres(String),
    /// The same, but messages are emitted.
    PostgresWal(String),
    /// A MySQL or MariaDB database, by its URL.
    MySql(String),
    /// An SQLite file.
    Sqlite(PathBuf),
}

/// The running writer threads.
#[derive(Debug)]
pub struct Writers {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<io::Result<()>>>,
}

/// State shared between the writers and the harness.
#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    rolled_back: AtomicU64,
    broken: AtomicU64,
}

impl Shared {
    fn stopping(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// One writer's settings.
#[derive(Debug, Clone)]
struct Task {
    database: Database,
    seed: u64,
    keys: u32,
    /// Orders per second.
    rate: f64,
    shared: Arc<Shared>,
}

/// Counts of rolled-back and interrupted transactions.
#[derive(Debug, Clone, Copy, Default)]
pub struct WriterStats {
    /// Transactions that were rolled back on purpose.
    pub rolled_back: u64,
    /// Transactions that a fault interrupted, with an unknown outcome.
    pub broken: u64,
}

impl Writers {
    /// Starts `writers` writers that place `rate` orders a second together, over `keys` keys.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn start(
        database: &Database,
        writers: u32,
        keys: u32,
        rate: f64,
        seed: u64,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let threads = (0..writers)
            .map(|writer| {
                let task = Task {
                    database: database.clone(),
                    keys,
                    seed: seed.wrapping_mul(1_000).wrapping_add(u64::from(writer)),
                    rate: rate / f64::from(writers),
                    shared: shared.clone(),
                };
                std::thread::Builder::new().name(format!("writer-{writer}")).spawn(move || {
                    match &task.database {
                        Database::Postgres(url) | Database::PostgresWal(url) => {
                            postgres::write(&task, url)
                        }
                        Database::MySql(url) => mysql::write(&task, url),
                        Database::Sqlite(path) => sqlite::write(&task, path),
                    }
                })
            })
            .collect::<io::Result<_>>()?;
        Ok(Self { shared, threads })
    }

    /// Stops the writers after their current transactions.
    ///
    /// # Errors
    /// If a writer failed for a reason other than an injected fault.
    pub fn stop(mut self) -> io::Result<WriterStats> {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in std::mem::take(&mut self.threads) {
            thread.join().map_err(|_| io::Error::other("a writer panicked"))??;
        }
        Ok(WriterStats {
            rolled_back: self.shared.rolled_back.load(Ordering::Relaxed),
            broken: self.shared.broken.load(Ordering::Relaxed),
        })
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}
