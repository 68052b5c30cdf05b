//! What the stages derive from a relay's configuration.

use std::time::Duration;

use crate::backoff::Backoff;
use crate::relay::Parts;
use crate::relay::policy::Hold;
use crate::relay::report::{Report, emit};
use crate::store::{Reading, Share};

/// Backoff after a failed store call.
pub(super) const STORE_BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(50), max: Duration::from_secs(1) };

/// Minimum rows requested per lane.
pub(super) const LANE_ROWS_MIN: usize = 16;

/// The window's bytes are divided among this many topic roots.
const ROOTS_AT_ONCE: usize = 16;

/// A level of the window, or of a target's share of it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fill {
    Quarter = 1,
    Half,
    ThreeQuarters,
    Full,
}

impl Fill {
    pub(super) fn of(self, whole: usize) -> usize {
        (whole / 4 * self as usize + whole % 4 * self as usize / 4).max(1)
    }
}

impl Parts {
    /// Whether messages are published in global order.
    pub(super) fn is_strict(&self) -> bool {
        self.settings.hold == Hold::All
    }

    /// The number of targets, which is also the index of the sink for internal tasks.
    pub(super) fn targets(&self) -> usize {
        self.routes.list().len()
    }

    /// The fetch mode.
    pub(super) fn reading(&self) -> Reading {
        let settings = &self.settings;
        match settings.root_rows_max {
            _ if self.is_strict() => Reading::Line,
            Some(rows_max) if self.store.reads_roots() && !self.root_reads.have_ended => {
                Reading::Roots(Share { rows_max, bytes_max: settings.window_bytes / ROOTS_AT_ONCE })
            }
            _ => Reading::Lanes,
        }
    }

    /// Only this mode reads each lane in seq order.
    pub(super) fn reads_by_lane(&self) -> bool {
        self.reading() == Reading::Lanes
    }

    /// Whether a backlog can be moved out of the way of other rows, and streamed later.
    pub(super) fn can_hold_backlog(&self) -> bool {
        self.reads_by_lane() && self.store.reads_held()
    }

    /// Maximum queued rows in each of `lanes`, so that a hot lane cannot fill the window.
    pub(super) fn lane_cap(&self, lanes: usize) -> usize {
        let window = self.settings.window_rows;
        // Without streams, only reading further finds the keys behind a hot one.
        let part = if self.store.reads_held() { 8 } else { 4 };
        if lanes > 1 && self.reads_by_lane() { (window / part).max(LANE_ROWS_MIN) } else { window }
    }

    /// Jittered so that relays do not poll in step.
    pub(super) fn poll_interval(&self) -> Duration {
        self.settings.poll.mul_f64(0.97 + 0.03 * fastrand::f64())
    }

    pub(super) fn emit(&self, report: &Report) {
        emit(&self.report, report);
    }
}
