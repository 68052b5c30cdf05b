//! Lets a plain relay find the subscribers through an application's wrapper around its store.
//!
//! A wrapper that was written for 0.1.3 does not pass on `OutboxStore::subscribed`. Without this module,
//! its relay would take the subscribers' messages. A worker passes its store to its relay instead.

use std::cell::Cell;
use std::sync::Arc;

use super::DeliveryStore;

tokio::task_local! {
    static SUBSCRIBED: Cell<Option<Arc<dyn DeliveryStore>>>;
}

/// Gives the result of [`subscribed`](crate::store::OutboxStore::subscribed) to the relay whose fetch is
/// running. A store with deliveries calls this at the end of each fetch.
pub fn announce(subscribed: Option<Arc<dyn DeliveryStore>>) {
    // A command that fetches has no relay to tell.
    let _ = SUBSCRIBED.try_with(|slot| slot.set(subscribed));
}

/// Runs a fetch, and returns what its store announced.
pub(crate) async fn announced<T>(
    fetch: impl Future<Output = T>,
) -> (T, Option<Arc<dyn DeliveryStore>>) {
    SUBSCRIBED.scope(Cell::default(), async { (fetch.await, SUBSCRIBED.with(Cell::take)) }).await
}
