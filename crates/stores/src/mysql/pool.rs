//! A few connections for one purpose, opened on demand.
//!
//! The driver's pool would reuse a connection whose call was cancelled or whose server became
//! read-only. This one closes them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sendoff_core::{Error, ErrorKind, Result};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use super::address::Address;
use super::connector::{Connector, Role, Session};
use super::options::MySqlOptions;
use super::sql;

/// A connection is checked this often, before use. The server may have closed it, and reads would
/// keep working on a primary that was demoted.
const CHECK_AFTER: Duration = Duration::from_millis(900);

#[derive(Debug)]
pub(super) struct Pool {
    pub(super) connector: Arc<Connector>,
    pub(super) address: Address,
    pub(super) options: MySqlOptions,
    /// The limit for each round trip, and for the wait for a connection.
    pub(super) timeout: Duration,
    role: Role,
    idle: Mutex<Vec<Session>>,
    permits: Arc<Semaphore>,
}

impl Pool {
    pub(super) fn new(
        connector: &Arc<Connector>,
        role: Role,
        timeout: Duration,
        size: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            connector: Arc::clone(connector),
            address: connector.address.clone(),
            options: connector.options.clone(),
            timeout,
            role,
            idle: Mutex::default(),
            permits: Arc::new(Semaphore::new(size)),
        })
    }

    /// Waits until a connection may be used, then reuses or opens one.
    pub(super) async fn checkout(
        &self,
        operation: &'static str,
    ) -> Result<(Session, OwnedSemaphorePermit)> {
        let permit = timeout(self.timeout, Arc::clone(&self.permits).acquire_owned()).await;
        let permit = permit.ok().and_then(Result::ok).ok_or_else(|| self.timed_out(operation))?;
        let session = match self.reuse().await {
            Some(session) => session,
            None => self.connect(operation).await?,
        };
        Ok((session, permit))
    }

    async fn reuse(&self) -> Option<Session> {
        let mut session = self.idle().pop()?;
        let Session { conn, origin, checked } = &mut session;
        if checked.elapsed() < CHECK_AFTER && !origin.replaced.is_cancelled() {
            return Some(session);
        }
        let check = Box::pin(origin.server.is_still_primary(conn));
        if let Ok(true) = self.connector.watch(origin, self.options.connect_timeout, check).await {
            *checked = Instant::now();
            return Some(session);
        }
        self.clear();
        None
    }

    pub(super) async fn connect(&self, operation: &'static str) -> Result<Session> {
        let setup = sql::session(self.lock_wait());
        Box::pin(self.connector.connect(operation, self.role, &setup)).await
    }

    /// The wait for a lock, which ends before the round trip times out.
    pub(super) fn lock_wait(&self) -> Duration {
        self.timeout.min(Duration::from_secs(60)) / 2
    }

    /// Keeps a connection unless its server is read-only: next time the address may lead elsewhere.
    pub(super) fn put(&self, session: Session) {
        if session.origin.server.is_writable() {
            self.idle().push(session);
        }
    }

    /// Closes the idle connections, so that the next call resolves the address again.
    pub(super) fn clear(&self) {
        self.idle().clear();
    }

    pub(super) fn timed_out(&self, operation: &'static str) -> Error {
        Error::new(ErrorKind::Timeout, operation)
            .subject(self.address.as_str())
            .detail(format!("no response within {:?}", self.timeout))
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Session>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
