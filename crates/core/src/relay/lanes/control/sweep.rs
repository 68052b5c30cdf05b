//! Deletes expired rows periodically. The owner of the first lane sweeps for all relays.

use std::sync::Arc;

use tokio::time::Instant;

use crate::error::Result;
use crate::lane::Lane;
use crate::relay::Parts;
use crate::relay::lanes::watermark::Lanes;
use crate::relay::sweep::{SWEEP_EVERY, SWEEP_ROWS};
use crate::store::OutboxStore;

pub(crate) struct Sweeper {
    store: Arc<dyn OutboxStore>,
    is_running: bool,
    next: Instant,
}

impl Sweeper {
    pub(crate) fn new(parts: &Parts, now: Instant) -> Self {
        Self { store: Arc::clone(&parts.store), is_running: false, next: now + SWEEP_EVERY / 6 }
    }

    pub(crate) fn begin(
        &mut self,
        lanes: &Lanes,
        now: Instant,
    ) -> Option<impl Future<Output = Result<u64>> + use<>> {
        if self.is_running || now < self.next {
            return None;
        }
        self.next = now + SWEEP_EVERY;
        self.is_running = lanes.get(Lane(0)).is_some_and(|owned| !owned.vacating);
        let store = Arc::clone(&self.store);
        self.is_running.then_some(async move { store.sweep(SWEEP_ROWS).await })
    }

    pub(crate) fn swept(&mut self, result: &Result<u64>, now: Instant) {
        self.is_running = false;
        match result {
            // A full sweep may have left more.
            Ok(swept) if *swept >= u64::from(SWEEP_ROWS) => self.next = now,
            Ok(_) => {}
            // A failed sweep does not affect readiness.
            Err(error) => tracing::warn!(%error, "failed to sweep the outbox; will retry"),
        }
    }
}
