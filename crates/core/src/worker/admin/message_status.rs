//! Tells an application what has become of its messages. None of this needs a running worker.

use crate::backend::Store;
use crate::error::{Error, Result};
use crate::message::Limits;
use crate::store::delivery::{
    DeliveryStore, HandlingCounts, HandlingDetails, HandlingFilter, HandlingPage, HandlingStatus,
    HandlingStore,
};

/// Returns a committed message's state for each subscriber.
///
/// # Errors
/// Database errors, or a store that does not support workers.
pub async fn message_status(store: &Store, source: &str, id: &str) -> Result<HandlingStatus> {
    let deliveries = store.deliveries()?;

    if !is_storable(id) {
        return Ok(HandlingStatus::default());
    }
    deliveries.message_status(source, id).await
}

/// Like [`message_status`], with the message's times and results. Returns `None` if its state is unknown.
///
/// # Errors
/// As for [`message_status`]. On PostgreSQL, reading bodies needs the privilege to select them.
pub async fn message_details(
    store: &Store,
    source: &str,
    id: &str,
    with_bodies: bool,
) -> Result<Option<HandlingDetails>> {
    let deliveries = store.deliveries()?;
    let handling = handling(&*deliveries)?;

    if !is_storable(id) {
        return Ok(None);
    }
    Ok(HandlingDetails::of(handling.message_details(source, id, with_bodies).await?))
}

/// Returns one page of messages. Its cost is bounded, however many messages there are.
///
/// # Errors
/// As for [`message_details`], and [`crate::ErrorKind::Invalid`] for an invalid filter.
pub async fn list_messages(store: &Store, filter: &HandlingFilter) -> Result<HandlingPage> {
    filter.check()?;
    handling(&*store.deliveries()?)?.list_messages(filter).await
}

/// Counts the messages of the filter's subscriber, topic and key in each state, at a bounded cost.
///
/// # Errors
/// As for [`list_messages`].
pub async fn count_messages(store: &Store, filter: &HandlingFilter) -> Result<HandlingCounts> {
    filter.check()?;
    handling(&*store.deliveries()?)?.count_messages(filter).await
}

/// An id often comes from a URL, and a database may refuse one that no message can have.
fn is_storable(id: &str) -> bool {
    id.len() <= Limits::NAME_BYTES_MAX && !id.contains('\0')
}

fn handling(deliveries: &dyn DeliveryStore) -> Result<&dyn HandlingStore> {
    let unsupported = || Error::invalid("reading messages", "this store does not support that");
    deliveries.handling().ok_or_else(unsupported)
}
