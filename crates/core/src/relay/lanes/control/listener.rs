//! Turns the store's notifications into wake-ups.

use tokio::task::JoinSet;

use crate::relay::Parts;
use crate::relay::lanes::config::STORE_BACKOFF;

/// Listens until the returned set is dropped.
pub(crate) fn spawn(parts: &Parts) -> JoinSet<()> {
    let (store, wake) = (parts.store.clone(), parts.wake.clone());
    JoinSet::from_iter([async move {
        let mut failures = 0;
        loop {
            if let Err(error) = store.news().await {
                // Polling covers lost notifications, and fetches report an outage.
                failures += 1;
                tracing::debug!(%error, "failed to listen for notifications; polling continues");
                tokio::time::sleep(STORE_BACKOFF.wait_with_jitter(failures)).await;
            } else {
                failures = 0;
                wake.wake();
            }
        }
    }])
}
