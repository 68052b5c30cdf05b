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
use crate::relay::lanes::sink::Room;
use crate::relay::lanes::watermark::Lanes;
use crate::store::{LaneCursor, Reading};

/// Minimum intervals between scans and between full scans.
const EVERY: Duration = Duration::from_millis(100);
const FULL_EVERY: Duration = Duration::from_secs(3);
/// Scans may use about 1/20 of the time.
const SHARE: u32 = 20;
/// This long after the last message the floors are up to date, so the store's idle check will do.
pub(super) const IDLE_AFTER: Duration = FULL_EVERY.saturating_mul(3);

pub(super) struct Scans {
    running: Option<Start>,
    next: Instant,
    next_full: Instant,
    full_took: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    Zero,
    Floors,
}

impl Scans {
    pub(super) fn new(now: Instant) -> Self {
        Self { running: None, next: now, next_full: now + FULL_EVERY, full_took: Duration::ZERO }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.running.is_none().then_some(self.next_full)
    }

    /// `from_floors` tells where fetches start.
    pub(super) fn begin(
        &mut self,
        parts: &Arc<Parts>,
        lanes: &mut Lanes,
        room: Room<'_>,
        from_floors: bool,
        is_long_idle: bool,
    ) -> Option<Call> {
        let start = if room.now >= self.deadline()? {
            self.next_full = room.now + FULL_EVERY;
            Start::Zero
        } else {
            (!from_floors && room.now >= self.next).then_some(Start::Floors)?
        };
        let from = lanes.served().filter(|(_, owned)| !owned.fresh).map(|(lane, owned)| {
            LaneCursor { lane, after: if start == Start::Zero { 0 } else { owned.floor } }
        });
        let mut call = Call::new(parts, Reading::Lanes, from.collect(), lanes, room.window)?;
        let request = &mut call.request;
        (request.background, request.lane_rows_max) = (true, 1);
        // A store may take a result that reaches the row limit for truncated.
        request.rows_max = request.lanes.len() * LANE_ROWS_MIN;
        request.bytes_max = Fill::Quarter.of(room.free_bytes());
        // The idle check has no connection of its own, so it must be quick.
        let is_quick = self.full_took * SHARE <= FULL_EVERY;
        call.idle_within = (is_long_idle && is_quick).then_some(Duration::ZERO);
        lanes.begin_scan(&room.window.lowest(), from_floors);
        self.running = Some(start);
        Some(call)
    }

    pub(super) fn ended(&mut self, took: Duration, now: Instant) {
        self.next = now + EVERY.max(took * SHARE);
        if self.running.take() == Some(Start::Zero) {
            // One slow scan may have been a freeze of this process.
            let usual = took.min(std::mem::replace(&mut self.full_took, took));
            self.next_full = now + FULL_EVERY.max(usual * SHARE);
        }
    }
}
