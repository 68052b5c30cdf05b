//! Holds back a barrier's deadline until subscribers have handled the earlier messages, as the script
//! host does for its tenants. `barrier::members::deadline` decides which messages count.

use std::collections::HashMap;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::barrier::members::deadline::{Answers, Backlog};
use crate::barrier::{DEADLINE_WAIT_MAX, InternalTask};
use crate::error::Result;
use crate::message::Message;
use crate::publisher::PublishError;
use crate::store::delivery::{DeliveryStore, Subscribers};

/// Beyond this many waiting deadlines, further ones do not wait.
const WAITS_MAX: usize = 100_000;
/// Below the relay's default timeout for a task.
const READ_WITHIN: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct Deadlines {
    /// By the id of the task's message.
    waits: Mutex<HashMap<String, Wait>>,
    /// All deadlines share one read. This has its result, and when to read again.
    latest: Mutex<(Backlog, Option<Instant>)>,
}

#[derive(Clone)]
struct Wait {
    since: Instant,
    /// Read once, and only if there are earlier messages.
    answers: Option<Answers>,
}

impl Deadlines {
    pub(super) async fn check(
        &self,
        store: &dyn DeliveryStore,
        all: &Subscribers,
        task: &InternalTask,
        message: &Message,
    ) -> Result<(), PublishError> {
        let Ok(id) = task.id() else { return Ok(()) };
        let Some(mut wait) = self.wait_of(message.id()).await else {
            tracing::warn!(
                event = "deadline_wait_ended",
                barrier = task.barrier,
                "the deadline no longer waits for subscribers to handle earlier messages"
            );
            return Ok(());
        };
        let (deadline, limit) =
            (message.due_at().unwrap_or_default(), Instant::now() + READ_WITHIN);
        let is_clear = |backlog: &Backlog, wait: &Wait| {
            let answers = wait.answers.as_ref().unwrap_or(&Answers::Any);
            backlog.at >= deadline && backlog.awaited(&id, deadline, answers).is_none()
        };
        let mut latest = self.latest.lock().await;
        let began = Instant::now();
        if !is_clear(&latest.0, &wait) && latest.1 <= Some(began) {
            if let Some(backlog) = read(limit, Backlog::read(store, all)).await {
                latest.0 = backlog;
            }
            // The read scans the backlog, and must not crowd out the work on it.
            latest.1 = Some(began + began.elapsed() * 10);
        }
        if let Some(batches) = store.batches()
            && wait.answers.is_none()
            && latest.0.at >= deadline
            && !is_clear(&latest.0, &wait)
        {
            wait.answers = read(limit, Answers::read(batches, all, &id)).await;
        }
        let mut waits = self.waits.lock().await;
        if is_clear(&latest.0, &wait) {
            waits.remove(message.id());
            return Ok(());
        }
        waits.insert(message.id().to_owned(), wait);
        Err(task.postponed("waits for messages that were sent before its deadline"))
    }

    /// `None` if the task may wait no longer.
    async fn wait_of(&self, id: &str) -> Option<Wait> {
        let mut waits = self.waits.lock().await;
        if waits.len() >= WAITS_MAX && !waits.contains_key(id) {
            waits.retain(|_, wait| wait.since.elapsed() < DEADLINE_WAIT_MAX * 2);
            if waits.len() >= WAITS_MAX {
                return None;
            }
        }
        let wait =
            waits.entry(id.to_owned()).or_insert(Wait { since: Instant::now(), answers: None });
        (wait.since.elapsed() < DEADLINE_WAIT_MAX).then(|| wait.clone())
    }
}

async fn read<T>(limit: Instant, query: impl Future<Output = Result<T>>) -> Option<T> {
    // Other deadlines' reads have used up this task's time.
    if Instant::now() >= limit {
        return None;
    }
    match timeout_at(limit, query).await {
        Ok(Ok(value)) => return Some(value),
        Ok(Err(error)) => {
            tracing::warn!(%error, "a deadline waits, because the backlog is unknown")
        }
        Err(_) => tracing::warn!("a deadline waits, because reading the backlog timed out"),
    }
    None
}
