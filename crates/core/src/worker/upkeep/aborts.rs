//! Skips the deliveries of aborted messages that no worker has claimed, and ends the requests.
//!
//! A claim and a heartbeat each read the request too. So this only keeps a delivery that is retrying, paused,
//! quarantined or far back in a backlog from waiting for its turn.

use crate::error::Result;
use crate::store::delivery::{Abort, DeliveryRow, Stage, Subscribers, Transition, Wait};
use crate::worker::setup::Setup;

/// Small enough that workers hardly notice the write.
const PAGE: u32 = 200;
const PAGES_PER_STEP: usize = 5;

#[derive(Default)]
pub(super) struct AbortSweep {
    /// The id after which the next step continues.
    after_id: String,
}

impl AbortSweep {
    pub(super) async fn step(&mut self, setup: &Setup, registry: &Subscribers) -> Result<()> {
        let Some(store) = setup.deliveries.aborts() else { return Ok(()) };

        for _ in 0..PAGES_PER_STEP {
            let page = store.pending_aborts(&self.after_id, PAGE).await?;
            let last = page.get(PAGE as usize - 1);
            self.after_id = last.map(|abort| abort.names.id.clone()).unwrap_or_default();

            let (over, open): (Vec<_>, Vec<_>) = page.iter().partition(|abort| abort.is_over);
            let ids = Vec::from_iter(open.iter().map(|abort| abort.names.id.as_str()));
            let rows = store.aborted_deliveries(&ids).await?;
            let updates = rows.iter().filter_map(|row| Some(transition(row)?.of(row)));
            setup.deliveries.update(&Vec::from_iter(updates)).await?;

            let over = Vec::from_iter(over.into_iter().map(|one| (one, skipped_by(registry, one))));
            store.settle_aborts(&over).await?;

            if last.is_none() {
                break;
            }
        }
        Ok(())
    }
}

/// A deleted message gets no deliveries, so nothing else would record its outcomes.
fn skipped_by<'a>(registry: &'a Subscribers, abort: &'a Abort) -> Vec<&'a str> {
    if !abort.is_deleted {
        return Vec::new();
    }
    registry.deliveries(&abort.names).iter().map(|delivery| delivery.subscriber).collect()
}

/// A delivery whose handler has committed must not be called skipped, so it is left to its next claim.
fn transition(row: &DeliveryRow) -> Option<Transition> {
    match row.stage() {
        // This delivery holds its subscriber's pause, which the cancellation of one message must not end.
        Stage::Queued(Wait::Throttle(_)) if !row.is_due() => None,
        _ if !row.is_applied => Some(Transition::Skip),
        Stage::Quarantined => Some(Transition::Requeue),
        Stage::Queued(Wait::Backoff(_)) if !row.is_due() => Some(Transition::Hasten),
        Stage::Queued(_) | Stage::Claimed => None,
    }
}
