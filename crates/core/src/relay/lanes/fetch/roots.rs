//! Fairness between topic roots, so that one root's backlog does not delay the others.
//!
//! The store returns only the first rows of each root ([`Reading::Roots`]). More are fetched once
//! part of a share is settled.

use std::time::Duration;

use tokio::time::Instant;

use crate::relay::lanes::Engine;
use crate::store::{Reading, Share};

/// The window's bytes are divided among this many roots.
const ROOTS_AT_ONCE: usize = 16;

#[derive(Default)]
pub(crate) struct Roots {
    /// A fetch was truncated.
    pub(super) left_out: bool,
    /// Rows settled since the last refill.
    pub(crate) settled: usize,
}

impl Engine {
    /// The fetch mode.
    pub(crate) fn reading(&self) -> Reading {
        let settings = &self.parts.settings;
        match settings.root_rows_max {
            _ if self.is_strict() => Reading::Line,
            Some(rows_max) if self.parts.store.reads_roots() => {
                Reading::Roots(Share { rows_max, bytes_max: settings.window_bytes / ROOTS_AT_ONCE })
            }
            _ => Reading::Lanes,
        }
    }

    /// Refills once a quarter of a share is settled, before the root runs dry.
    pub(crate) fn watch_roots(&mut self, now: Instant) {
        if self.roots.left_out
            && let Reading::Roots(share) = self.reading()
            // Large messages hit the byte limit before the row limit.
            && self.roots.settled >= share.rows_max.min(self.window.rows()).div_ceil(4).max(1)
        {
            self.roots = Roots::default();
            self.fetches.want();
            self.fetches.waiting_in(now, Duration::ZERO);
        }
    }

    /// Records a truncated fetch. Returns whether the next one waits for rows to be settled.
    pub(crate) fn waits_for_roots(&mut self) -> bool {
        self.roots.left_out = matches!(self.reading(), Reading::Roots(_));
        self.roots.left_out
    }
}
