//! Gets a limited subscriber quickly past deliveries that need no handler, such as the members of a cancelled batch.
//!
//! One grant for each would take hours. So after such a delivery, the worker claims the next ones without a grant,
//! twice as many each time. It stops at the first that needs a handler, and releases those unstarted.

use crate::store::delivery::{DeliveryRow, GroupWant};
use crate::worker::engine::supply::AHEAD_ROWS_MAX;

#[derive(Default)]
pub(super) struct Scout {
    next: Option<GroupWant>,
    /// The next exchange to end is one that scouts.
    is_out: bool,
    /// The latest claim without a grant.
    claim: Option<i64>,
    has_met_work: bool,
}

impl Scout {
    pub(super) fn skipped(&mut self, row: &DeliveryRow, is_grouped: bool) {
        if self.has_met_work && row.claim == self.claim {
            return;
        }

        let next = self.next.get_or_insert_with(|| GroupWant {
            queue: row.queue.clone(),
            group: row.group.clone().filter(|_| is_grouped),
            from: row.run_at,
            rows_max: 0,
        });
        next.rows_max = (next.rows_max + 2).min(AHEAD_ROWS_MAX);
    }

    /// Returns what to claim without a grant, if anything.
    pub(super) fn go(&mut self) -> Option<GroupWant> {
        self.next.take().inspect(|_| self.is_out = true)
    }

    pub(super) fn exchanged(&mut self, claim: i64) {
        if std::mem::take(&mut self.is_out) {
            self.claim = Some(claim);
            self.has_met_work = false;
        }
    }

    /// Notes that a delivery needs a handler. Returns whether it was claimed without a grant, and so may not start.
    pub(super) fn stops_at(&mut self, row: &DeliveryRow) -> bool {
        let is_scouted = row.claim == self.claim;
        if is_scouted {
            self.has_met_work = true;
            self.next = None;
        }
        is_scouted
    }
}
