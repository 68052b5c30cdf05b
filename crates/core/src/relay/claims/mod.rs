//! Relays that claim rows instead of leasing lanes.
//!
//! `cycle` claims, publishes and marks one batch. `row_locks` schedules it continuously and `batch`
//! on demand; they choose only where the next claim starts and how long to wait.

mod attempts;
pub(super) mod batch;
mod capacity;
mod cycle;
mod pipeline;
mod publish;
mod retry;
pub(super) mod row_locks;
mod sequences;
mod stop;
mod turns;

use std::time::Duration;

use crate::error::{Error, Result};

fn refuse(what: &str) -> Result<()> {
    Err(Error::invalid("checking the relay's settings", what))
}

/// Validates the settings that both claim relays have.
fn check_batch(
    batch: usize,
    bytes: usize,
    publish_timeout: Duration,
    attempts_max: Option<u32>,
) -> Result<()> {
    const BATCH_MAX: usize = 10_000;
    const HOUR: Duration = Duration::from_secs(3_600);
    if batch == 0 || batch > BATCH_MAX || bytes == 0 {
        return refuse("a batch must have between 1 and 10000 rows, and at least 1 byte");
    }
    if publish_timeout < Duration::from_millis(1) || publish_timeout > HOUR {
        return refuse("the publish timeout must be between 1 ms and an hour");
    }
    if attempts_max == Some(0) {
        return refuse("the limit on attempts must be at least 1");
    }
    Ok(())
}
