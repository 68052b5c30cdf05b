//! What a worker calls for a delivery, and what surrounds that call.

pub(super) mod cancellations;
pub(super) mod context;
pub(super) mod handler;
pub(super) mod in_process;
#[cfg(feature = "opentelemetry")]
mod trace;
pub(super) mod values;
pub(super) mod write_turns;
