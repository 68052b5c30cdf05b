//! What applications and operators can ask of a store without a running worker.

pub(super) mod idle;
pub(super) mod message_status;
pub(super) mod registry;
