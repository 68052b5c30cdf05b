//! What a worker does with quarantined messages: it requeues those that a deploy may have repaired, and lets old ones expire.

pub(super) mod deploys;
pub(super) mod expiry;
pub(super) mod newer;
pub(super) mod requeue;
mod revive;
pub(super) mod undecodable;
