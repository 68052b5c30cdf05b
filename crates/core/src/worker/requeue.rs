//! Looks at the quarantine again after a deploy. A topic may have found a subscriber, and a subscriber may now let its keys go on.

use super::revive;
use super::setup::Setup;
use crate::error::Result;
use crate::store::delivery::NO_SUBSCRIBER;
use crate::store::delivery::{Original, Subscribers};
use crate::store::{MessageFilter, Which};

const PAGE: u32 = 500;

pub(super) async fn unwanted(setup: &Setup, all: &Subscribers) -> Result<()> {
    revive::search(setup, &|row| revive::with_new_options(setup, all, row)).await?;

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
