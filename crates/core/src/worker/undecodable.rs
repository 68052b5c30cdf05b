//! Tries a body again after a deploy, since the next version of its handler may decode it.
//!
//! The delivery is requeued once the worker that quarantined it is gone. During a rolling deploy,
//! another old replica may then quarantine it again. That replica goes too, so a new one gets the last try.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::revive;
use super::setup::Setup;
use crate::error::Result;
use crate::store::delivery::{DeliveryRow, Transition};
use crate::store::{FailedAttempt, QuarantineReason, Undecodable};

/// Enough for a deploy of twenty replicas in which every old replica gets a try.
const REQUEUES_MAX: u32 = 25;
/// Finds the deliveries of a worker that came and went between two checks.
const SEARCH_EVERY: Duration = Duration::from_secs(300);

/// What to store with this worker's failure to decode the delivery. An operator's retry resets the count.
pub(super) fn record(setup: &Setup, row: &DeliveryRow) -> Undecodable {
    let latest = row.failures.iter().find_map(|failure| failure.undecodable.as_ref());
    let requeues = latest.filter(|one| one.worker.is_none()).map_or(0, |one| one.requeues);
    Undecodable { worker: Some(setup.id.to_string()), requeues }
}

/// Searches the quarantine when the set of workers changes. A large quarantine is too costly to search at every check.
#[derive(Default)]
pub(super) struct DeployWatch {
    /// The time of the last search, and the workers that were running then.
    searched: Option<(Instant, BTreeSet<String>)>,
}

impl DeployWatch {
    pub(super) async fn check(
        &mut self,
        setup: &Setup,
        mut workers: BTreeSet<String>,
    ) -> Result<()> {
        workers.insert(setup.id.to_string());
        if self
            .searched
            .as_ref()
            .is_some_and(|(at, known)| *known == workers && at.elapsed() < SEARCH_EVERY)
        {
            return Ok(());
        }
        revive::search(setup, &|row| another_try(setup, row, &workers)).await?;
        self.searched = Some((Instant::now(), workers));
        Ok(())
    }
}

fn another_try(setup: &Setup, row: &DeliveryRow, workers: &BTreeSet<String>) -> Option<Transition> {
    let latest = row.failures.first()?;
    let Undecodable { worker, requeues } = latest.undecodable.as_deref()?;
    // A batch has already counted its member as failed, and a member does not block its key.
    let is_final = row.member.is_some()
        || *requeues >= REQUEUES_MAX
        || row.reason.as_deref() != Some(QuarantineReason::Permanent.as_str());
    if is_final || workers.contains(worker.as_ref()?) {
        return None;
    }
    let undecodable = Some(Box::new(Undecodable { worker: None, requeues: requeues + 1 }));
    revive::transition(setup, row, Some(FailedAttempt { undecodable, ..latest.clone() }))
}
