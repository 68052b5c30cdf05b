//! Renews the lifetime of batches that still have messages.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use super::family::Family;
use crate::barrier::{InternalTask, LAST_ACK_BEFORE};
use crate::error::Result;
use crate::message::Message;
use crate::publisher::PublishError;
use crate::store::delivery::{BatchBarrier, BatchCommand, BatchStore};

/// A batch is renewed when it has this long left, so it stays usable through a shorter outage of all relays.
const RENEW_WITHIN: Duration = Duration::from_secs(3 * 86_400);
/// Acknowledgements stop before the expiry, and a task must not run into that either.
const TASKS_RENEW_WITHIN: Duration = LAST_ACK_BEFORE.saturating_add(Duration::from_secs(60));

/// A check that takes longer than this has scanned a large backlog, and is not repeated for a while.
const CHECK_IS_SLOW: Duration = Duration::from_millis(250);
const SLOW_CHECKS_EVERY: Duration = Duration::from_secs(1_800);

/// A store's periodic check. It remembers when the next one is due.
#[derive(Debug, Default)]
pub struct Lifetimes(Mutex<Option<Instant>>);

impl Lifetimes {
    /// A sweep must not delete expired barriers unless this has just succeeded.
    pub async fn before_sweep(&self, store: &dyn BatchStore) -> Result<()> {
        let mut next = self.0.lock().await;
        let began = Instant::now();
        if *next <= Some(began) {
            let is_needed = !store.expiring(RENEW_WITHIN).await?.is_empty();
            if is_needed {
                renew(store).await?;
            }
            *next = (began.elapsed() > CHECK_IS_SLOW).then_some(began + SLOW_CHECKS_EVERY);
            if !is_needed {
                return Ok(());
            }
        }
        for (barrier, _) in
            store.expiring(Duration::ZERO).await?.iter().filter(|(_, is_open)| *is_open)
        {
            tracing::warn!(
                event = "barrier_expired",
                barrier,
                "an open barrier has expired without a continuation"
            );
        }
        Ok(())
    }
}

/// After a long outage, an internal task can run before the first sweep. This renews its batch in time.
pub async fn renew_for_task(store: &dyn BatchStore, task: &Message) -> Result<(), PublishError> {
    let id = match task.topic() {
        InternalTask::TOPIC => InternalTask::parse(task.body())
            .ok()
            .filter(|one| one.tenant.is_empty())
            .map(|one| one.barrier),
        // Each of these commands has one member, so a further query would slow them all down.
        "$sendoff.barrier.ack" => None,
        _ => {
            task.key().and_then(|key| key.strip_prefix(BatchCommand::KEY_PREFIX)).map(str::to_owned)
        }
    };
    let retry = |error: crate::Error| PublishError::failed(error.to_string());
    let found = store.barriers("", &BTreeSet::from_iter(id.as_deref())).await.map_err(retry)?;
    if found.values().any(|one| expires_within(one, TASKS_RENEW_WITHIN)) {
        renew(store).await.map_err(retry)?;
    }
    Ok(())
}

async fn renew(store: &dyn BatchStore) -> Result<()> {
    for batches in store.batches_with_messages().await?.chunks(BatchCommand::MEMBERS_MAX) {
        let ids = batches.iter().map(String::as_str).collect();
        let (family, mut due) = (Family::read(store, &ids).await?, BTreeSet::new());
        for id in ids {
            if family.upwards(id).next().is_some_and(|(_, own)| expires_within(own, RENEW_WITHIN)) {
                // A child must not outlive its parent.
                due.extend(family.upwards(id).map(|(id, _)| id));
            }
        }
        if !due.is_empty() {
            store.renew(&due).await?;
        }
    }
    Ok(())
}

fn expires_within(barrier: &BatchBarrier, time: Duration) -> bool {
    barrier.expires_in.is_some_and(|left| left <= time)
}
