//! Tries a body again after a deploy, since the next version of its handler may decode it.
//!
//! The delivery is requeued once the worker that quarantined it is gone. During a rolling deploy,
//! another old replica may then quarantine it again. That replica goes too, so a new one gets the last try.
//!
//! A requeue only at a worker's start would miss what the last old replica quarantines after the last new
//! one has started. So the failure records its worker, as an extra key in the delivery's `failures`.

use std::collections::BTreeSet;

use super::revive;
use crate::store::delivery::{DeliveryRow, Transition};
use crate::store::{FailedAttempt, QuarantineReason, Undecodable};
use crate::worker::setup::Setup;

/// Enough for a deploy of twenty replicas in which every old replica gets a try.
const REQUEUES_MAX: u32 = 25;

/// What to store with this worker's failure to decode the delivery. An operator's retry resets the count.
pub(in crate::worker) fn record(setup: &Setup, row: &DeliveryRow) -> Undecodable {
    let latest = row.failures.iter().find_map(|failure| failure.undecodable.as_ref());
    let requeues = latest.filter(|one| one.worker.is_none()).map_or(0, |one| one.requeues);
    Undecodable { worker: Some(setup.id.to_string()), requeues }
}

/// Requeues the delivery if the worker that could not decode it is not among these.
pub(in crate::worker) fn another_try(
    setup: &Setup,
    row: &DeliveryRow,
    workers: &BTreeSet<String>,
) -> Option<Transition> {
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

/// Whether the next deploy would requeue the delivery.
pub(in crate::worker) fn awaits_deploy(setup: &Setup, row: &DeliveryRow) -> bool {
    another_try(setup, row, &BTreeSet::new()).is_some()
}
