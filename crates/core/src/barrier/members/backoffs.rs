//! Ends the backoffs of a cancelled batch's members. Only a claim skips a member, and until then its key waits.

use std::collections::BTreeSet;

use super::claims::{cancellations, check_membership};
use crate::error::Result;
use crate::store::delivery::{
    BatchStore, DeliveryFilter, DeliveryRow, DeliveryState, DeliveryStore, Membership, Stage,
    Transition, Wait,
};

/// Small enough that workers hardly notice the write.
const PAGE: u32 = 200;
const PAGES_MAX: usize = 10;

/// Searches the retrying deliveries, a bounded number at a time.
#[derive(Default)]
pub(crate) struct BackoffSweep {
    /// The seq at which the next step continues.
    after: i64,
}

impl BackoffSweep {
    pub(crate) async fn step(&mut self, store: &dyn DeliveryStore) -> Result<()> {
        let Some(batches) = store.batches() else { return Ok(()) };

        // A list needs another connection, which an idle worker should not open.
        if store.queues().await?.ready.is_empty() {
            return Ok(());
        }

        for _ in 0..PAGES_MAX {
            let page = DeliveryFilter {
                state: Some(DeliveryState::Retrying),
                after: self.after,
                ..DeliveryFilter::first(PAGE)
            };
            let rows = store.list(&page).await?;
            self.after = rows.get(PAGE as usize - 1).map_or(0, |last| last.seq);

            let members = cancelled_members(batches, rows).await?;
            store
                .update(&Vec::from_iter(members.iter().map(|row| Transition::Hasten.of(row))))
                .await?;
            if self.after == 0 {
                break;
            }
        }
        Ok(())
    }
}

/// A throttle is left alone, because it protects a service from the subscriber's other messages too.
async fn cancelled_members(
    batches: &dyn BatchStore,
    mut rows: Vec<DeliveryRow>,
) -> Result<Vec<DeliveryRow>> {
    rows.retain(|row| matches!(row.stage(), Stage::Queued(Wait::Backoff(_))) && !row.is_due());
    let ids = BTreeSet::from_iter(rows.iter().filter_map(|row| Some(&*row.member.as_ref()?.batch)));
    if ids.is_empty() {
        return Ok(Vec::new());
    }

    let cancelled = cancellations(batches, &ids).await?;
    rows.retain(|row| {
        row.member.as_ref().is_some_and(|member| cancelled.contains_key(&member.batch))
    });

    check_membership(batches, &mut rows).await?;
    rows.retain(|row| row.membership == Membership::Listed);
    Ok(rows)
}
