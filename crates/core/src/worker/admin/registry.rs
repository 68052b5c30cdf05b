//! Lists and removes a store's subscribers, without a running worker.

use std::time::Duration;

use crate::backend::Store;
use crate::barrier::members::{self, Released, Removal};
use crate::error::Result;
use crate::store::delivery::Subscribers;
use crate::worker::upkeep::copies;

/// Lists a store's subscribers.
///
/// # Errors
/// Database errors, or [`crate::ErrorKind::Invalid`] if the store does not support workers.
pub async fn subscribers(store: &Store) -> Result<Subscribers> {
    copies::all_subscribers(store).await
}

/// Stops making deliveries for a subscriber, and returns whether it existed and what became of the
/// members of batches. Its waiting deliveries stay, and a worker that runs it registers it again.
/// [`Subscribers::RELAYS`] stands for all targets.
///
/// # Errors
/// As for [`subscribers`].
pub async fn remove_subscriber(
    store: &Store,
    name: &str,
    removal: Removal,
) -> Result<(bool, Released)> {
    let deliveries = store.deliveries()?;
    let mut removed = subscribers(store).await?;
    removed.topics.retain(|listed, _| {
        let is_of_targets = listed == Subscribers::WORKERS || listed == Subscribers::PUBLISHED;
        listed == name || (name == Subscribers::RELAYS && is_of_targets)
    });

    if removed.is_scheduled(name)
        && let Some(schedules) = deliveries.schedules()
    {
        schedules.remove_schedule(name).await?;
    }

    if removed.has_copies {
        copies::unregister(store, name).await?;
    }
    removed.topics.values_mut().for_each(Vec::clear);
    deliveries.register(&removed, Duration::ZERO).await?;

    let released = members::release(&*deliveries, name, removal).await?;
    Ok((!removed.topics.is_empty(), released))
}
