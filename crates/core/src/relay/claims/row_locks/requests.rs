//! Follows operators' requests while messages fail: skips the rows that they want to remove, and
//! ends the backoff of those that they have changed.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};

use super::Parts;
use crate::relay::claims::cycle::Cycle;
use crate::relay::claims::pipeline::lock;
use crate::relay::gate;
use crate::relay::periodic::CHORE_TIMEOUT;
use crate::store::ActionRequest;
use crate::time::Timestamp;

/// The longest interval between reads, whatever the poll interval.
const READ_EVERY_MAX: Duration = Duration::from_secs(1);

pub(super) struct Requests {
    next_read: Instant,
    latest_notice: Timestamp,
    /// The latest publishes failed, and rows are still pending.
    pub(super) has_failed: bool,
}

impl Requests {
    pub(super) fn new(now: Instant) -> Self {
        Self { next_read: now, latest_notice: Timestamp::MIN, has_failed: false }
    }

    /// Reads the requests if that is due. While nothing fails, rows leave or unlock by themselves.
    /// The caller holds the gate.
    pub(super) async fn follow(&mut self, parts: &Parts, cycle: &Cycle) {
        if (self.has_failed || lock(&cycle.pacing).skips_rows()) && Instant::now() >= self.next_read
        {
            self.read(parts, cycle).await;
        }
    }

    /// Waits for a new request.
    pub(super) async fn arrived(&mut self, parts: &Parts, cycle: &Cycle) {
        loop {
            sleep_until(self.next_read).await;
            let hold = match &parts.gate {
                Some(gate) => Some(gate::ask(gate.as_ref()).await),
                None => None,
            };
            // The next pass reports a gate failure.
            if matches!(hold, Some(Err(_))) {
                return std::future::pending().await;
            }
            if self.read(parts, cycle).await {
                return;
            }
        }
    }

    /// Returns whether there is a new request.
    async fn read(&mut self, parts: &Parts, cycle: &Cycle) -> bool {
        let read = timeout(CHORE_TIMEOUT, parts.store.action_requests()).await;
        self.next_read = Instant::now() + parts.settings.poll.min(READ_EVERY_MAX);
        // Claims report a store that fails.
        let Ok(Ok(mut requests)) = read else { return false };
        let mut pacing = lock(&cycle.pacing);
        let notices = ActionRequest::new_notices(&requests, &mut self.latest_notice);
        let has_notices = !notices.is_empty();
        if let Some(turns) = &mut pacing.turns {
            turns.end_backoff(&notices);
        }
        requests.retain(|request| request.mark.is_some());
        let seqs = |requests: &[ActionRequest]| {
            requests.iter().map(|request| request.seq).collect::<BTreeSet<_>>()
        };
        let has_handovers = !seqs(&requests).is_subset(&seqs(&pacing.handovers));
        pacing.handovers = requests;
        has_notices || has_handovers
    }
}
