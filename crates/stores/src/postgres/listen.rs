//! Receives wake-up notifications on one of the shared connections, which other calls keep using.
//! With `postgres.listen_url`, it has a connection of its own.
//!
//! The relay drops its wait at every poll, so a background task runs `LISTEN` and sends heartbeats.
//! When the connection closes, the task listens on another and wakes the relay once, because
//! notifications sent in the meantime were lost.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use sendoff_core::{Error, Result};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::error::{from_driver, timed_out};
use super::pool::Pool;
use super::session::{Connector, Session, Use};
use super::sql;
use super::wake_ups::WakeUps;
use crate::connections::Priority;

/// The delay after a failure, such as `LISTEN` on a standby.
const PAUSE: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(300);
/// How long `LISTEN` waits for an idle connection before it asks for one like any other call.
const IDLE_WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Listener {
    shared: Arc<Connector>,
    /// No other call uses this connector, so nothing else reports its failures.
    separate: OnceLock<Arc<Connector>>,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl Listener {
    pub(super) fn new(connector: &Arc<Connector>) -> Self {
        Self { shared: Arc::clone(connector), separate: OnceLock::new(), task: Mutex::default() }
    }

    /// Call this before the first wait.
    pub(super) fn connect_with(&self, connector: Connector) {
        self.separate.get_or_init(|| Arc::new(connector));
    }

    pub(super) fn connector(&self) -> &Arc<Connector> {
        self.separate.get().unwrap_or(&self.shared)
    }

    /// Starts to listen, unless that is turned off. A new connection counts as a notification.
    pub(super) fn wake_ups(&self) -> &WakeUps {
        let connector = self.connector();
        let is_separate = self.separate.get().is_some();

        let mut task = self.task.lock().unwrap_or_else(PoisonError::into_inner);
        // The task ends with the runtime that started it, and the caller may be on another.
        if connector.options().listen && task.as_ref().is_none_or(JoinHandle::is_finished) {
            *task = Some(tokio::spawn(keep_listening(Arc::clone(connector), is_separate)));
        }
        &connector.wake
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let task = self.task.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(task) = task.take() {
            task.abort();
        }
    }
}

async fn keep_listening(connector: Arc<Connector>, is_separate: bool) {
    let pool = Pool::new(&connector, Use::Notifications, Priority::Work);
    let mut next_warning = Instant::now();

    loop {
        let Err(error) = listen_once(&connector, &pool, is_separate).await else {
            tokio::time::sleep(PAUSE / 20).await;
            continue;
        };

        if is_separate && Instant::now() >= next_warning {
            tracing::warn!(%error, "cannot listen for wake-ups at postgres.listen_url; relying on polling");
            next_warning = Instant::now() + WARNING_INTERVAL;
        } else {
            tracing::debug!(%error, "not listening for wake-ups; relying on polling");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Listens until the connection closes.
async fn listen_once(connector: &Connector, pool: &Pool, is_separate: bool) -> Result<()> {
    const OPERATION: &str = "listening for wake-ups";
    if is_separate && !pool.read(OPERATION, sql::LACKS_SCHEMA, &[]).await?.is_empty() {
        let error = Error::invalid(OPERATION, "its database has no outbox");
        return Err(error.subject(connector.address()).advice("name the same database as `store`"));
    }

    // A waiting call makes the pool grow. Beside a locked table, that would happen in every worker at once.
    let _ = tokio::time::timeout(IDLE_WAIT_MAX, connector.connections.not_busy()).await;

    let listen = async {
        let mut checkout = pool.checkout(OPERATION).await?;
        let ended = if checkout.locals().is_none() { Some(checkout.listen().await?) } else { None };
        checkout.keep();
        Ok(ended)
    };
    let Some(ended) = pool.bounded(OPERATION, listen).await? else {
        tracing::warn!(
            store = connector.address(),
            "wake-ups do not work through a pooler in transaction mode; relying on polling. Set \
             postgres.listen_url to the server's own address, postgres.pooler = \"session\" if \
             that is its mode, or postgres.listen = \"off\" to silence this warning"
        );
        return std::future::pending().await;
    };
    connector.wake.wake_all();

    let heartbeat = connector.options().heartbeat;
    while tokio::time::timeout(heartbeat, ended.cancelled()).await.is_err() {
        // If other calls keep using the connection, they notice a failure.
        if let Some(checkout) = pool.listening(OPERATION, heartbeat / 2) {
            pool.bounded(OPERATION, checkout.command(sql::HEARTBEAT)).await?;
            checkout.keep();
        }
    }
    Ok(())
}

/// Runs a statement without parameters, within `answer_timeout`.
pub(super) async fn ask(
    connector: &Connector,
    session: &Session,
    operation: &'static str,
    statement: &str,
) -> Result<()> {
    let limit = connector.options().answer_timeout;
    let address = connector.address();
    tokio::time::timeout(limit, session.client().batch_execute(statement))
        .await
        .map_err(|_| timed_out(operation, address, limit))?
        .map_err(|error| from_driver(operation, address, error))
}
