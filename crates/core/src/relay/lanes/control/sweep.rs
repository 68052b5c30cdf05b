//! Deletes expired rows periodically. The owner of the first lane sweeps for all relays.

use std::sync::Arc;

use tokio::time::Instant;

use crate::error::Result;
use crate::lane::Lane;
use crate::relay::Parts;
use crate::relay::lanes::watermark::Lanes;
use crate::relay::sweep::{SWEEP_ROWS, SweepSchedule};
use crate::store::OutboxStore;

pub(crate) struct Sweeper {
    store: Arc<dyn OutboxStore>,
    is_running: bool,
    schedule: SweepSchedule,
}

impl Sweeper {
    pub(crate) fn new(parts: &Parts, now: Instant) -> Self {
        Self {
            store: Arc::clone(&parts.store),
            is_running: false,
            schedule: SweepSchedule::new(now),
        }
    }

    pub(crate) fn begin(
        &mut self,
        lanes: &Lanes,
        now: Instant,
    ) -> Option<impl Future<Output = Result<u64>> + use<>> {
        if self.is_running || !self.schedule.is_due(now) {
            return None;
        }
        self.schedule.begin(now);
        self.is_running = lanes.get(Lane(0)).is_some_and(|owned| !owned.vacating);
        let store = Arc::clone(&self.store);
        self.is_running.then_some(async move { store.sweep(SWEEP_ROWS).await })
    }

    pub(crate) fn swept(&mut self, result: &Result<u64>, now: Instant) {
        self.is_running = false;
        self.schedule.swept(result, now);
    }
}
