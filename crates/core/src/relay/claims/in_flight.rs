//! In per-key order, how many messages a claim has in flight at one target.
//!
//! A claim cannot wait for late confirmations, so it must not queue more at the target than the
//! target confirms in time. Each claim starts with nothing in flight, so the spread between its
//! quickest and slowest confirmations is the time spent in that queue.

use std::time::Duration;

const LIMIT_FIRST: usize = 64;
/// The largest factor by which one claim changes the limit.
const STEP_MAX: usize = 8;

pub(super) struct InFlightLimit {
    size: usize,
    claim: Observed,
}

#[derive(Default)]
struct Observed {
    in_flight: usize,
    peak: usize,
    timed_out: usize,
    /// The quickest and the slowest confirmation.
    took: Option<(Duration, Duration)>,
}

impl Default for InFlightLimit {
    fn default() -> Self {
        Self { size: LIMIT_FIRST, claim: Observed::default() }
    }
}

impl InFlightLimit {
    /// Starts a claim and returns its limit, which follows from the previous claim.
    pub(super) fn next(&mut self, timeout: Duration) -> usize {
        let Observed { peak, timed_out, took, .. } = std::mem::take(&mut self.claim);
        if timed_out > 0 && peak > 1 {
            self.size = peak.saturating_sub(timed_out * 2).max(peak.div_ceil(STEP_MAX));
        } else if let Some((quickest, slowest)) = took {
            // The queue may use half of the time that the quickest publish had to spare.
            let allowed = timeout.saturating_sub(quickest).as_micros() / 2;
            let fitting = peak as u128 * allowed / (slowest - quickest).as_micros().max(1);
            let fitting = usize::try_from(fitting).unwrap_or(usize::MAX).min(peak * STEP_MAX);
            // Response times also vary without a queue.
            let has_room = peak == self.size && slowest < timeout * 3 / 4;
            self.size = fitting.max(self.size + usize::from(has_room));
        }
        self.size
    }

    pub(super) fn begun(&mut self, sent: usize) {
        self.claim.in_flight += sent;
        self.claim.peak = self.claim.peak.max(self.claim.in_flight);
    }

    pub(super) fn ended(&mut self, sent: usize, confirmed: usize, timed_out: bool, took: Duration) {
        self.claim.in_flight -= sent;
        if timed_out {
            self.claim.timed_out += sent - confirmed;
        } else if confirmed > 0 {
            let (quickest, slowest) = self.claim.took.unwrap_or((took, took));
            self.claim.took = Some((quickest.min(took), slowest.max(took)));
        }
    }
}
