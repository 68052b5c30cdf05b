//! Requeues the quarantined deliveries that a deploy may have repaired.

use super::newer::NewerSearch;
use crate::barrier::members::check_membership;
use crate::error::Result;
use crate::store::delivery::{
    DeliveryFilter, DeliveryRow, DeliveryState, Order, SendOrder, Subscribers, Transition, Turn,
};
use crate::store::{FailedAttempt, QuarantineReason};
use crate::worker::setup::Setup;

/// How many quarantined deliveries one step of a search reads.
const ROWS_PER_STEP: u32 = 1_000;

/// A subscriber may take a dropped topic again, or may now let its keys go on.
pub(super) fn with_new_options(
    setup: &Setup,
    registry: &Subscribers,
    row: &DeliveryRow,
) -> Option<Transition> {
    if row.reason.as_deref() == Some(QuarantineReason::NoRoute.as_str()) {
        let is_taken = registry.handles(&row.subscriber, &row.names.topic);
        return if is_taken { transition(setup, row, None) } else { None };
    }

    let holds_key = matches!(row.turn(), Turn::InLine(_));
    let order = if setup.is_latest(&row.subscriber) { Order::StepsAside } else { Order::FreesKey };
    (holds_key && setup.continues_after_give_up(&row.subscriber))
        .then_some(Transition::FreeKey(order))
}

/// Whether a deploy that takes its topic again would requeue the delivery.
pub(super) fn awaits_topic(setup: &Setup, row: &DeliveryRow) -> bool {
    row.reason.as_deref() == Some(QuarantineReason::NoRoute.as_str())
        && transition(setup, row, None).is_some()
}

/// With `latest`, only an operator may run an update after a newer one.
pub(super) fn transition(
    setup: &Setup,
    row: &DeliveryRow,
    latest: Option<FailedAttempt>,
) -> Option<Transition> {
    let unless_overtaken = setup.is_latest(&row.subscriber) && row.member.is_none();
    if unless_overtaken && row.is_overtaken {
        return None;
    }
    Some(Transition::Revive { latest, unless_overtaken })
}

type Decide<'a> = &'a (dyn Fn(&DeliveryRow) -> Option<Transition> + Sync);

/// A search of the quarantined deliveries of this worker's subscribers.
pub(super) struct Search {
    /// The subscribers that are left. The last one is being read.
    subscribers: Vec<String>,
    after: i64,
    selected: SendOrder,
}

impl Search {
    pub(super) fn new(setup: &Setup) -> Self {
        let subscribers = setup.own().topics.into_keys().collect();
        Self { subscribers, after: 0, selected: SendOrder::default() }
    }

    /// Offers the next deliveries to `decide`, and returns what is left of the search. A subscriber's transitions
    /// are stored once all its deliveries are read, because only then is their send order known.
    pub(super) async fn step(mut self, setup: &Setup, decide: Decide<'_>) -> Result<Option<Self>> {
        let mut rows_left = ROWS_PER_STEP;

        while let Some(subscriber) = self.subscribers.last() {
            let page = DeliveryFilter {
                subscriber: Some(subscriber.clone()),
                state: Some(DeliveryState::Quarantined),
                after: self.after,
                ..DeliveryFilter::first(rows_left)
            };
            let rows = setup.deliveries.list(&page).await?;
            rows_left = rows_left.saturating_sub(rows.len().try_into().unwrap_or(u32::MAX));

            self.after = rows.last().map_or(self.after, |last| last.seq);
            self.selected.add(own(setup, rows).await?.iter().filter(|row| decide(row).is_some()));
            if rows_left == 0 {
                return Ok(Some(self));
            }

            store_transitions(setup, &mut self.selected, decide).await?;
            self.subscribers.pop();
            self.after = 0;
        }
        Ok(None)
    }
}

async fn store_transitions(
    setup: &Setup,
    selected: &mut SendOrder,
    decide: Decide<'_>,
) -> Result<()> {
    let store = &*setup.deliveries;

    while let Some(rows) = selected.next_page(store, 0).await? {
        let mut newer = NewerSearch::new(store);
        let mut updates = Vec::new();
        for row in own(setup, rows).await? {
            let Some(transition) = decide(&row) else { continue };
            let is_outdated =
                matches!(transition, Transition::Revive { unless_overtaken: true, .. })
                    && newer.may_be_overtaken(&row).await?;
            updates.push(if is_outdated { Transition::Overtake } else { transition }.of(&row));
        }
        store.update(&updates).await?;
    }
    Ok(())
}

/// Keeps the deliveries whose subscribers' options this worker knows, and finds the members among them.
async fn own(setup: &Setup, mut rows: Vec<DeliveryRow>) -> Result<Vec<DeliveryRow>> {
    // A claim means that a hung call still blocks the key.
    rows.retain(|row| row.claim.is_none() && setup.subscriber(&row.subscriber).is_some());
    if let Some(batches) = setup.deliveries.batches() {
        check_membership(batches, &mut rows).await?;
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::backend::Store;
    use crate::memory::MemoryStore;
    use crate::message::Message;
    use crate::store::delivery::Original;
    use crate::worker::Subscriber;

    #[tokio::test]
    async fn a_step_reads_a_bounded_number_of_the_workers_own_deliveries() {
        for (count, expected_steps) in [(999, 1), (1_000, 2)] {
            let memory = Arc::new(MemoryStore::new());
            let store = Store::new(memory.clone()).with_deliveries(memory.deliveries());
            let email =
                Subscriber::without_transaction("email", [">"], async |_, _| Ok(())).unwrap();
            let setup = Setup { subscribers: vec![email], ..Setup::new(&store).unwrap() };

            let messages =
                Vec::from_iter((0..count).map(|_| Message::builder("shop", "t").build().unwrap()));
            store.admin().migrate().await.unwrap();
            store.admin().send_all(&messages).await.unwrap();

            let mut registry = setup.own();
            registry.add("billing", ">");
            let originals = Vec::from_iter((1..=count).map(|seq| Original::new(seq, None)));
            setup.deliveries.fan_out(&registry, &originals).await.unwrap();

            let all = DeliveryFilter::first(2_000);
            let rows = setup.deliveries.list(&all).await.unwrap();
            let quarantines = Vec::from_iter(rows.iter().map(|row| Transition::Withdraw.of(row)));
            setup.deliveries.update(&quarantines).await.unwrap();

            let mut steps = 1;
            let mut search = Search::new(&setup);
            while let Some(rest) =
                search.step(&setup, &|_| Some(Transition::Requeue)).await.unwrap()
            {
                search = rest;
                steps += 1;
            }

            assert_eq!(steps, expected_steps);
            for row in setup.deliveries.list(&all).await.unwrap() {
                assert_eq!(row.state == DeliveryState::Waiting, row.subscriber == "email");
            }
        }
    }
}
