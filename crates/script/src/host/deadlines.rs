//! Holds back a barrier's deadline until its tenant's earlier events are handled.
//!
//! Any of them may be an answer, and a host that was down or behind reaches the deadline first.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::barrier::{BarrierState, DEADLINE_WAIT_MAX, InternalTask, TaskKind};
use sendoff_core::step::StepStore;
use sendoff_core::store::{MessageFilter, MessageStatus, OutboxStore, Place};
use sendoff_core::time::Timestamp;
use sendoff_core::{Message, PublishError, Publisher, Result};
use tokio::time::Instant;

use crate::topic::{self, Kind};

/// How long one run scans the outbox. The next one continues from there.
const SCAN_TIME: Duration = Duration::from_secs(1);
const SCAN_ROWS: u32 = 10_000;
/// Beyond this many waiting deadlines, their scans start over.
const WAITS_MAX: usize = 20_000;

/// Runs the internal tasks of the host's relay.
#[derive(Debug)]
pub(super) struct Deadlines {
    outbox: Arc<dyn OutboxStore>,
    steps: Arc<dyn StepStore>,
    /// By the task's message id.
    waits: Mutex<HashMap<String, Wait>>,
}

#[derive(Debug)]
struct Wait {
    since: Instant,
    /// The unfinished scans. They are in seq order, so they see a message whatever its state.
    scans: Vec<MessageFilter>,
}

impl Wait {
    fn new(tenant: &str) -> Self {
        let mut exact = MessageFilter::default();
        exact.scan_max = SCAN_ROWS;
        let mut below = exact.clone();
        exact.topic = Some(tenant.to_owned());
        below.topics = format!("{tenant}.>").parse().ok();
        Self { since: Instant::now(), scans: vec![exact, below] }
    }
}

impl Deadlines {
    pub(super) fn new(outbox: &Arc<dyn OutboxStore>, steps: &Arc<dyn StepStore>) -> Self {
        Self { outbox: Arc::clone(outbox), steps: Arc::clone(steps), waits: Mutex::default() }
    }

    fn waits(&self) -> MutexGuard<'_, HashMap<String, Wait>> {
        self.waits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn may_close(&self, task: &InternalTask, wait: &mut Wait) -> Result<bool> {
        let (Some(admin), Ok(id)) = (self.steps.outbox_admin(), task.id()) else { return Ok(true) };
        let status = self.steps.snapshot().await?.barrier_status(&id).await?;
        let open = status.filter(|status| status.state == BarrierState::Open);
        let Some(deadline) = open.and_then(|status| status.deadline_at) else { return Ok(true) };
        let until = Instant::now() + SCAN_TIME;
        while let Some(filter) = wait.scans.last_mut() {
            if Instant::now() > until {
                return Ok(false);
            }
            let page = admin.browse(filter).await?;
            let events = || page.messages.iter().map(|listed| &listed.status);
            if events().any(|event| holds_back(event, deadline, wait.since.elapsed())) {
                return Ok(false);
            }
            match page.next.clone() {
                Some(next) if events().all(|event| event.sent_at <= Some(deadline)) => {
                    filter.continue_after(next);
                }
                _ => drop(wait.scans.pop()),
            }
        }
        Ok(true)
    }
}

#[async_trait]
impl Publisher for Deadlines {
    fn address(&self) -> &str {
        self.outbox.address()
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        if let Ok(task) = InternalTask::parse(message.body())
            && task.act == TaskKind::Deadline
            && !task.tenant.is_empty()
        {
            let known = self.waits().remove(message.id());
            let mut wait = known.unwrap_or_else(|| Wait::new(&task.tenant));
            let may_close = self.may_close(&task, &mut wait).await;
            if !may_close.map_err(|error| PublishError::failed(error.to_string()))? {
                let mut waits = self.waits();
                if waits.len() >= WAITS_MAX {
                    waits.clear();
                }
                waits.insert(message.id().to_owned(), wait);
                return Err(task.postponed("waits for events that were sent before its deadline"));
            }
        }
        self.outbox.attend(message).await
    }
}

fn holds_back(event: &MessageStatus, deadline: Timestamp, waited: Duration) -> bool {
    let runs_script =
        matches!(topic::kind_of(&event.topic).1, Kind::Script(_) | Kind::Object | Kind::Foreign);
    let is_stuck = event.last_error.is_some() || event.place == Place::Paused;
    runs_script
        && event.sent_at.max(event.due_at) <= Some(deadline)
        // A held event is decided by the earlier one that holds it.
        && !matches!(event.place, Place::Quarantined | Place::Held)
        && (!is_stuck || waited < DEADLINE_WAIT_MAX)
}
