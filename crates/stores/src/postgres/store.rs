//! The store's handle: its connections, and the state that it keeps between calls.

use std::collections::HashSet;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use sendoff_core::Result;
use sendoff_core::barrier::KeySource;

use super::lease::KeyCursor;
use super::listen::Listener;
use super::options::PostgresOptions;
use super::pool::Pool;
use super::session::{Connector, Use};
use super::{delivery, fetch, settle};
use crate::connections::Priority;
use crate::sql::delivery::Deliveries;
use crate::sql::locks::LockCache;

/// The most concurrent step snapshots. Each is a transaction that lasts as long as its script.
const SNAPSHOTS_MAX: usize = 16;
/// The most concurrent step commits.
const COMMITS_MAX: usize = 8;

/// An outbox in PostgreSQL 15 or later.
///
/// It connects on first use and reconnects as needed. Its calls share
/// [a few connections](Self::with_connections_max). A call that exceeds
/// [`PostgresOptions::answer_timeout`] (`desk_timeout` for admin calls) fails with
/// [`sendoff_core::ErrorKind::Timeout`]. A timed-out or cancelled call closes its connection, so it
/// leaves no transaction open.
///
/// ```no_run
/// use sendoff_core::store::OutboxAdmin;
/// use sendoff_stores::postgres::{PostgresOptions, PostgresStore};
/// # async fn example() -> sendoff_core::Result<()> {
/// let store = PostgresStore::new("postgres://shop@localhost/shop", PostgresOptions::default())?;
/// store.migrate().await?;
/// # Ok(()) }
/// ```
pub struct PostgresStore {
    pub(super) connector: Arc<Connector>,
    pub(super) fetches: Pool,
    pub(super) scans: Pool,
    pub(super) settles: Pool,
    pub(super) claims: Pool,
    pub(super) leases: Pool,
    pub(super) admin: Pool,
    /// For stall checks, which must run while other calls wait for a lock.
    pub(super) checks: Pool,
    pub(super) snapshots: Pool,
    pub(super) steps: Pool,
    pub(super) listener: Arc<Listener>,
    pub(super) cursor: Mutex<KeyCursor>,
    /// An idle poll since the last lease call found no held row, so the next call need not search for orphaned ones.
    pub(super) has_no_holds: AtomicBool,
    pub(super) barriers: Watchdog,
    pub(super) fetch_state: fetch::FetchState,
    pub(super) retention: settle::RetentionCache,
    pub(super) roots: fetch::RootsIndex,
    pub(super) keys: Option<Arc<dyn KeySource>>,
    pub(super) deliveries: Arc<Deliveries>,
    pub(super) locks: LockCache,
}

impl fmt::Debug for PostgresStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresStore")
            .field("address", &self.connector.address())
            .finish_non_exhaustive()
    }
}

impl PostgresStore {
    /// Creates a store from a libpq connection string: a URL or `key=value` pairs. As in libpq,
    /// `PG*` variables and the service and password files supply defaults. Connects on first use.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if the URL or an option is invalid. The message does
    /// not quote the URL.
    pub fn new(url: &str, options: PostgresOptions) -> Result<Self> {
        let connector = Arc::new(Connector::new(url, options)?);
        let listener = Arc::new(Listener::new(&connector));
        Ok(Self {
            fetches: Pool::new(&connector, Use::Relay, Priority::Work),
            scans: Pool::new(&connector, Use::Scan, Priority::Work),
            settles: Pool::new(&connector, Use::Relay, Priority::Work),
            claims: Pool::new(&connector, Use::Relay, Priority::Claim),
            leases: Pool::new(&connector, Use::Relay, Priority::Urgent),
            admin: Pool::new(&connector, Use::Admin, Priority::Admin),
            checks: Pool::new(&connector, Use::Admin, Priority::Urgent),
            snapshots: Pool::separate(&connector, Use::Admin, SNAPSHOTS_MAX),
            steps: Pool::separate(&connector, Use::Relay, COMMITS_MAX),
            cursor: Mutex::default(),
            has_no_holds: AtomicBool::new(false),
            barriers: Watchdog::default(),
            fetch_state: fetch::FetchState::default(),
            retention: settle::RetentionCache::default(),
            roots: fetch::RootsIndex::default(),
            keys: None,
            locks: LockCache::default(),
            deliveries: delivery::open(&connector, &listener),
            listener,
            connector,
        })
    }

    /// Limits the connections for relaying and admin calls. The store works with two, opens more
    /// while calls have to wait, and closes them when idle. Default 16; less than 2 counts as 2.
    ///
    /// Steps and scripts have connections of their own.
    #[must_use]
    pub fn with_connections_max(self, connections: usize) -> Self {
        self.connector.connections.set_max(connections);
        self
    }

    /// Sets the source for barrier probes that list keys by prefix. Without one, such a probe is
    /// skipped and logged at a deadline, and refused when run on demand.
    #[must_use]
    pub fn with_key_source(mut self, source: Arc<dyn KeySource>) -> Self {
        self.keys = Some(source);
        self
    }
}

/// The sweep cursor and the findings already logged.
#[derive(Debug, Default)]
pub(super) struct Watchdog(pub(super) Mutex<WatchdogState>);

#[derive(Debug, Default)]
pub(super) struct WatchdogState {
    pub(super) after: i64,
    pub(super) alarmed: HashSet<(i64, u32, String)>,
}
