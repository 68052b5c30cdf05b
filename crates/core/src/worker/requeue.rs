//! Requeues what was quarantined because nobody took its topic, once someone does.

use super::parts::Parts;
use crate::error::Result;
use crate::relay::subscribers::{NO_SUBSCRIBER, NO_TOPIC};
use crate::store::delivery::{
    DeliveryFilter, DeliveryRow, DeliveryState, Original, Release, Subscribers, Update,
};
use crate::store::{MessageFilter, QuarantineReason, Which};

const PAGE: u32 = 500;

pub(super) async fn unwanted(parts: &Parts, all: &Subscribers) -> Result<()> {
    let is_wanted_again = |row: &DeliveryRow| {
        row.reason.as_deref() == Some(QuarantineReason::NoRoute.as_str())
            && all.takes(&row.subscriber, &row.names.topic)
    };
    deliveries(parts, &|row| is_wanted_again(row).then(Release::requeue)).await?;
    let (admin, mut filter) = (parts.store.outbox_admin(), MessageFilter::default());
    (filter.quarantined, filter.error, filter.rows_max) =
        (true, Some(NO_SUBSCRIBER.to_owned()), PAGE);
    let is_taken = |topic: &str| {
        all.topics.values().flatten().any(|one| one.as_str() == NO_TOPIC || one.matches(topic))
    };
    loop {
        let page = admin.browse(&filter).await?;
        let taken = Vec::from_iter(
            page.messages.into_iter().map(|one| one.status).filter(|one| is_taken(&one.topic)),
        );
        // First, because a relay would read newer messages before these.
        let originals =
            Vec::from_iter(taken.iter().filter_map(|one| Some(Original::new(one.seq?, None))));
        parts.deliveries.fan_out(all, &originals).await?;
        for message in taken {
            admin.requeue(&Which::Id { id: message.id, source: Some(message.source) }).await?;
        }
        let Some(next) = page.next else { return Ok(()) };
        filter.continue_after(next);
    }
}

/// Offers each quarantined delivery to `release`, and stores the changes that it returns.
pub(super) async fn deliveries(
    parts: &Parts,
    release: &(dyn Fn(&DeliveryRow) -> Option<Release> + Sync),
) -> Result<()> {
    let mut filter =
        DeliveryFilter { state: Some(DeliveryState::Quarantined), ..DeliveryFilter::first(PAGE) };
    loop {
        let rows = parts.deliveries.list(&filter).await?;
        let Some(last) = rows.last() else { return Ok(()) };
        filter.after = last.seq;
        let updates = rows.iter().filter_map(|row| Some(Update::new(row, release(row)?.into())));
        parts.deliveries.update(&Vec::from_iter(updates)).await?;
    }
}
