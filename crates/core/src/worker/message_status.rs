//! Tells an application what has become of a message.

use crate::backend::Store;
use crate::error::Result;
use crate::message::Limits;
use crate::store::delivery::HandlingStatus;

/// Returns a committed message's state for each subscriber. It needs no running worker.
///
/// # Errors
/// Database errors, or a store that does not support workers.
pub async fn message_status(store: &Store, source: &str, id: &str) -> Result<HandlingStatus> {
    let deliveries = store.deliveries()?;

    // An id often comes from a URL, and a database may refuse one that no message can have.
    if id.len() > Limits::NAME_BYTES_MAX || id.contains('\0') {
        return Ok(HandlingStatus::default());
    }
    deliveries.message_status(source, id).await
}
