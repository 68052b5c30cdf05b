//! Discards the deliveries that have been quarantined for [`Subscriber::discard_after`](crate::worker::Subscriber::discard_after).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::{revive, undecodable};
use crate::barrier::members::{cancellations, check_membership};
use crate::error::Result;
use crate::store::delivery::{
    DeliveryFilter, DeliveryRow, DeliveryState, DeliveryStore, GiveUp, Stage, Transition,
};
use crate::worker::setup::Setup;

/// Small enough that workers hardly notice the write.
const PAGE: u32 = 200;
const PAGES_PER_STEP: usize = 5;
/// Each expired delivery costs a query, and the rest of the worker's periodic check waits for them.
const STEP_TIME_MAX: Duration = Duration::from_secs(1);

/// A search follows the last one after a tenth of the option's time, but at least this often.
const REST_MAX: Duration = Duration::from_secs(600);

/// The searches of the quarantine, by subscriber.
#[derive(Default)]
pub(in crate::worker) struct Expiry(BTreeMap<String, Search>);

#[derive(Default)]
struct Search {
    /// The seq after which the search continues.
    after: i64,
    rests_until: Option<Instant>,
}

impl Expiry {
    pub(in crate::worker) async fn step(&mut self, setup: &Setup) -> Result<()> {
        for subscriber in &setup.subscribers {
            let Some(kept_for) = subscriber.discard_after else { continue };
            let name = subscriber.name.as_str();

            let search = self.0.entry(name.to_owned()).or_default();
            if search.rests_until.is_none_or(|until| until <= Instant::now()) {
                search.step(setup, name, kept_for).await?;
            }
        }
        Ok(())
    }
}

impl Search {
    async fn step(&mut self, setup: &Setup, subscriber: &str, kept_for: Duration) -> Result<()> {
        let deadline = Instant::now() + STEP_TIME_MAX;

        for _ in 0..PAGES_PER_STEP {
            let page = DeliveryFilter {
                subscriber: Some(subscriber.to_owned()),
                state: Some(DeliveryState::Quarantined),
                after: self.after,
                ..DeliveryFilter::first(PAGE)
            };
            let mut rows = setup.deliveries.list(&page).await?;
            self.after = rows.get(PAGE as usize - 1).map_or(0, |last| last.seq);

            // A give-up delivery has not finished its work, and a claim means that a hung call still runs.
            rows.retain(|row| row.give_up.is_none() && row.stage() == Stage::Quarantined);
            rows.retain(|row| row.quarantined_for().is_some_and(|time| time >= kept_for));
            let candidates = not_awaiting_rerun(setup, rows).await?;
            let expired = self.without_give_ups(&*setup.deliveries, candidates, deadline).await?;
            discard(setup, subscriber, expired).await?;

            if self.after == 0 {
                self.rests_until = Some(Instant::now() + (kept_for / 10).min(REST_MAX));
                break;
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        Ok(())
    }

    /// Keeps the rows that have no give-up delivery. At the deadline, it leaves the rest to the next step.
    async fn without_give_ups(
        &mut self,
        store: &dyn DeliveryStore,
        rows: Vec<DeliveryRow>,
        deadline: Instant,
    ) -> Result<Vec<DeliveryRow>> {
        let mut kept = Vec::new();

        for row in rows {
            let seq = row.seq;
            if !has_give_up_delivery(store, &row).await? {
                kept.push(row);
            }

            if Instant::now() >= deadline {
                self.after = seq;
                break;
            }
        }
        Ok(kept)
    }
}

/// Keeps the rows that neither `barrier retry` nor a deploy would run.
async fn not_awaiting_rerun(setup: &Setup, mut rows: Vec<DeliveryRow>) -> Result<Vec<DeliveryRow>> {
    let store = &*setup.deliveries;

    let retriable = retriable_batches(store, &mut rows).await?;
    rows.retain(|row| !row.member.as_ref().is_some_and(|one| retriable.contains(&one.batch)));
    rows.retain(|row| !revive::awaits_topic(setup, row) && !undecodable::awaits_deploy(setup, row));
    Ok(rows)
}

/// Finds the members among the rows, and returns those of their batches that `barrier retry` would accept.
async fn retriable_batches(
    store: &dyn DeliveryStore,
    rows: &mut [DeliveryRow],
) -> Result<BTreeSet<String>> {
    let Some(batches) = store.batches() else { return Ok(BTreeSet::new()) };
    check_membership(batches, rows).await?;

    let ids = BTreeSet::from_iter(rows.iter().filter_map(|row| Some(&*row.member.as_ref()?.batch)));
    if ids.is_empty() {
        return Ok(BTreeSet::new());
    }

    // An expired barrier lists no members, so each of these still exists.
    let cancelled = cancellations(batches, &ids).await?;
    Ok(ids.into_iter().filter(|id| !cancelled.contains_key(*id)).map(str::to_owned).collect())
}

async fn has_give_up_delivery(store: &dyn DeliveryStore, row: &DeliveryRow) -> Result<bool> {
    let of_message = DeliveryFilter {
        id: Some(row.names.id.clone()),
        subscriber: Some(row.subscriber.clone()),
        ..DeliveryFilter::first(PAGE)
    };
    let give_up_subscriber = GiveUp::subscriber_for(&row.subscriber);

    let found = store.list(&of_message).await?;
    Ok(found.iter().any(|other| {
        other.subscriber == give_up_subscriber && other.names.source == row.names.source
    }))
}

async fn discard(setup: &Setup, subscriber: &str, rows: Vec<DeliveryRow>) -> Result<()> {
    let updates = Vec::from_iter(rows.iter().map(|row| Transition::Expire.of(row)));
    let applied = setup.deliveries.update(&updates).await?;

    for (row, _) in rows.iter().zip(applied).filter(|(_, is_applied)| *is_applied) {
        tracing::warn!(
            event = "quarantine_expired",
            subscriber,
            id = row.names.id,
            source = row.names.source,
            topic = row.names.topic,
            "discarded a quarantined message, as the subscriber's option discard_after asks"
        );
    }
    Ok(())
}
