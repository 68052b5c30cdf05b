//! Tells the locks that block deliveries from the brief locks of workers and handlers.
//!
//! No database records when a lock was taken, so a lock is watched until it ends or has lasted.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::Stall;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

pub(crate) const SEARCHING: &str = "looking for locks on deliveries";

/// A lock that lasts this long is reported.
pub(crate) const LASTING: Duration = Duration::from_secs(2);
/// Most locks are gone after this wait. Each further wait is twice as long.
const WAIT_FIRST: Duration = Duration::from_millis(4);
const REUSE_FOR: Duration = Duration::from_secs(5);

/// The latest search and its time. Pages, metrics and stall checks share it.
#[derive(Debug, Default)]
pub(crate) struct LockCache(Mutex<Option<(Instant, Vec<Stall>)>>);

impl LockCache {
    pub(crate) async fn get(
        &self,
        search: impl Future<Output = Result<Vec<Stall>>>,
    ) -> Result<Vec<Stall>> {
        let mut latest = self.0.lock().await;
        if let Some((_, locks)) = latest.as_ref().filter(|(at, _)| at.elapsed() < REUSE_FOR) {
            return Ok(locks.clone());
        }
        let locks = Box::pin(search).await?;
        *latest = Some((Instant::now(), locks.clone()));
        Ok(locks)
    }
}

/// Returns the locks that every call of `look` finds during `time`. Returns as soon as none is left.
pub(crate) async fn lasting<T: PartialEq, F: Future<Output = Result<Vec<T>>>>(
    time: Duration,
    look: impl Fn() -> F,
) -> Result<Vec<T>> {
    let mut locks = look().await?;
    let (started, mut wait) = (Instant::now(), WAIT_FIRST);
    while !locks.is_empty() && started.elapsed() < time {
        sleep(wait.min(time.saturating_sub(started.elapsed()))).await;
        let current = look().await?;
        locks.retain(|lock| current.contains(lock));
        wait *= 2;
    }
    Ok(locks)
}
