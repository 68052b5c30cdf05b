//! Holds back a barrier's deadline until subscribers have handled the earlier messages, as the script
//! host does for its tenants. Any of them may be an answer. A batch's members are the work that a
//! deadline limits, so it waits only for their reports.

use std::collections::HashMap;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::barrier::{DEADLINE_WAIT_MAX, InternalTask};
use crate::error::Result;
use crate::message::Message;
use crate::publisher::PublishError;
use crate::store::delivery::{BatchAction, DeliveryStore, Subscribers};
use crate::time::Timestamp;

/// Beyond this many waiting deadlines, further ones do not wait.
const WAITS_MAX: usize = 100_000;
/// Below the relay's default timeout for a task.
const READ_WITHIN: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct Deadlines {
    /// Since when each task has waited, by its message's id.
    waits: Mutex<HashMap<String, Instant>>,
    /// All deadlines share one read: until when everything is handled, and when to read again.
    latest: Mutex<(Timestamp, Option<Instant>)>,
}

impl Deadlines {
    pub(super) async fn check(
        &self,
        store: &dyn DeliveryStore,
        all: &Subscribers,
        task: &InternalTask,
        message: &Message,
    ) -> Result<(), PublishError> {
        if !self.may_wait(message.id()).await {
            tracing::warn!(
                event = "deadline_wait_ended",
                barrier = task.barrier,
                "the deadline no longer waits for subscribers to handle earlier messages"
            );
        } else if !self.is_handled(store, all, message.due_at().unwrap_or_default()).await {
            return Err(task.postponed("waits for messages that were sent before its deadline"));
        } else {
            self.waits.lock().await.remove(message.id());
        }
        Ok(())
    }

    async fn may_wait(&self, id: &str) -> bool {
        let mut waits = self.waits.lock().await;
        if waits.len() >= WAITS_MAX && !waits.contains_key(id) {
            waits.retain(|_, since| since.elapsed() < DEADLINE_WAIT_MAX * 2);
            if waits.len() >= WAITS_MAX {
                return false;
            }
        }
        waits.entry(id.to_owned()).or_insert_with(Instant::now).elapsed() < DEADLINE_WAIT_MAX
    }

    async fn is_handled(
        &self,
        store: &dyn DeliveryStore,
        all: &Subscribers,
        deadline: Timestamp,
    ) -> bool {
        let mut latest = self.latest.lock().await;
        let began = Instant::now();
        if latest.0 < deadline && latest.1 <= Some(began) {
            match tokio::time::timeout(READ_WITHIN, handled_until(store, all)).await {
                Ok(Ok(until)) => latest.0 = until,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "a deadline waits, because the backlog is unknown")
                }
                Err(_) => tracing::warn!("a deadline waits, because reading the backlog timed out"),
            }
            // The read scans the backlog, and must not crowd out the work on it.
            latest.1 = Some(began + began.elapsed() * 10);
        }
        latest.0 >= deadline
    }
}

async fn handled_until(store: &dyn DeliveryStore, all: &Subscribers) -> Result<Timestamp> {
    let mut backlog = store.backlog(DEADLINE_WAIT_MAX).await?;
    backlog.retain(|topic, _| {
        topic.is_empty()
            || BatchAction::of(topic).is_some()
            || all.iter().any(|(name, _)| all.takes(name, topic))
    });
    Ok(backlog.into_values().min().unwrap_or_default())
}
