//! A worker's periodic work beside its handlers: its registration, its relay and its sweeps.

mod aborts;
mod queue_warnings;
pub(super) mod register;
pub(super) mod relay;
mod role;
pub(super) mod upgrade;
mod watch;
