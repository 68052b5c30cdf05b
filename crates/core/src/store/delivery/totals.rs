//! Counts deliveries in the terms of the outbox's messages.

use std::time::Duration;

use super::row::DeliveryState;
use super::{DeliveryStore, queue};
use crate::error::Result;
use crate::store::backlog::Backlog;
use crate::store::stall::{ProgressCheck, Stall, StallCause};

/// A delivery is *held* behind one that has failed or is parked. Behind any other it is due.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    /// Includes the running, retrying and postponed ones.
    pub(crate) due: u64,
    pub(crate) retrying: u64,
    pub(crate) postponed: u64,
    pub(crate) held: u64,
    pub(crate) paused: u64,
    pub(crate) quarantined: u64,
    /// A first attempt that is running has no age, however long it takes.
    pub(crate) oldest_due: Option<Duration>,
    /// The subscriber of that delivery, and whether it has failed.
    slowest: Option<(String, bool)>,
}

impl Totals {
    pub(crate) async fn read(store: &dyn DeliveryStore, count_max: u32) -> Result<Self> {
        let counts = store.count(count_max).await?;
        let has_parked = counts.iter().any(|count| count.state == DeliveryState::Parked);
        let pauses = if has_parked { store.queues().await?.pauses } else { Vec::new() };
        let (mut totals, mut waiting, mut ready) = (Self::default(), 0, 0);
        for count in counts {
            let is_paused = queue::is_paused(&count.queue, &pauses);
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
            if !is_paused && count.oldest > totals.oldest_due {
                totals.oldest_due = count.oldest;
                totals.slowest = Some((
                    queue::subscriber(&count.queue).to_owned(),
                    count.state == DeliveryState::Retrying,
                ));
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

    pub(crate) fn add_to_check(self, check: &mut ProgressCheck) {
        let Some((name, has_failed)) = self.slowest else {
            return;
        };
        (check.has_due, check.oldest_due) = (Some(true), self.oldest_due);
        check.hint = Some(match has_failed {
            true => Stall::new(StallCause::Publish, format!("the subscriber {name} keeps failing")),
            false => Stall {
                advice: "start a worker that runs it, or raise the workers' concurrency".to_owned(),
                ..Stall::new(
                    StallCause::Target,
                    format!("no worker takes the deliveries of the subscriber {name}"),
                )
            },
        });
    }
}
