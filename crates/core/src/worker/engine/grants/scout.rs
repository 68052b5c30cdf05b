//! Gets a limited subscriber quickly past deliveries that need no handler, such as the members of a cancelled batch.
//!
//! One grant for each would take hours. So after such a delivery, the worker claims the next ones without a grant,
//! twice as many each time. It stops at the first that needs a handler, and releases those unstarted.
//!
//! It begins in the same group, because other groups' work would stop it. Once that group is empty, it takes any group.

use crate::store::delivery::{DeliveryRow, GroupWant};
use crate::worker::engine::supply::AHEAD_ROWS_MAX;

#[derive(Default)]
pub(super) struct Scout {
    next: Option<GroupWant>,
    /// What the next exchange to end claims without a grant.
    out: Option<GroupWant>,
    /// The latest claim without a grant.
    claim: Option<i64>,
    /// That claim was for any group.
    is_wide: bool,
    has_met_work: bool,
}

impl Scout {
    pub(super) fn skipped(&mut self, row: &DeliveryRow, is_grouped: bool) {
        let is_scouted = row.claim == self.claim;
        if is_scouted && self.has_met_work {
            return;
        }

        let stays_in_group = is_grouped && !(is_scouted && self.is_wide);
        let next = self.next.get_or_insert_with(|| GroupWant {
            queue: row.queue.clone(),
            group: row.group.clone().filter(|_| stays_in_group),
            from: row.run_at,
            rows_max: 0,
        });
        next.rows_max = (next.rows_max + 2).min(AHEAD_ROWS_MAX);
    }

    /// Returns what to claim without a grant, if anything.
    pub(super) fn go(&mut self) -> Option<GroupWant> {
        self.next.take().inspect(|want| self.out = Some(want.clone()))
    }

    pub(super) fn exchanged(&mut self, claim: i64, rows: &[DeliveryRow]) {
        let Some(want) = self.out.take() else { return };
        self.claim = Some(claim);
        self.is_wide = want.group.is_none();
        self.has_met_work = false;

        let claimed = rows.iter().filter(|row| row.queue == want.queue).count();
        if !self.is_wide && claimed < want.rows_max {
            self.next = Some(GroupWant { group: None, ..want });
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
