//! Counts the backlog periodically when alerts are configured.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::Result;
use crate::lane::Lane;
use crate::relay::Parts;
use crate::relay::alerts::Alerts;
use crate::relay::lanes::watermark::Lanes;
use crate::relay::periodic::Periodic;
use crate::store::delivery::Totals;
use crate::store::{Backlog, OutboxStore};

pub(crate) struct Counter {
    parts: Arc<Parts>,
    schedule: Periodic,
    is_running: bool,
    alerts: Alerts,
}

pub(crate) struct Counted {
    result: Result<Backlog>,
    took: Duration,
}

impl Counter {
    pub(crate) fn new(parts: &Arc<Parts>) -> Self {
        let schedule = Periodic::new(parts.settings.alerts.every, Instant::now());
        Self { parts: Arc::clone(parts), schedule, is_running: false, alerts: Alerts::default() }
    }

    /// The owner of the first lane counts for all relays. So does a relay with an unresolved alert.
    pub(crate) fn deadline(&self, lanes: &Lanes) -> Option<Instant> {
        let counts = self.alerts.any() || lanes.get(Lane(0)).is_some();
        (counts && !self.is_running && self.parts.settings.alerts.any())
            .then_some(self.schedule.due)
    }

    pub(crate) fn begin(
        &mut self,
        lanes: &Lanes,
        now: Instant,
    ) -> Option<impl Future<Output = Counted> + use<>> {
        self.deadline(lanes).filter(|at| *at <= now)?;
        (self.is_running, self.schedule.due) = (true, now + self.parts.settings.alerts.every);
        let count_max = self.parts.settings.alerts.count_max().unwrap_or(1);
        let store = Arc::clone(&self.parts.store);
        Some(
            async move { Counted { result: count(&*store, count_max).await, took: now.elapsed() } },
        )
    }

    /// The running count finished or was abandoned.
    pub(crate) fn call_ended(&mut self) {
        self.is_running = false;
    }

    pub(crate) fn counted(&mut self, Counted { result, took }: Counted, now: Instant) {
        self.call_ended();
        self.schedule.ended(took, now);
        match result {
            Ok(backlog) => {
                for report in self.alerts.check(&self.parts.settings.alerts, &backlog) {
                    self.parts.emit(&report);
                }
            }
            // Readiness depends on fetches and settlements only.
            Err(error) => tracing::warn!(%error, "failed to count the backlog; will retry"),
        }
    }
}

async fn count(store: &dyn OutboxStore, count_max: u32) -> Result<Backlog> {
    let mut backlog = store.backlog(count_max).await?;
    if let Some(deliveries) = store.subscribed() {
        Totals::read(&*deliveries, count_max).await?.add_to_backlog(&mut backlog);
    }
    Ok(backlog)
}
