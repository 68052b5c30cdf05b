//! Counts the backlog periodically when alerts are configured.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::Result;
use crate::lane::Lane;
use crate::relay::Parts;
use crate::relay::alerts::Alerts;
use crate::relay::lanes::watermark::Lanes;
use crate::store::Backlog;

/// Counting may use at most 1/50 of the time.
const SHARE: u32 = 50;

pub(crate) struct Counter {
    parts: Arc<Parts>,
    /// `None` while a count runs.
    next: Option<Instant>,
    alerts: Alerts,
}

pub(crate) struct Counted {
    result: Result<Backlog>,
    took: Duration,
}

impl Counter {
    pub(crate) fn new(parts: &Arc<Parts>) -> Self {
        Self { parts: Arc::clone(parts), next: Some(Instant::now()), alerts: Alerts::default() }
    }

    /// The owner of the first lane counts for all relays. So does a relay with an unresolved alert.
    pub(crate) fn deadline(&self, lanes: &Lanes) -> Option<Instant> {
        let counts = self.alerts.any() || lanes.get(Lane(0)).is_some();
        self.next.filter(|_| counts && self.parts.settings.alerts.any())
    }

    pub(crate) fn begin(
        &mut self,
        lanes: &Lanes,
        now: Instant,
    ) -> Option<impl Future<Output = Counted> + use<>> {
        self.deadline(lanes).filter(|at| *at <= now)?;
        self.next = None;
        let count_max = self.parts.settings.alerts.count_max().unwrap_or(1);
        let store = Arc::clone(&self.parts.store);
        Some(async move { Counted { result: store.backlog(count_max).await, took: now.elapsed() } })
    }

    /// The running count finished or was abandoned.
    pub(crate) fn call_ended(&mut self, now: Instant) {
        self.next = Some(now + self.parts.settings.alerts.every);
    }

    pub(crate) fn counted(&mut self, Counted { result, took }: Counted, now: Instant) {
        self.call_ended(now);
        self.next = self.next.max(Some(now + took * SHARE));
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
