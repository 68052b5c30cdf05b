//! When the key that makes a message's source and id unique may be forgotten.
//!
//! An inbox skips a message whose id it remembers, so a send must refuse that id for as long. Past the
//! horizon, a key therefore stays:
//!
//! - while the message is in the outbox, has a delivery, or is in a subscriber's inbox;
//! - for the inbox's retention, if its id was chosen, because another database's inbox may have it.
//!
//! With subscribers, the second rule covers every id. That saves searching the inbox for a week.

use std::time::Duration;

/// Whether the second rule applies. A shorter horizon than the default asks for ids to be forgotten early.
pub(crate) fn outlasts_inboxes(horizon: Duration) -> bool {
    horizon >= Duration::from_hours(24)
}

/// A `LIKE` pattern for the ids that Sendoff generates, which are version 7 UUIDs.
macro_rules! generated_id {
    () => {
        "'________-____-7___-____-____________'"
    };
}
pub(crate) use generated_id;
