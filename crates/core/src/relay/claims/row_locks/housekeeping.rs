//! Periodic work between claims: backlog alerts and sweeps. Failures do not affect readiness.

use tokio::time::{Instant, timeout};

use super::Parts;
use crate::relay::alerts::Alerts;
use crate::relay::claims::stop::Stop;
use crate::relay::gate;
use crate::relay::periodic::{CHORE_TIMEOUT, Periodic};
use crate::relay::report::emit;
use crate::relay::sweep::{SWEEP_ROWS, SweepSchedule};

pub(super) struct Housekeeping {
    counts: Periodic,
    sweeps: SweepSchedule,
    alerts: Alerts,
}

impl Housekeeping {
    pub(super) fn new(parts: &Parts, now: Instant) -> Self {
        let counts = Periodic::new(parts.settings.alerts.every, now);
        Self { counts, sweeps: SweepSchedule::new(now), alerts: Alerts::default() }
    }

    /// Counts the backlog when due and reports alerts. The caller holds the gate.
    pub(super) async fn count_backlog(&mut self, parts: &Parts, stop: &mut Stop<'_>) {
        let settings = &parts.settings.alerts;
        if !settings.any() || Instant::now() < self.counts.due || stop.is_asked() {
            return;
        }
        let started = Instant::now();
        let count = parts.store.backlog(settings.count_max().unwrap_or(1));
        let counted = stop.while_claiming(timeout(CHORE_TIMEOUT, count)).await;
        self.counts.ended(started.elapsed(), Instant::now());
        match counted {
            Some(Ok(Ok(backlog))) => {
                for report in self.alerts.check(settings, &backlog) {
                    emit(&parts.report, &report);
                }
            }
            Some(Ok(Err(error))) => {
                tracing::warn!(%error, "failed to count the backlog; will retry")
            }
            Some(Err(_)) => tracing::warn!("counting the backlog timed out; will retry"),
            None => {}
        }
    }

    pub(super) fn is_sweep_due(&self) -> bool {
        self.sweeps.is_due(Instant::now())
    }

    /// Deletes expired rows when due, holding the gate.
    pub(super) async fn sweep(&mut self, parts: &Parts, stop: &mut Stop<'_>) {
        if !self.is_sweep_due() {
            return;
        }
        let now = Instant::now();
        self.sweeps.begin(now);
        let _hold = match &parts.gate {
            None => None,
            Some(gate) => match stop.while_claiming(gate::ask(gate.as_ref())).await {
                Some(Ok(hold)) => Some(hold),
                // The next pass reports a gate failure.
                Some(Err(_)) | None => return,
            },
        };
        let sweep = timeout(CHORE_TIMEOUT, parts.store.sweep(SWEEP_ROWS));
        if let Some(Ok(result)) = stop.while_claiming(sweep).await {
            self.sweeps.swept(&result, now);
        }
    }
}
