//! Lists, checks and ends pauses.

use sendoff_core::backend::Store;
use sendoff_core::store::delivery::{SubscriberStatus, Subscribers};
use sendoff_core::store::{PauseScope, PauseStatus};
use sendoff_core::{Error, ErrorKind, Result};

use super::COUNT_MAX;
use super::display::shown;

/// The active pauses; none if the store does not support them.
pub async fn list(store: &Store) -> Result<Vec<PauseStatus>> {
    let Ok(admin) = store.pauses() else { return Ok(Vec::new()) };
    admin.pauses().await
}

/// Like [`list`], with counts that stop at a bound; see [`is_capped`].
pub(crate) async fn list_capped(store: &Store) -> Result<Vec<PauseStatus>> {
    let Ok(admin) = store.pauses() else { return Ok(Vec::new()) };
    admin.pauses_up_to(COUNT_MAX).await
}

/// Whether the counts from [`list_capped`] are lower bounds.
pub(crate) fn is_capped(pause: &PauseStatus) -> bool {
    pause.parked.max(pause.held) >= COUNT_MAX.into()
}

/// The kind to show to an operator. The store keeps a subscriber's pause as that of a target.
pub fn shown_kind(pause: &PauseStatus, subscribers: &[SubscriberStatus]) -> &'static str {
    let names_subscriber = subscribers.iter().any(|subscriber| subscriber.name == pause.name);
    if pause.kind == "target" && names_subscriber { "subscriber" } else { pause.kind }
}

/// Refuses to pause a name that no subscriber has, because the one that was meant would keep running.
pub async fn require_subscriber(store: &Store, name: &str) -> Result<()> {
    if sendoff_core::worker::subscribers(store).await?.topics.contains_key(name) {
        return Ok(());
    }
    Err(Subscribers::not_found("pausing a subscriber"))
}

/// Ends one pause, which must exist, or all. Returns how many ended.
pub async fn resume(store: &Store, scope: Option<&PauseScope>) -> Result<u64> {
    match (store.pauses()?.resume(scope).await?, scope) {
        (0, Some(scope)) => Err(Error::new(ErrorKind::NotFound, "resuming messages")
            .subject(store.address())
            .detail(format!("{} is not paused", shown(&scope.to_string())))
            .advice("`sendoff pauses` lists the active pauses")),
        (ended, _) => Ok(ended),
    }
}
