//! A few connections for one purpose, opened on demand.
//!
//! The driver's pool would reuse a connection whose call was cancelled or whose server became
//! read-only. This one closes them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use sendoff_core::{Error, ErrorKind, Result};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::address::Address;
use super::connection::Connection;
use super::error::from_driver;
use super::options::MySqlOptions;
use super::sql;

/// A connection that was idle for this long is checked before use: the server may have closed it.
const PING_AFTER: Duration = Duration::from_millis(900);

#[derive(Debug)]
pub(super) struct Pool {
    pub(super) address: Address,
    pub(super) options: MySqlOptions,
    /// The limit for each round trip, and for the wait for a connection.
    pub(super) timeout: Duration,
    idle: Mutex<Vec<(Conn, Instant)>>,
    permits: Arc<Semaphore>,
}

impl Pool {
    pub(super) fn new(
        address: &Address,
        options: &MySqlOptions,
        timeout: Duration,
        size: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            address: address.clone(),
            options: options.clone(),
            timeout,
            idle: Mutex::default(),
            permits: Arc::new(Semaphore::new(size)),
        })
    }

    /// Checks out a connection. Its errors name `operation`.
    pub(super) async fn get(self: &Arc<Self>, operation: &'static str) -> Result<Connection> {
        let permit = timeout(self.timeout, Arc::clone(&self.permits).acquire_owned()).await;
        let permit = permit.ok().and_then(Result::ok).ok_or_else(|| self.timed_out(operation))?;
        let conn = match self.reuse().await {
            Some(conn) => conn,
            None => self.connect(operation).await?,
        };
        Ok(Connection::new(Arc::clone(self), conn, operation, Some(permit)))
    }

    /// Opens a connection that is closed after use, for callers that change its session.
    pub(super) async fn dedicated(self: &Arc<Self>, operation: &'static str) -> Result<Connection> {
        Ok(Connection::new(Arc::clone(self), self.connect(operation).await?, operation, None))
    }

    async fn reuse(&self) -> Option<Conn> {
        let (mut conn, since) = self.idle().pop()?;
        let limit = self.options.connect_timeout;
        if since.elapsed() < PING_AFTER || matches!(timeout(limit, conn.ping()).await, Ok(Ok(()))) {
            return Some(conn);
        }
        self.clear();
        None
    }

    async fn connect(&self, operation: &'static str) -> Result<Conn> {
        let connect = Box::pin(async {
            let mut conn = self.address.connect().await?;
            conn.query_drop(sql::session(self.lock_wait())).await?;
            Ok(conn)
        });
        match timeout(self.options.connect_timeout, connect).await {
            Ok(result) => {
                result.map_err(|error| from_driver(operation, self.address.as_str(), error))
            }
            Err(_) => Err(Error::new(ErrorKind::Unreachable, operation)
                .subject(self.address.as_str())
                .detail(format!("no connection within {:?}", self.options.connect_timeout))),
        }
    }

    /// The wait for a lock, which ends before the round trip times out.
    pub(super) fn lock_wait(&self) -> Duration {
        self.timeout.min(Duration::from_secs(60)) / 2
    }

    pub(super) fn put(&self, conn: Conn) {
        self.idle().push((conn, Instant::now()));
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

    fn idle(&self) -> MutexGuard<'_, Vec<(Conn, Instant)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
