//! Tells the workers of all processes that a relay has made deliveries.
//!
//! The notification has a transaction of its own, which writes nothing and never waits for the disk.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::Result;
use tokio::sync::{Mutex, Semaphore};

use super::pool::Pool;
use super::session::{Connector, Use};
use super::sql;
use super::wake_ups::FANNED_OUT;
use crate::connections::Priority;

const OPERATION: &str = "waking workers";

/// The least time between notifications, since each makes every worker poll.
const SPACING: Duration = Duration::from_millis(50);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);
/// The application's own notifications may hold the queue's lock, and other calls need the connection.
const LOCK_WAIT: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(super) struct Announcer {
    is_enabled: bool,
    pool: Arc<Mutex<Pool>>,
    /// The place of the one notification that may wait behind the running one.
    next: Arc<Semaphore>,
}

impl Announcer {
    pub(super) fn new(connector: &Arc<Connector>) -> Self {
        Self {
            is_enabled: connector.options().listen,
            pool: Arc::new(Mutex::new(Pool::new(connector, Use::Relay, Priority::Work))),
            next: Arc::new(Semaphore::new(1)),
        }
    }

    /// Notifies in the background.
    pub(super) fn announce(&self) {
        if !self.is_enabled {
            return;
        }
        let Ok(place) = Arc::clone(&self.next).try_acquire_owned() else { return };

        let pool = Arc::clone(&self.pool);
        tokio::spawn(async move {
            let pool = pool.lock().await;
            drop(place);

            let mut pause = SPACING;
            if let Err(error) = pool.bounded(OPERATION, notify(&pool)).await {
                tracing::debug!(%error, "failed to wake the workers; relying on polling");
                pause = PAUSE_AFTER_FAILURE;
            }
            tokio::time::sleep(pause).await;
        });
    }
}

async fn notify(pool: &Pool) -> Result<()> {
    let checkout = pool.checkout(OPERATION).await?;
    let schema = checkout.schema().as_str();

    let result = checkout
        .query_within(
            LOCK_WAIT,
            checkout.query_unprepared(sql::NOTIFY_IF_ROOM, &[&schema, &FANNED_OUT]),
        )
        .await;
    let result = result.map(drop).map_err(|error| checkout.failed(error));

    // The transaction has ended either way.
    checkout.keep();
    result
}
