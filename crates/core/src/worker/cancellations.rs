//! Notices that a batch was cancelled after this worker claimed its members.
//!
//! The state is read rather than pushed, so a lost connection cannot lose a signal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::barrier::members::cancellations;
use crate::store::delivery::{BatchStore, Cancellation};

/// A member starts only if its batch was not cancelled this long before.
pub(super) const KNOWN_WITHIN: Duration = Duration::from_millis(50);
/// How often the batch of a running member is checked.
const ABORT_CHECK_EVERY: Duration = Duration::from_secs(1);
const READ_WITHIN: Duration = Duration::from_secs(5);

/// All of a worker's handlers share each read.
#[derive(Default)]
pub(super) struct Cancellations {
    /// The batches for the next read.
    wanted: Mutex<BTreeSet<String>>,
    /// Each batch's state, and when its read began.
    known: tokio::sync::Mutex<BTreeMap<String, (Instant, Option<Cancellation>)>>,
}

impl Cancellations {
    /// Whether any of these batches is cancelled.
    pub(super) async fn is_cancelled(
        &self,
        store: &dyn BatchStore,
        batches: &BTreeSet<String>,
    ) -> bool {
        self.strongest(store, batches, KNOWN_WITHIN).await.is_some()
    }

    /// Completes once one of these batches is aborted.
    pub(super) async fn aborted(&self, store: &dyn BatchStore, batches: &BTreeSet<String>) {
        loop {
            sleep(ABORT_CHECK_EVERY).await;
            if self.strongest(store, batches, ABORT_CHECK_EVERY).await == Some(Cancellation::Abort)
            {
                return;
            }
        }
    }

    async fn strongest(
        &self,
        store: &dyn BatchStore,
        batches: &BTreeSet<String>,
        age_max: Duration,
    ) -> Option<Cancellation> {
        let asked_at = Instant::now();
        self.wanted().extend(batches.iter().cloned());
        let mut known = self.known.lock().await;
        if batches.iter().any(|id| known.get(id).is_none_or(|(at, _)| *at + age_max <= asked_at)) {
            let (began, wanted) = (Instant::now(), std::mem::take(&mut *self.wanted()));
            let ids = wanted.union(batches).map(String::as_str).collect();
            // The worker's other calls report an outage. Until it ends, the state at the claim holds.
            let found = timeout(READ_WITHIN, cancellations(store, &ids)).await;
            let found = found.ok().and_then(Result::ok).unwrap_or_default();
            known.retain(|_, (at, _)| *at + ABORT_CHECK_EVERY > began);
            known.extend(ids.iter().map(|&id| (id.to_owned(), (began, found.get(id).copied()))));
        }
        batches.iter().filter_map(|id| known.get(id)?.1).max()
    }

    fn wanted(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
