//! How much room the window has for fetched rows.

use tokio::time::Instant;

use crate::lane::Lane;
use crate::relay::lanes::Engine;
use crate::store::Reading;

/// Minimum rows requested per lane.
pub(super) const LANE_ROWS_MIN: usize = 16;

impl Engine {
    /// Maximum queued rows per lane, so that a hot lane cannot fill the window. It does not apply
    /// to a single lane, or where the store decides the order.
    pub(crate) fn lane_cap(&self) -> usize {
        let window = self.parts.settings.window_rows;
        if self.lanes.len() <= 1 || self.reading() != Reading::Lanes {
            window
        } else {
            (window / 8).max(LANE_ROWS_MIN)
        }
    }

    /// Whether less than `quarters`/4 of the window is used. The head fetch starts while a quarter
    /// is free, so that the publisher does not run dry while it runs.
    pub(super) fn has_capacity(&self, quarters: usize, now: Instant) -> bool {
        let part = |max: usize| (max / 4 * quarters + max % 4 * quarters / 4).max(1);
        let rows_max = self.parts.settings.window_rows;
        self.window.rows() < part(rows_max)
            && self.bytes_taken() < part(self.parts.settings.window_bytes)
            // Rows settled during a slow fetch stay tracked until it finishes.
            && self.window.settled_rows() < rows_max.saturating_mul(16)
            && self.shares_have_capacity(quarters, now)
    }

    /// Whether buffered rows keep the head fetch from starting.
    pub(crate) fn is_window_full(&self, now: Instant) -> bool {
        let settings = &self.parts.settings;
        self.window.rows() >= settings.window_rows / 4 * 3
            || self.window.bytes() >= settings.window_bytes / 2
            || !self.shares_have_capacity(3, now)
    }

    /// Whether rows may be left unread: the window is half full, or a lane or topic root is.
    pub(crate) fn leaves_rows_unread(&self) -> bool {
        let settings = &self.parts.settings;
        self.window.rows() >= settings.window_rows / 2
            || self.window.bytes() >= settings.window_bytes / 2
            || !self.fetches.capped.is_empty()
            || self.roots.left_out
    }

    /// Whether the last head fetch skipped the lane's ready rows.
    pub(crate) fn is_capped(&self, lane: Lane) -> bool {
        self.fetches.capped.contains(&lane)
    }

    pub(super) fn bytes_taken(&self) -> usize {
        self.window.bytes() + self.fetches.reserved + self.settles.report_bytes
    }
}
