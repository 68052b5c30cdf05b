//! Deletes expired rows: periodically, and after a finite run, which may be too short for that.

use std::future::Future;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::Result;
use crate::relay::periodic::CHORE_TIMEOUT;

/// The interval between the sweeps of a running relay.
const SWEEP_EVERY: Duration = Duration::from_secs(30);

/// Rows deleted per sweep.
pub(super) const SWEEP_ROWS: u32 = 5_000;

pub(super) struct SweepSchedule {
    next: Instant,
}

impl SweepSchedule {
    pub(super) fn new(now: Instant) -> Self {
        Self { next: now + SWEEP_EVERY / 6 }
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        now >= self.next
    }

    pub(super) fn begin(&mut self, now: Instant) {
        self.next = now + SWEEP_EVERY;
    }

    pub(super) fn swept(&mut self, result: &Result<u64>, now: Instant) {
        match result {
            // A full sweep may have left more.
            Ok(swept) if *swept >= u64::from(SWEEP_ROWS) => self.next = now,
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "failed to sweep the outbox; will retry"),
        }
    }
}

/// Calls `sweep` until it returns a partial batch. After the timeout, the next run sweeps the rest.
pub(super) async fn final_sweep<F: Future<Output = Result<u64>>>(sweep: impl Fn(u32) -> F) {
    let all = async {
        while sweep(SWEEP_ROWS).await? >= u64::from(SWEEP_ROWS) {}
        Ok::<(), crate::error::Error>(())
    };
    if let Ok(Err(error)) = tokio::time::timeout(CHORE_TIMEOUT, all).await {
        tracing::warn!(%error, "failed to sweep the outbox; the next run will retry");
    }
}
