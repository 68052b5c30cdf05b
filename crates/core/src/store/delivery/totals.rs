//! Counts deliveries in the terms of the outbox's messages.

use std::time::Duration;

use super::row::DeliveryState;
use super::{DeliveryStore, Queue};
use crate::error::Result;
use crate::store::backlog::Backlog;

/// A waiting delivery is *held* if the first delivery of its line has failed or is parked. Any other
/// waiting delivery is *due*.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    /// Includes the running, retrying and postponed deliveries.
    pub(crate) due: u64,
    pub(crate) retrying: u64,
    pub(crate) postponed: u64,
    pub(crate) held: u64,
    pub(crate) paused: u64,
    pub(crate) quarantined: u64,
    /// The age of the oldest due delivery. A running first attempt does not count, however long it takes.
    pub(crate) oldest_due: Option<Duration>,
}

impl Totals {
    pub(crate) async fn read(store: &dyn DeliveryStore, count_max: u32) -> Result<Self> {
        let counts = store.count(count_max).await?;
        let has_parked = counts.iter().any(|count| count.state == DeliveryState::Parked);
        let pauses = if has_parked { store.queues().await?.pauses } else { Vec::new() };
        let (mut totals, mut waiting, mut ready) = (Self::default(), 0, 0);
        for count in counts {
            let is_paused = Queue::parse(&count.queue).is_paused(&pauses);
            *match count.state {
                DeliveryState::Waiting => {
                    ready += count.ready;
                    &mut waiting
                }
                DeliveryState::Retrying => &mut totals.retrying,
                DeliveryState::Parked if is_paused => &mut totals.paused,
                DeliveryState::Parked => &mut totals.postponed,
                DeliveryState::Quarantined => &mut totals.quarantined,
            } += count.deliveries;
            totals.held += count.behind;
            if !is_paused {
                totals.oldest_due = totals.oldest_due.max(count.oldest);
            }
        }
        totals.due =
            waiting.saturating_sub(totals.held).max(ready) + totals.retrying + totals.postponed;
        Ok(totals)
    }

    pub(crate) fn add_to_backlog(&self, backlog: &mut Backlog) {
        backlog.oldest_due = backlog.oldest_due.max(self.oldest_due);
        backlog.due += self.due;
        backlog.held += self.held;
        backlog.quarantined += self.quarantined;
    }
}
