//! Writes publish results, for [`crate::store::OutboxStore::settle`].

use std::sync::Arc;

use super::row::Quarantine;
use super::shared::later;
use super::state::State;
use crate::store::{FailedAttempt, Outcome, PublishFailure, PublishResult, RelayId, Settled};
use crate::time::Timestamp;

impl State {
    pub(super) fn settle(
        &mut self,
        relay: &RelayId,
        results: &[PublishResult],
        now: Timestamp,
    ) -> Settled {
        let target = self.relays.get(relay.as_str()).and_then(|relay| relay.target.clone());
        let mut settled = Settled::default();
        let mut freed: Vec<(&PublishResult, bool)> = Vec::new();
        let mut passing: Vec<&PublishResult> = Vec::new();
        for result in results {
            let fenced = !self.holds(relay.as_str(), result.lane, result.epoch);
            if fenced {
                settled.fenced.push(result.seq);
            }
            match &result.outcome {
                // The publish happened, so record it even if the lane has changed owner.
                Outcome::Published { releases } => {
                    let ids = self.rows.get(&result.seq).zip(result.id.as_deref());
                    if ids.is_none_or(|(row, id)| row.plain.id == id)
                        && let Some(row) = self.remove(result.seq)
                    {
                        settled.published += 1;
                        self.published += 1;
                        self.retain_row(row, target.clone(), now);
                        freed.push((result, *releases && !fenced));
                    }
                }
                _ if fenced => {}
                outcome => {
                    if self.defer_row(result, outcome, now) {
                        passing.push(result);
                    }
                }
            }
        }
        // Do this last, so that rows held by this same call are released too.
        // Releases go first, because a promoted row would block the rest.
        freed.sort_by_key(|(_, releases)| !releases);
        for (result, releases) in freed {
            let Some(key) = result.key.as_deref() else { continue };
            if releases && self.stuck(key).nth(self.released_max).is_none() {
                settled.released += self.release_key(result, key);
            } else {
                // The lane's owner does not know that this key's rows are unblocked.
                self.promote(key, now);
            }
        }
        for key in passing.iter().filter_map(|result| result.key.as_deref()) {
            self.promote(key, now);
        }
        settled
    }

    pub(super) fn record_failures(&mut self, failures: &[PublishFailure], now: Timestamp) {
        for failure in failures {
            let Some(row) = self.rows.get_mut(&failure.seq) else { continue };
            row.attempts = row.attempts.max(failure.attempts);
            row.failures.insert(0, FailedAttempt::new(now, &failure.error));
            row.failures.truncate(FailedAttempt::KEPT_MAX);
            row.last_response.clone_from(&failure.response);
        }
    }

    fn release_key(&mut self, result: &PublishResult, key: &str) -> u64 {
        let released = self.release(key);
        if let Some(lane) = self.lanes.get_mut(usize::from(result.lane.0)) {
            lane.floor = lane.floor.min(result.seq);
        }
        released
    }

    /// Writes any result except a publish. Returns whether the row failed without blocking its key.
    fn defer_row(&mut self, result: &PublishResult, outcome: &Outcome, now: Timestamp) -> bool {
        let (was_there, holds) = match outcome {
            Outcome::Published { .. } => (false, false),
            Outcome::Held => {
                // Hold it only if its blocker still exists. Otherwise nothing would release it.
                let row = self.rows.get(&result.seq);
                if row.is_some_and(|row| self.blocker_of(row).is_some()) {
                    self.change(result.seq, |row| row.held = true);
                }
                return false;
            }
            Outcome::Parked { mark } => {
                self.change(result.seq, |row| {
                    // A row in quarantine stays there.
                    if row.quarantine.is_none() {
                        row.parked = Some(Arc::clone(mark));
                        (row.held, row.holds) = (false, true);
                        row.retry_at = Some(Timestamp::MAX);
                    }
                });
                (true, false)
            }
            Outcome::Retry { after, error, attempts, holds } => {
                let there = self.change(result.seq, |row| {
                    row.parked = None;
                    row.held = false;
                    row.retry_at = Some(later(now, *after));
                    row.holds = *holds;
                    row.attempts = *attempts;
                    row.last_error = Some(error.clone());
                });
                (there, *holds)
            }
            Outcome::Quarantined { reason, error, holds } => {
                let there = self.change(result.seq, |row| {
                    row.quarantine.get_or_insert(Quarantine { at: now, reason: reason.as_str() });
                    row.retry_at = None;
                    row.parked = None;
                    row.held = false;
                    row.holds = *holds;
                    row.last_error = Some(error.clone());
                });
                (there, *holds)
            }
        };
        if was_there
            && holds
            && self.deliveries.topics.is_empty()
            && let Some(key) = &result.key
        {
            self.hold_after(key, result.lane, result.seq);
        }
        was_there && !holds
    }
}
