//! The store calls of one fetch or scan.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::passed::Passed;
use super::senders::Check;
use super::size::FetchSize;
use crate::error::Result;
use crate::relay::Parts;
use crate::relay::lanes::tables::Tables;
use crate::store::{FetchRequest, FetchResult, LaneCursor, Reading};

/// Prime, so that every lane gets a turn.
const LANE_STRIDE: usize = 10_007;

pub(super) struct Call {
    parts: Arc<Parts>,
    pub(super) request: FetchRequest,
    pub(super) check: Check,
    pub(super) passed: Passed,
    /// If set, nothing is read unless the store has work within this time.
    pub(super) idle_within: Option<Duration>,
}

pub(super) struct Completed {
    pub(super) request: FetchRequest,
    pub(super) check: Check,
    pub(super) passed: Passed,
    pub(super) during: Range<Instant>,
    pub(super) on_boot_clock: Range<Duration>,
    /// `None` if the store was idle.
    pub(super) result: Result<Option<FetchResult>>,
}

impl Completed {
    pub(super) fn took(&self) -> Duration {
        self.during.end - self.during.start
    }
}

impl Call {
    /// A read of the ready rows that the window lacks. The caller sets its limits.
    pub(super) fn new(
        parts: &Arc<Parts>,
        reading: Reading,
        mut from: Vec<LaneCursor>,
        turn: &mut usize,
        Tables { lanes, window, .. }: &Tables,
    ) -> Option<Self> {
        // Each lane comes first in turn, so that the row limit starves none.
        *turn = turn.wrapping_add(LANE_STRIDE);
        let first = turn.checked_rem(from.len())?;
        from.rotate_left(first);
        // Other modes, and stores without horizons, may return rows below `after`.
        let is_exact = reading == Reading::Lanes && lanes.has_horizons();
        let afters = from.iter().map(|from| (from.lane, if is_exact { from.after } else { 0 }));
        let known = window.known(&afters.collect());
        let request =
            FetchRequest { reading, lanes: from, ready: true, known, ..Default::default() };
        parts.progress.looks(1);
        Some(Self {
            parts: Arc::clone(parts),
            request,
            check: Check::default(),
            passed: Passed::default(),
            idle_within: None,
        })
    }

    pub(super) fn limited(mut self, size: &FetchSize) -> Self {
        self.request.rows_max = self.request.rows_max.min(size.rows());
        self.request.bytes_max = self.request.bytes_max.min(size.bytes());
        self
    }

    pub(super) async fn run(mut self) -> Completed {
        let (started, since_boot) = (Instant::now(), self.parts.clock.since_boot());
        let result = self.read().await;
        let during = started..Instant::now();
        let on_boot_clock = since_boot..self.parts.clock.since_boot();
        Completed {
            request: self.request,
            check: self.check,
            passed: self.passed,
            during,
            on_boot_clock,
            result,
        }
    }

    async fn read(&mut self) -> Result<Option<FetchResult>> {
        let store = self.parts.store.as_ref();
        if let Some(within) = self.idle_within
            && store.is_idle(&self.request.lanes, within).await?
        {
            return Ok(None);
        }
        self.check.before_fetch(store).await?;
        let response = store.look(&self.request).await?;
        self.check.after_fetch(store).await?;
        self.passed.search(&self.parts, &self.request, &response).await?;
        if !self.request.background {
            self.parts.prepare_sources(&response).await?;
            let Parts { subscribers, routes, .. } = &*self.parts;
            subscribers.refresh(store, routes, &response, !self.request.known.is_empty()).await?;
        }

        if matches!(self.request.reading, Reading::Roots(_)) && self.parts.subscribers.exist() {
            self.parts.root_reads.must_end.notify_one();
            return Ok(Some(FetchResult::default()));
        }
        Ok(Some(response))
    }
}
