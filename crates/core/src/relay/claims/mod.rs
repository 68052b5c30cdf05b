//! The relay that claims rows instead of leasing lanes.
//!
//! `cycle` claims, publishes and marks one batch. `row_locks` chooses where the next claim starts,
//! and how long to wait.

mod attempts;
mod capacity;
mod cycle;
mod pipeline;
mod publish;
mod retry;
pub(super) mod row_locks;
mod sequences;
mod stop;
mod turns;

use crate::error::{Error, Result};

fn refuse(what: &str) -> Result<()> {
    Err(Error::invalid("checking the relay's settings", what))
}
