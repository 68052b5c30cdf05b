//! What the application reads of its messages.

use std::collections::{BTreeMap, BTreeSet};

use sendoff_core::store::delivery::Subscribers;
use sendoff_core::time::Timestamp;
use sendoff_core::worker::{
    DeliveryDetails, HandlingCounts, HandlingFilter, HandlingState, HandlingStatus, count_messages,
    list_messages, message_details, message_status,
};

use crate::ledger::{Job, Moment};
use crate::sender::SOURCE;
use crate::world::World;

/// More than a list needs, even with the smallest pages.
const PAGES_MAX: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Detail {
    pub(crate) source: String,
    pub(crate) id: String,
    pub(crate) topic: String,
    pub(crate) key: Option<String>,
    pub(crate) subscriber: Option<String>,
    pub(crate) state: HandlingState,
    pub(crate) attempts: u32,
    pub(crate) error: Option<String>,
    pub(crate) sent_at: Timestamp,
    pub(crate) due_at: Option<Timestamp>,
    pub(crate) started_at: Option<Timestamp>,
    pub(crate) ended_at: Option<Timestamp>,
    pub(crate) cancelled_at: Option<Timestamp>,
    pub(crate) result: Option<String>,
}

/// Every page of a list, and the counts for the same filter.
#[derive(Debug)]
pub(crate) struct Listing {
    pub(crate) filter: HandlingFilter,
    pub(crate) entries: Vec<Detail>,
    pub(crate) counts: HandlingCounts,
}

/// Everything that the application can read, while nothing changed.
#[derive(Debug)]
pub(crate) struct Census {
    pub(crate) at: Moment,
    pub(crate) all: Listing,
    pub(crate) filtered: Listing,
    pub(crate) registry: Subscribers,
    /// By source and id, for each message that was sent or listed.
    pub(crate) messages: BTreeMap<(String, String), (HandlingStatus, Vec<Detail>)>,
}

impl From<DeliveryDetails> for Detail {
    fn from(details: DeliveryDetails) -> Self {
        Self {
            source: details.source,
            id: details.id,
            topic: details.topic,
            key: details.key,
            subscriber: details.subscriber,
            state: details.state,
            attempts: details.attempts,
            error: details.error,
            sent_at: details.sent_at,
            due_at: details.due_at,
            started_at: details.started_at,
            ended_at: details.ended_at,
            cancelled_at: details.cancelled_at,
            result: details.result.map(|json| json.get().to_owned()),
        }
    }
}

impl Detail {
    /// The subscriber's name is empty for a message in the outbox.
    pub(crate) fn job(&self) -> Job {
        Job::new(self.subscriber.as_deref().unwrap_or_default(), &self.id)
    }

    pub(crate) fn has_ended(&self) -> bool {
        use HandlingState::{Discarded, Handled, Skipped, Superseded};
        matches!(self.state, Discarded | Handled | Skipped | Superseded)
    }
}

/// A message's entry for each subscriber, after the one for the outbox if that needs the most attention.
pub(crate) async fn read(world: &World, source: &str, id: &str) -> Vec<Detail> {
    let details = message_details(&world.store, source, id, false).await.unwrap();
    let Some(details) = details else { return Vec::new() };

    let in_outbox = Some(details.message).filter(|message| message.subscriber.is_none());
    in_outbox.into_iter().chain(details.subscribers).map(Detail::from).collect()
}

/// Adds a census to the ledger, and returns whether the moment was quiet enough for that.
pub(crate) async fn take_census(world: &World) -> bool {
    let claims = world.ledger().claims.len();
    let registry = world.store.deliveries().unwrap().subscribers().await.unwrap();
    let all = list(world, HandlingFilter::default()).await;
    let filtered = list(world, filter_like(&all.entries)).await;

    let mut names = BTreeSet::new();
    names.extend(world.ledger().sent.iter().map(|sent| (SOURCE.to_owned(), sent.id.clone())));
    names.extend(all.entries.iter().map(|entry| (entry.source.clone(), entry.id.clone())));

    let mut messages = BTreeMap::new();
    for (source, id) in names {
        let status = message_status(&world.store, &source, &id).await.unwrap();
        let details = read(world, &source, &id).await;
        messages.insert((source, id), (status, details));
    }

    // Only a claim that is given back could change a state and restore it.
    let again = pages(world, &all.filter).await;
    let later_registry = world.store.deliveries().unwrap().subscribers().await.unwrap();
    let mut ledger = world.ledger();
    let is_quiet =
        again == all.entries && later_registry == registry && ledger.claims.len() == claims;

    if is_quiet {
        let at = ledger.note(format!("the application lists {} entries", again.len()));
        ledger.censuses.push(Census { at, all, filtered, registry, messages });
    }
    is_quiet
}

/// Draws each part of the filter from another entry, so that some lists are empty.
fn filter_like(entries: &[Detail]) -> HandlingFilter {
    let draw = || fastrand::choice(entries).filter(|_| fastrand::bool());

    let mut filter = HandlingFilter::default();
    filter.subscriber = draw().and_then(|entry| entry.subscriber.clone());
    filter.topic = draw().map(|entry| entry.topic.clone());
    filter.key = draw().and_then(|entry| entry.key.clone());
    filter.state = draw().map(|entry| entry.state);
    filter
}

async fn list(world: &World, mut filter: HandlingFilter) -> Listing {
    // The pages are small enough to end anywhere, and large enough to be few.
    let estimate = count_messages(&world.store, &filter).await.unwrap();
    let total = u32::try_from(estimate.counts.values().sum::<u64>()).unwrap();
    filter.limit = (total / fastrand::u32(1..6) + 1).min(HandlingFilter::LIMIT_MAX);

    // A census only notices changes after its first list, so the counts to check must follow that list.
    let entries = pages(world, &filter).await;
    let counts = count_messages(&world.store, &filter).await.unwrap();

    Listing { filter, entries, counts }
}

async fn pages(world: &World, filter: &HandlingFilter) -> Vec<Detail> {
    let mut filter = filter.clone();
    let mut entries = Vec::new();

    for _ in 0..PAGES_MAX {
        let page = list_messages(&world.store, &filter).await.unwrap();
        assert!(page.messages.len() <= filter.limit as usize, "a page exceeds its limit");
        entries.extend(page.messages.into_iter().map(Detail::from));

        filter.after = page.next;
        if filter.after.is_none() {
            return entries;
        }
    }
    panic!("a list has no last page: {filter:?}");
}
