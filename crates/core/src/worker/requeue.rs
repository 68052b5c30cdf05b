//! Looks at the quarantine again after a deploy. A topic may have found a subscriber, and a subscriber may now let its keys go on.

use super::setup::Setup;
use crate::barrier::members::check_membership;
use crate::error::Result;
use crate::store::delivery::NO_SUBSCRIBER;
use crate::store::delivery::{
    DeliveryFilter, DeliveryRow, DeliveryState, Original, Subscribers, Transition,
};
use crate::store::{MessageFilter, QuarantineReason, Which};

const PAGE: u32 = 500;

pub(super) async fn unwanted(setup: &Setup, all: &Subscribers) -> Result<()> {
    let reconsider = |row: &DeliveryRow| {
        if row.reason.as_deref() == Some(QuarantineReason::NoRoute.as_str()) {
            return all
                .handles(&row.subscriber, &row.names.topic)
                .then_some(Transition::Requeue { latest: None });
        }
        (row.line.is_some() && setup.continues_after_give_up(&row.subscriber))
            .then_some(Transition::FreeKey)
    };
    deliveries(setup, &reconsider).await?;

    // The filter names no reason, because releases up to 0.1.5 stored these messages as `permanent`.
    let mut filter = MessageFilter::default();
    filter.quarantined = true;
    filter.error = Some(NO_SUBSCRIBER.to_owned());
    filter.rows_max = PAGE;

    let admin = setup.store.outbox_admin();
    loop {
        let page = admin.browse(&filter).await?;
        let taken = Vec::from_iter(
            page.messages.into_iter().map(|one| one.status).filter(|one| all.has_taker(&one.topic)),
        );
        // The fan-out precedes the requeue, because a relay would read newer messages before these.
        let originals =
            Vec::from_iter(taken.iter().filter_map(|one| Some(Original::new(one.seq?, None))));
        setup.deliveries.fan_out(all, &originals).await?;
        for message in taken {
            admin.requeue(&Which::Id { id: message.id, source: Some(message.source) }).await?;
        }
        let Some(next) = page.next else { return Ok(()) };
        filter.continue_after(next);
    }
}

/// Offers each quarantined delivery to `decide`, and stores the transitions that it returns.
pub(super) async fn deliveries(
    setup: &Setup,
    decide: &(dyn Fn(&DeliveryRow) -> Option<Transition> + Sync),
) -> Result<()> {
    let mut filter =
        DeliveryFilter { state: Some(DeliveryState::Quarantined), ..DeliveryFilter::first(PAGE) };
    loop {
        let mut rows = setup.deliveries.list(&filter).await?;
        let Some(last) = rows.last() else { return Ok(()) };
        filter.after = last.seq;
        if let Some(batches) = setup.deliveries.batches() {
            check_membership(batches, &mut rows).await?;
        }
        let updates = rows.iter().filter_map(|row| Some(decide(row)?.of(row)));
        setup.deliveries.update(&Vec::from_iter(updates)).await?;
    }
}
