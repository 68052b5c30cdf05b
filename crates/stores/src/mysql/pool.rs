//! One kind of call's access to the store's connections, with its timeouts and priority.
//!
//! The driver's pool would reuse a connection whose call was cancelled or whose server became
//! read-only. This one closes them.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::{Error, ErrorKind, Result};
use tokio::time::{Instant, sleep_until};

use super::address::Address;
use super::connector::{Connector, Role, Session};
use super::options::MySqlOptions;
use super::sql;
use crate::connections::{Priority, Slot};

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
    lock_wait: Duration,
    role: Role,
    priority: Priority,
}

impl Pool {
    pub(super) fn new(
        connector: &Arc<Connector>,
        role: Role,
        timeout: Duration,
        priority: Priority,
    ) -> Self {
        Self {
            connector: Arc::clone(connector),
            address: connector.address.clone(),
            options: connector.options.clone(),
            timeout,
            lock_wait: timeout.min(Duration::from_secs(60)) / 2,
            role,
            priority,
        }
    }

    pub(super) fn with_lock_wait(self, lock_wait: Duration) -> Self {
        Self { lock_wait, ..self }
    }

    /// Waits until a connection may be used, then reuses or opens one.
    pub(super) async fn checkout(
        &self,
        operation: &'static str,
    ) -> Result<(Session, Slot<Session>)> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let rank = |session: &Session| u8::from(session.lock_wait == self.lock_wait);
            let open = || self.connect(operation);
            let give_up = async {
                sleep_until(deadline).await;
                self.timed_out(operation)
            };
            let (mut session, slot) =
                self.connector.connections.acquire(self.priority, rank, open, give_up).await?;
            if self.is_usable(&mut session).await {
                return Ok((session, slot));
            }
            self.clear();
        }
    }

    async fn is_usable(&self, session: &mut Session) -> bool {
        let Session { conn, origin, checked, .. } = session;
        if checked.elapsed() < CHECK_AFTER && !origin.replaced.is_cancelled() {
            return self.role == Role::Any || origin.server.is_writable();
        }
        let check = Box::pin(origin.server.is_still_primary(conn));
        let answer = self.connector.watch(origin, self.options.connect_timeout, check).await;
        *checked = Instant::now();
        matches!(answer, Ok(true))
    }

    pub(super) async fn connect(&self, operation: &'static str) -> Result<Session> {
        let setup = sql::session(self.lock_wait);
        let session = Box::pin(self.connector.connect(operation, self.role, &setup)).await?;
        Ok(Session { lock_wait: self.lock_wait, ..session })
    }

    /// The wait for a lock, which ends before the round trip times out.
    pub(super) fn lock_wait(&self) -> Duration {
        self.lock_wait
    }

    /// Closes the idle connections, so that the next call resolves the address again.
    pub(super) fn clear(&self) {
        self.connector.connections.clear();
    }

    pub(super) fn timed_out(&self, operation: &'static str) -> Error {
        Error::new(ErrorKind::Timeout, operation)
            .subject(self.address.as_str())
            .detail(format!("no response within {:?}", self.timeout))
    }
}
