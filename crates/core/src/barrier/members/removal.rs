//! Ends the wait of batches for a subscriber that was removed.

use std::collections::BTreeSet;

use serde::Serialize;

use super::claims::check_membership;
use crate::error::Result;
use crate::store::delivery::{DeliveryFilter, DeliveryStore, MemberFailure, Transition};

/// Small enough that workers hardly notice the wait.
const PAGE: u32 = 200;

/// What becomes of the members that wait for a removed subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Removal {
    /// They fail.
    Fail,
    /// They get the outcome of their other subscribers. A member that no other subscriber has received fails.
    Excuse,
}

/// How many members no longer wait.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Released {
    /// Their deliveries stay.
    pub failed: u64,
    /// Their deliveries to the removed subscriber are deleted.
    pub excused: u64,
}

/// Fails or excuses the members that have a delivery to this subscriber.
pub async fn release(
    store: &dyn DeliveryStore,
    subscriber: &str,
    removal: Removal,
) -> Result<Released> {
    let mut page =
        DeliveryFilter { subscriber: Some(subscriber.to_owned()), ..DeliveryFilter::first(PAGE) };
    let mut released = Released::default();
    loop {
        let mut rows = store.list(&page).await?;
        let Some(last) = rows.last() else { return Ok(released) };
        page.after = last.seq;
        let mut shared = BTreeSet::new();
        if let Some(batches) = store.batches() {
            check_membership(batches, &mut rows).await?;
            if removal == Removal::Excuse {
                let seqs = Vec::from_iter(rows.iter().map(|row| row.seq));
                shared = batches.shared_deliveries(&seqs).await?;
            }
        }
        let (mut waived, mut failed) = (Vec::new(), Vec::new());
        for row in rows {
            match row.member {
                Some(_) if shared.contains(&row.seq) => waived.push(Transition::Waive.of(&row)),
                Some(member) => failed.push((*member, MemberFailure::SubscriberRemoved.error())),
                None => {}
            }
        }
        released.excused += store.update(&waived).await?.into_iter().map(u64::from).sum::<u64>();
        store.fail(&failed).await?;
        released.failed += failed.len() as u64;
    }
}
