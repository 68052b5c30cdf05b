//! Requeues the messages that were quarantined in the outbox for lack of a subscriber, and have one now.

use crate::error::Result;
use crate::store::delivery::{NO_SUBSCRIBER, Original, Subscribers};
use crate::store::{MessageFilter, MessageRef};
use crate::worker::setup::Setup;

const PAGE: u32 = 500;
/// A step ends after this many pages without such a message.
const EMPTY_PAGES_PER_STEP: u32 = 2;

#[derive(Default)]
pub(in crate::worker) struct UnwantedMessages {
    /// Where the search continues, if one is under way.
    next_page: Option<MessageFilter>,
}

impl UnwantedMessages {
    pub(in crate::worker) fn begin_search(&mut self) {
        // The filter names no reason, because releases up to 0.1.5 stored these messages as `permanent`.
        let mut filter = MessageFilter::default();
        filter.quarantined = true;
        filter.error = Some(NO_SUBSCRIBER.to_owned());
        filter.rows_max = PAGE;

        self.next_page = Some(filter);
    }

    pub(in crate::worker) fn is_searching(&self) -> bool {
        self.next_page.is_some()
    }

    pub(in crate::worker) async fn step(&mut self, setup: &Setup, all: &Subscribers) -> Result<()> {
        let admin = setup.store.outbox_admin();
        let mut empty_pages = 0;

        while empty_pages < EMPTY_PAGES_PER_STEP
            && let Some(filter) = &mut self.next_page
        {
            let page = admin.browse(filter).await?;
            let messages = page.messages.into_iter().map(|listed| listed.status);
            let taken = messages.filter(|message| all.has_taker(&message.topic));
            let taken = Vec::from_iter(taken.filter_map(|message| MessageRef::of(&message)));
            empty_pages += u32::from(taken.is_empty());

            // The fan-out precedes the requeue, because a relay would read newer messages before these.
            let originals = taken.iter().map(|message| Original::new(message.seq, None));
            setup.deliveries.fan_out(all, &Vec::from_iter(originals)).await?;
            if !taken.is_empty() {
                admin.requeue_listed(&taken).await?;
            }

            match page.next {
                Some(next) => filter.continue_after(next),
                None => self.next_page = None,
            }
        }
        Ok(())
    }
}
