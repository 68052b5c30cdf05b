//! A worker's periodic work beside its handlers: its registration, its relay and its sweeps.

mod aborts;
pub(super) mod copies;
mod queue_warnings;
pub(super) mod register;
pub(super) mod relay;
mod role;
mod watch;
