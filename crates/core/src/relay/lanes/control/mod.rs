//! The jobs that run beside the stages.

pub(super) mod backlog;
pub(super) mod gate;
pub(super) mod handover;
pub(super) mod listener;
pub(super) mod pause;
pub(super) mod shutdown;
pub(super) mod sweep;
