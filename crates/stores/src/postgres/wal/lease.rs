//! Leases the slot as an extra lane, and runs a session for its owner.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::{Ask, LaneLease, LeaseGrant, LeaseRequest, OutboxStore, RelayId};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::queue::LANE;
use super::session;
use super::shared::Shared;
use crate::postgres::lease::OPERATION;
use crate::postgres::sql::wal as sql;
use crate::sql::time::micros;

/// How long a session may take over its last checkpoint. The relay allows five seconds for leaving.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The slot's lease as a fraction of the relay's. Relays call at least three times per lease, so
/// a standby takes over within one. Overlapping owners can only cause duplicates.
const LEASE_FRACTION: f64 = 0.6;

pub(super) struct Owner {
    relay: RelayId,
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
}

pub(super) async fn lease(
    shared: &Arc<Shared>,
    owner: &mut Option<Owner>,
    request: &LeaseRequest,
) -> Result<LeaseGrant> {
    let (outbox, slot, relay) =
        (&shared.source.outbox, &shared.source.options.slot, request.relay.as_str());
    let is_ours = owner.as_ref().is_some_and(|owner| owner.relay == request.relay);
    let has_slot = |leases: &[LaneLease]| leases.iter().any(|lease| lease.lane == LANE);
    let leaves = request.ask == Ask::Leave || has_slot(&request.release);
    if leaves && is_ours {
        stop(shared, owner, STOP_TIMEOUT).await;
    }
    if leaves && !has_slot(&request.keep) {
        outbox.leases.read(OPERATION, sql::RELEASE, &[slot, &relay]).await?;
    }
    let mut lanes = request.clone();
    lanes.keep.retain(|lease| lease.lane != LANE);
    lanes.release.retain(|lease| lease.lane != LANE);
    let mut grant = outbox.lease(&lanes).await?;
    if leaves {
        return Ok(grant);
    }
    let acquires =
        request.ask == Ask::Share || (request.ask == Ask::All && !grant.lanes.is_empty());
    let ttl = micros(request.ttl.mul_f64(LEASE_FRACTION));
    let Some(leased) =
        outbox.leases.read(OPERATION, sql::LEASE, &[slot, &relay, &ttl, &acquires]).await?.pop()
    else {
        if is_ours {
            stop(shared, owner, Duration::ZERO).await;
        }
        return Ok(grant);
    };
    shared.queue().spills_all = request.ask == Ask::All || leased.get(0);
    if !is_ours || owner.as_ref().is_some_and(|owner| owner.task.is_finished()) {
        stop(shared, owner, Duration::ZERO).await;
        let (relay, stop) = (request.relay.clone(), CancellationToken::new());
        let task = tokio::spawn(session::run(Arc::clone(shared), relay.clone(), stop.clone()));
        *owner = Some(Owner { relay, stop, task: AbortOnDropHandle::new(task) });
    }
    grant.lanes.push(LaneLease { lane: LANE, epoch: shared.queue().renew(), floor: 0 });
    grant.share += 1;
    grant.lanes_total += 1;
    Ok(grant)
}

async fn stop(shared: &Shared, owner: &mut Option<Owner>, grace: Duration) {
    if let Some(Owner { stop, mut task, .. }) = owner.take() {
        stop.cancel();
        if timeout(grace, &mut task).await.is_err() {
            // It must have ended before the queue is cleared, or it could checkpoint an empty one.
            task.abort();
            drop(task.await);
        }
    }
    shared.queue().clear();
    shared.set_failure(None);
}
