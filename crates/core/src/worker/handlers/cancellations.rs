//! Notices that a batch was cancelled after this worker claimed its members.
//!
//! The state is read rather than pushed, so a lost connection cannot lose a signal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::barrier::members::{KNOWN_WITHIN, cancellations};
use crate::store::delivery::{BatchMember, BatchStore, Cancellation, Membership};

/// How often the batch of a running member is checked.
const ABORT_CHECK_EVERY: Duration = Duration::from_secs(1);
const READ_WITHIN: Duration = Duration::from_secs(5);

/// All of a worker's handlers share each read.
#[derive(Default)]
pub(in crate::worker) struct Cancellations {
    /// The batches for the next read.
    wanted: Mutex<BTreeSet<String>>,
    /// Each batch's state, and when its read began.
    known: tokio::sync::Mutex<BTreeMap<String, (Instant, Option<Cancellation>)>>,
}

impl Cancellations {
    pub(in crate::worker) async fn is_cancelled(
        &self,
        store: &dyn BatchStore,
        batch: &str,
    ) -> bool {
        self.of_batch(store, batch, KNOWN_WITHIN).await.is_some()
    }

    /// Completes once the batch is aborted, and lists the messages that were `undecided` at their claim.
    pub(in crate::worker) async fn aborted(
        &self,
        store: &dyn BatchStore,
        batch: &str,
        undecided: &[BatchMember],
    ) {
        loop {
            sleep(ABORT_CHECK_EVERY).await;
            if self.of_batch(store, batch, ABORT_CHECK_EVERY).await == Some(Cancellation::Abort)
                && are_listed(store, undecided).await
            {
                return;
            }
        }
    }

    async fn of_batch(
        &self,
        store: &dyn BatchStore,
        batch: &str,
        age_max: Duration,
    ) -> Option<Cancellation> {
        let asked_at = Instant::now();
        self.wanted().insert(batch.to_owned());

        let mut known = self.known.lock().await;
        if known.get(batch).is_none_or(|(at, _)| *at + age_max <= asked_at) {
            let began = Instant::now();
            let wanted = std::mem::take(&mut *self.wanted());
            let ids = wanted.iter().map(String::as_str).chain([batch]).collect();
            // The worker's other calls report an outage. Until it ends, the state at the claim holds.
            let found = timeout(READ_WITHIN, cancellations(store, &ids)).await;
            let found = found.ok().and_then(Result::ok).unwrap_or_default();
            known.retain(|_, (at, _)| *at + ABORT_CHECK_EVERY > began);
            known.extend(ids.iter().map(|&id| (id.to_owned(), (began, found.get(id).copied()))));
        }
        known.get(batch)?.1
    }

    fn wanted(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A message that only has a forwarded header must not get its batch's signal.
async fn are_listed(store: &dyn BatchStore, members: &[BatchMember]) -> bool {
    let members = Vec::from_iter(members);
    let Ok(Ok(memberships)) = timeout(READ_WITHIN, store.memberships(&members)).await else {
        return false;
    };
    memberships.iter().all(|membership| *membership == Membership::Listed)
}
