//! Tells whether subscribers have anything to do now.

use std::time::Duration;

use crate::backend::Store;
use crate::error::Result;
use crate::store::delivery::{BatchAction, DeliveryFilter, DeliveryRow, Stage, Wait};

const PAGE_ROWS: u32 = 1_000;

/// Returns whether a message waits for a relay, or one of these subscribers has a delivery that is
/// running or could start. Delays, backoffs and pauses do not count. It is meant for tests' small outboxes.
///
/// # Errors
/// Database errors.
pub async fn has_work(store: &Store, subscribers: &[String]) -> Result<bool> {
    let (outbox, deliveries) = (store.admin().relay_stats().await?, store.deliveries()?);
    if outbox.due > outbox.retrying + outbox.postponed {
        return Ok(true);
    }
    // A batch's report that waits for a give-up handler counts as postponed.
    if outbox.postponed > 0
        && deliveries.backlog(Duration::ZERO).await?.contains_key(BatchAction::Report.topic())
    {
        return Ok(true);
    }
    let is_own = |owner: &str| subscribers.iter().any(|name| name == owner);
    let queues = deliveries.queues().await?;
    let is_throttled =
        |name: &str| queues.heads().any(|head| head.throttles() && head.queue.subscriber == name);
    let can_start = queues.heads().any(|head| {
        head.due_in.is_zero()
            && is_own(head.queue.owner())
            && !head.queue.is_paused(&queues.pauses)
            && !is_throttled(head.queue.subscriber)
    });
    if can_start {
        return Ok(true);
    }

    // A new member of a cancelled batch is put off for a moment, until the batch lists it.
    let awaits_list = |row: &DeliveryRow| {
        row.member.is_some()
            && row.ahead.is_none()
            && row.stage() == Stage::Queued(Wait::Handler)
            && !is_throttled(&row.subscriber)
    };
    let is_active =
        |row: &DeliveryRow| is_own(row.owner()) && (row.claim.is_some() || awaits_list(row));

    let mut page = DeliveryFilter::first(PAGE_ROWS);
    loop {
        let rows = deliveries.list(&page).await?;
        if rows.iter().any(is_active) {
            return Ok(true);
        }

        let Some(last) = rows.get(PAGE_ROWS as usize - 1) else { return Ok(false) };
        page.after = last.seq;
    }
}
