//! The store's handle: its connections, and the state that it keeps between calls.

use std::sync::atomic::{AtomicBool, AtomicI64};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::barrier::KeySource;

use super::connector::{Connector, Role};
use super::delivery::Pools;
use super::options::MySqlOptions;
use super::pool::Pool;
use crate::connections::Priority;
use crate::sql::delivery::Deliveries;
use crate::sql::dialect::Dialect;
use crate::sql::locks::LockCache;

/// How long a stall check waits for a lock before it reports it.
const CHECK_LOCK_WAIT: Duration = Duration::from_secs(1);

/// An outbox in a MySQL or MariaDB database, for relays and operators.
#[derive(Debug)]
pub struct MySqlStore {
    pub(super) fetches: Arc<Pool>,
    pub(super) writes: Arc<Pool>,
    pub(super) leases: Arc<Pool>,
    pub(super) claims: Arc<Pool>,
    pub(super) checks: Arc<Pool>,
    pub(super) admin: Arc<Pool>,
    pub(super) held_cursor: AtomicI64,
    pub(super) key_cursor: Cursor,
    pub(super) oldest_key_cursor: Cursor,
    pub(super) blocker_cursor: Cursor,
    pub(super) keys: Option<Arc<dyn KeySource>>,
    pub(super) deliveries: Arc<Deliveries>,
    pub(super) locks: LockCache,
    pub(super) barrier_cursor: AtomicI64,
    /// The next fetch reads each lane separately.
    pub(super) has_quiet_lane: AtomicBool,
}

impl MySqlStore {
    /// Creates a store for `mysql://user:password@host:3306/database`. It connects on first use.
    ///
    /// With several hosts, separated by commas, it uses the one that is writable. Credentials that
    /// the URL leaves out come from `~/.my.cnf` and `MYSQL_PWD`.
    ///
    /// | Parameter | Meaning |
    /// | --- | --- |
    /// | `ssl-mode` | `disabled`, `preferred` (the default), `required`, `verify_ca` or `verify_identity` |
    /// | `ssl-ca` | A PEM file of trusted certificates. Implies `verify_identity` |
    /// | `ssl-crl` | A PEM file of revocation lists |
    /// | `ssl-cert`, `ssl-key` | PEM files of the client's certificate and key |
    /// | `socket` | A Unix socket to use instead of TCP |
    /// | `defaults-file` | An option file for everything that the URL leaves out |
    /// | `enable-cleartext-plugin` | `true` sends the password as it is, for IAM, LDAP or PAM |
    /// | `single-writer` | `true` confirms that all programs use one node of a multi-primary cluster |
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if the URL is malformed.
    pub fn open(url: &str, options: &MySqlOptions) -> Result<Self> {
        Ok(Self::of(&Connector::new(url, options)?))
    }

    pub(super) fn of(connector: &Arc<Connector>) -> Self {
        let options = &connector.options;
        let pool = |role, timeout, priority| Pool::new(connector, role, timeout, priority);
        let relay = |priority| Arc::new(pool(Role::Primary, options.query_timeout, priority));
        let checks = pool(Role::Any, options.query_timeout, Priority::Urgent);
        let admin = Arc::new(pool(Role::Any, options.admin_timeout, Priority::Admin));
        let pools = Pools { work: relay(Priority::Work), inspect: Arc::clone(&admin) };
        Self {
            locks: LockCache::default(),
            deliveries: Deliveries::new(Dialect::MySql, pools, Arc::default()),
            fetches: relay(Priority::Work),
            writes: relay(Priority::Work),
            leases: relay(Priority::Urgent),
            claims: relay(Priority::Claim),
            checks: Arc::new(checks.with_lock_wait(CHECK_LOCK_WAIT)),
            admin,
            held_cursor: AtomicI64::new(-1),
            key_cursor: Cursor::default(),
            oldest_key_cursor: Cursor::default(),
            blocker_cursor: Cursor::default(),
            keys: None,
            barrier_cursor: AtomicI64::new(0),
            has_quiet_lane: AtomicBool::new(false),
        }
    }

    /// Sets the source for barriers whose probe is a key prefix.
    #[must_use]
    pub fn with_key_source(mut self, source: Arc<dyn KeySource>) -> Self {
        self.keys = Some(source);
        self
    }
}

/// Where a scan goes on, so that rows which have to stay do not hide later ones.
#[derive(Debug, Default)]
pub(super) struct Cursor(Mutex<(i64, i64)>);

impl Cursor {
    pub(super) fn replace(&self, next: (i64, i64)) -> (i64, i64) {
        std::mem::replace(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), next)
    }
}
