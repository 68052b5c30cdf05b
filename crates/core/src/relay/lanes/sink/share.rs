//! Each of several targets has a share of the window, so that a slow or unavailable one does not
//! delay the others. Rows that do not fit are parked. A target may buffer:
//!
//! - its share while it is up. Fetching waits a second for a full share to empty, then treats the
//!   target as slow;
//! - a few probe rows once it has been down for a second. Rows that have failed are parked apart
//!   from untried ones, so that they cannot take every probe.
//!
//! Subscribers count as another target. A single target has rows parked only while it rejects them (`rejecting`).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{GRACE, Sink};
use crate::relay::lanes::config::Fill;
use crate::relay::lanes::order::Window;
use crate::store::TargetCapacity;

/// Rows kept in memory to probe an unavailable target.
pub(super) const PROBE_ROWS: usize = 8;

/// After this long an outage may really be a run of bad messages, so more rows are read to find a
/// good one. Shorter outages are spared the writes.
const LONG_OUTAGE: Duration = Duration::from_secs(20);

impl Sink {
    pub(crate) fn has_share(&self) -> bool {
        let has_subscribers = self.parts.subscribers.exist() && !self.parts.is_strict();
        (self.parts.targets() > 1 || has_subscribers) && self.publisher().is_some()
    }

    /// Leaves room to fetch even when all other targets are full.
    fn share_of(&self, whole: usize) -> usize {
        (whole / 10 * 7 / self.parts.targets().max(1)).max(1)
    }

    pub(super) fn share_rows(&self) -> usize {
        self.share_of(self.parts.settings.window_rows)
    }

    pub(super) fn uses(&self, window: &Window, fill: Fill) -> bool {
        window.rows_of(self.index) >= fill.of(self.share_rows())
            || window.bytes_of(self.index)
                >= fill.of(self.share_of(self.parts.settings.window_bytes))
    }

    fn is_slow(&self, now: Instant) -> bool {
        self.full_since.is_some_and(|since| now >= since + GRACE)
    }

    /// Whether fetching waits for room in its share.
    pub(super) fn is_waited_for(&self, now: Instant) -> bool {
        self.has_share() && !self.breaker.is_open() && !self.is_slow(now)
    }

    /// How many rows it may buffer while it is unavailable.
    fn probe_rows(&self, now: Instant) -> usize {
        let is_long = self.has_been_down(LONG_OUTAGE, now);
        if is_long { PROBE_ROWS.max(self.share_rows() / 2) } else { PROBE_ROWS }
    }

    /// How many more retries fit in its share.
    fn retry_capacity(&self, window: &Window, now: Instant) -> usize {
        let is_down = self.has_been_down(GRACE, now);
        let rows = if is_down { self.probe_rows(now) } else { self.share_rows() };
        rows.div_ceil(4).saturating_sub(window.retries_of(self.index))
    }

    /// How many waiting rows a fetch may add, so that slow retries cannot fill the window. Several
    /// targets or topic roots are bounded by their shares instead.
    pub(super) fn waiting_rows_max(&self, window: &Window) -> Option<usize> {
        let (settings, retries) = (&self.parts.settings, window.retries_of(self.index));
        let quarter = settings.window_rows.div_ceil(4);
        (retries > 0 && !self.has_share() && settings.root_rows_max.is_none())
            .then_some(if retries >= quarter { 0 } else { quarter })
    }

    /// Whether a failed probe must return to the store, because it or the rows behind it keep
    /// untried rows from being fetched.
    pub(crate) fn is_crowded(&self, window: &Window, now: Instant) -> bool {
        if self.parts.is_strict() || self.publisher().is_none() {
            return false;
        }
        if self.has_share() {
            return self.has_been_down(GRACE, now)
                && (self.retry_capacity(window, now) == 0
                    || window.rows_of(self.index) > self.probe_rows(now)
                    || self.uses(window, Fill::ThreeQuarters));
        }
        (self.has_been_down(LONG_OUTAGE, now) || self.is_rejecting(now))
            && (self.has_unread
                || window.rows() >= self.parts.settings.window_rows / 2
                || window.bytes() >= self.parts.settings.window_bytes / 2
                || self.waiting_rows_max(window) == Some(0))
    }

    /// The mark under which this row is parked for the target.
    pub(crate) fn mark_of(&self, seq: i64) -> Arc<str> {
        let route = &self.parts.routes.list()[self.index];
        Arc::clone(if self.suspects.contains(seq) { &route.retry_mark } else { &route.mark })
    }

    /// Only waiting rows serve as probes, unless the target is rejecting messages.
    pub(crate) fn can_buffer(
        &self,
        window: &Window,
        seq: i64,
        waiting: bool,
        now: Instant,
    ) -> bool {
        if !self.has_share() {
            return true;
        }
        if self.suspects.contains(seq) && self.retry_capacity(window, now) == 0 {
            return false;
        }
        if !waiting && self.is_rejecting(now) {
            return true;
        }
        if self.has_been_down(GRACE, now) {
            let has_probes = window.rows_of(self.index) >= self.probe_rows(now);
            return waiting && !has_probes && !self.uses(window, Fill::ThreeQuarters);
        }
        // Resumed rows of a slow target take priority over new ones.
        self.is_waited_for(now) || !self.uses(window, if waiting { Fill::Full } else { Fill::Half })
    }

    /// Tracks a full share, and parks the queued rows of a target that stays down.
    pub(crate) fn keep_to_share(&mut self, window: &mut Window, has_unread: bool, now: Instant) {
        self.has_unread = has_unread;
        self.park_rejected(window, now);
        if !self.has_share() {
            return;
        }
        if self.uses(window, Fill::ThreeQuarters) {
            self.full_since.get_or_insert(now);
        } else if !self.uses(window, Fill::Quarter) || !self.is_slow(now) {
            self.full_since = None;
        }
        let is_down = self.has_been_down(GRACE, now) && !self.is_rejecting(now);
        if is_down && !self.is_emptied {
            for seq in window.parkable(|sink, _| sink == self.index) {
                window.park(seq, self.mark_of(seq));
            }
        }
        self.is_emptied = is_down;
    }

    /// How many rows fill three quarters of the share, at the current average size.
    fn rows_that_fit(&self, window: &Window) -> usize {
        let each = window.bytes_of(self.index) / window.rows_of(self.index).max(1);
        let bytes = Fill::ThreeQuarters.of(self.share_of(self.parts.settings.window_bytes));
        Fill::ThreeQuarters.of(self.share_rows()).min(bytes / each.max(1)).max(1)
    }

    /// How many parked rows it can take back. `None` for a single target that has parked none, so
    /// that rows parked by an earlier configuration are resumed.
    pub(super) fn capacities(&self, window: &Window, now: Instant) -> Option<[TargetCapacity; 2]> {
        if !self.has_share() && !self.rejections.has_parked() {
            return None;
        }
        let rows_max = match self.breaker.is_open() {
            _ if self.uses(window, Fill::ThreeQuarters) => 0,
            true if self.has_been_down(GRACE, now) => self.probe_rows(now),
            true => 0,
            false => self.rows_that_fit(window),
        };
        let route = &self.parts.routes.list()[self.index];
        let free = rows_max.saturating_sub(window.rows_of(self.index));
        let retries = self.retry_capacity(window, now).min(free.div_ceil(2));
        let marks =
            [(&route.mark, (free - retries).max(free.min(1))), (&route.retry_mark, retries)];
        Some(marks.map(|(mark, rows_max)| TargetCapacity { mark: mark.to_string(), rows_max }))
    }
}
