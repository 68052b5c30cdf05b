//! Gives a subscriber's new deliveries their groups, in the order in which they were made.
//!
//! A worker's own relay stores the group with each delivery. This covers the rest: a backlog from before the option
//! was set, a broker's messages, and the deliveries of other relays. A delivery is claimed only once it has a group.

use std::time::Duration;

use tokio::time::Instant;

use crate::store::delivery::Assigned;

/// How often to go back for deliveries that were left out.
const REWIND_EVERY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Grouping {
    /// The deliveries up to this seq have been read.
    after: i64,
    is_wanted: bool,
    is_running: bool,
    /// A delivery after this seq was left out, because it was locked or has an old seq.
    rewind_to: Option<i64>,
    rewound_at: Option<Instant>,
}

impl Grouping {
    /// Notes that the subscriber may have new deliveries.
    pub(super) fn expect(&mut self) {
        self.is_wanted = true;
    }

    /// Notes a due delivery without a group.
    pub(super) fn found(&mut self, seq: i64) {
        self.expect();
        if seq <= self.after {
            self.rewind_later(seq.saturating_sub(1));
        }
    }

    fn rewind_later(&mut self, seq: i64) {
        self.rewind_to = Some(self.rewind_to.map_or(seq, |earlier| earlier.min(seq)));
    }

    /// Begins a step if one is wanted, and returns the seq after which it reads.
    pub(super) fn begin(&mut self) -> Option<i64> {
        if self.is_running || !std::mem::take(&mut self.is_wanted) {
            return None;
        }

        self.is_running = true;
        Some(self.after)
    }

    /// Ends a step, which is `None` if it has failed. Returns whether there were new deliveries.
    pub(super) fn ended(&mut self, assigned: Option<Assigned>, now: Instant) -> bool {
        self.is_running = false;
        let Some(Assigned { last_seq, has_more, is_incomplete }) = assigned else { return false };

        if is_incomplete {
            self.rewind_later(self.after);
        }
        self.after = last_seq.unwrap_or(self.after);
        self.is_wanted |= has_more;

        // Going back waits for the end of a pass, so that one locked delivery cannot keep new ones from their groups.
        let may_rewind = !has_more && self.rewound_at.is_none_or(|at| now >= at + REWIND_EVERY);
        if let Some(seq) = self.rewind_to.take_if(|_| may_rewind) {
            self.after = self.after.min(seq);
            self.rewound_at = Some(now);
            self.expect();
        }
        last_seq.is_some()
    }
}
