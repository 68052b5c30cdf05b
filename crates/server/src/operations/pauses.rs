//! Lists and ends pauses.

use sendoff_core::backend::Store;
use sendoff_core::store::{PauseScope, PauseStanding};
use sendoff_core::{Error, ErrorKind, Result};

use super::display::shown;

/// The active pauses; none if the store does not support them.
pub async fn list(store: &Store) -> Result<Vec<PauseStanding>> {
    let Ok(admin) = store.pauses() else { return Ok(Vec::new()) };
    admin.pauses().await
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
