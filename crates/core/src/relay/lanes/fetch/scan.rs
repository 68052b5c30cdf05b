//! The scan finds each lane's first row that the window lacks, which moves the floor and reveals
//! what fetches have missed. It buffers nothing, so it can run beside them however slow it is.
//!
//! It starts at the floors while fetches do not, and every few seconds at 0 (a *full scan*).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::call::Call;
use crate::relay::Parts;
use crate::relay::lanes::config::{Fill, LANE_ROWS_MIN};
use crate::relay::lanes::tables::Tables;
use crate::relay::periodic::Periodic;
use crate::store::{LaneCursor, Reading};

/// Minimum intervals between scans and between full scans.
const EVERY: Duration = Duration::from_millis(100);
const FULL_EVERY: Duration = Duration::from_secs(3);
/// This long after the last message the floors are up to date, so the store's idle check will do.
pub(super) const IDLE_AFTER: Duration = FULL_EVERY.saturating_mul(3);

pub(super) struct Scans {
    running: Option<Start>,
    any: Periodic,
    full: Periodic,
    turn: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    Zero,
    Floors,
}

impl Scans {
    pub(super) fn new(now: Instant) -> Self {
        let full = Periodic::new(FULL_EVERY, now + FULL_EVERY);
        Self { running: None, any: Periodic::new(EVERY, now), full, turn: 0 }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.running.is_none().then_some(self.full.due)
    }

    /// `from_floors` tells where fetches start.
    pub(super) fn begin(
        &mut self,
        parts: &Arc<Parts>,
        tables: &mut Tables,
        from_floors: bool,
        is_long_idle: bool,
        now: Instant,
    ) -> Option<Call> {
        let start = if now >= self.deadline()? {
            self.full.due = now + FULL_EVERY;
            Start::Zero
        } else {
            (!from_floors && now >= self.any.due).then_some(Start::Floors)?
        };
        let from = tables.lanes.served().filter(|(_, owned)| !owned.fresh).map(|(lane, owned)| {
            LaneCursor { lane, after: if start == Start::Zero { 0 } else { owned.floor } }
        });
        let mut call = Call::new(parts, Reading::Lanes, from.collect(), &mut self.turn, tables)?;
        let request = &mut call.request;
        (request.background, request.lane_rows_max) = (true, 1);
        // A store may take a result that reaches the row limit for truncated.
        request.rows_max = request.lanes.len() * LANE_ROWS_MIN;
        request.bytes_max = Fill::Quarter.of(tables.room(parts, now).free_bytes());
        // The idle check has no connection of its own, so it must be quick.
        call.idle_within = (is_long_idle && !self.full.is_slow()).then_some(Duration::ZERO);
        tables.lanes.begin_scan(&tables.window.lowest(), from_floors);
        self.running = Some(start);
        Some(call)
    }

    pub(super) fn ended(&mut self, took: Duration, now: Instant) {
        self.any.ended(took, now);
        if self.running.take() == Some(Start::Zero) {
            self.full.ended(took, now);
        }
    }
}
