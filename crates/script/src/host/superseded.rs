//! Discards the quarantined event of an object that has been uploaded again.
//!
//! The content that the event describes is gone, and it would hold back the corrected upload.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use sendoff_core::relay::Report;
use sendoff_core::step::StepStore;
use sendoff_core::store::{MessageFilter, OutboxAdmin, Place, QuarantinedMessage, Which};
use sendoff_core::{Result, Wake};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::watch::SOURCE;

/// The interval while object events are quarantined, and its minimum as a multiple of the time that
/// a check takes.
const CHECK_EVERY: Duration = Duration::from_secs(1);
const CHECK_COST_FACTOR: u32 = 10;
/// The interval otherwise, for events that another host quarantined before it stopped.
const IDLE_CHECK_EVERY: Duration = Duration::from_secs(60);
const PAGE_ROWS: u32 = 1_000;
/// Pages read per check, of quarantined and of held messages.
const PAGES_MAX: usize = 100;

/// Wraps the relay's report callback, to notify `quarantined` of each quarantined message.
pub(super) fn notifying<F: Fn(&Report)>(
    quarantined: &Arc<Notify>,
    report: F,
) -> impl Fn(&Report) + use<F> {
    let quarantined = Arc::clone(quarantined);
    move |event| {
        if matches!(event, Report::Quarantined { .. }) {
            quarantined.notify_one();
        }
        report(event);
    }
}

/// Runs until the task is dropped.
pub(super) async fn run(steps: Arc<dyn StepStore>, quarantined: Arc<Notify>, wake: Wake) {
    let Some(admin) = steps.outbox_admin() else { return };
    loop {
        let begun = Instant::now();
        let remain = check(admin, &wake).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to look for superseded events; will retry");
            true
        });
        let pause = CHECK_EVERY.max(CHECK_COST_FACTOR * begun.elapsed());
        if !remain {
            let _ = timeout(IDLE_CHECK_EVERY, quarantined.notified()).await;
        }
        sleep(pause).await;
    }
}

/// Returns whether any object event was in the quarantine.
async fn check(admin: &dyn OutboxAdmin, wake: &Wake) -> Result<bool> {
    let events = quarantined_events(admin).await?;
    if events.iter().all(|event| event.holds == 0) {
        return Ok(!events.is_empty());
    }
    let held = held_events(admin).await?;
    for QuarantinedMessage { seq, id, source, key, error, holds, .. } in events {
        let newest = key.as_ref().and_then(|key| held.get(key));
        if holds == 0 || newest.is_none_or(|newest| *newest < seq) {
            continue;
        }
        if admin.discard(&Which::Id { id: id.clone(), source: Some(source) }).await?.messages > 0 {
            let object = key.as_deref();
            tracing::info!(id, object, error, "a new upload replaced a quarantined event");
            wake.wake();
        }
    }
    Ok(true)
}

async fn quarantined_events(admin: &dyn OutboxAdmin) -> Result<Vec<QuarantinedMessage>> {
    let (mut events, mut after) = (Vec::new(), 0);
    for _ in 0..PAGES_MAX {
        let page = admin.quarantined(after, PAGE_ROWS).await?;
        let is_last = page.len() < PAGE_ROWS as usize;
        after = page.last().map_or(after, |last| last.seq);
        events.extend(page.into_iter().filter(|message| message.source == SOURCE));
        if is_last {
            break;
        }
    }
    Ok(events)
}

/// The seq of the newest held event, by ordering key.
async fn held_events(admin: &dyn OutboxAdmin) -> Result<HashMap<String, i64>> {
    let mut filter = MessageFilter::default();
    filter.state = Some(Place::Held);
    filter.source = Some(SOURCE.to_owned());
    filter.rows_max = PAGE_ROWS;
    let mut held = HashMap::new();
    for _ in 0..PAGES_MAX {
        let page = admin.browse(&filter).await?;
        for message in page.messages {
            if let (Some(key), Some(seq)) = (message.status.key, message.status.seq) {
                let newest = held.entry(key).or_insert(seq);
                *newest = seq.max(*newest);
            }
        }
        let Some(next) = page.next else { break };
        filter.continue_after(next);
    }
    Ok(held)
}
