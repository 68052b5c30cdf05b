//! Stage 2, fetch: decides when to read rows and from which sequence number.
//!
//! One read at a time adds rows to the window: a *fetch* of the lanes, or a *refill* of the streams
//! (`held`). Rows that are settled during a read stay in the window until it has ended, so it cannot
//! bring them back or pass them.
//!
//! A fetch starts at the lane's floor (low watermark), so it sees late commits at once. With a
//! backlog it starts shortly before the read position instead: a key's earlier message may have
//! committed just before the later one was sent. The `scan` checks the range below that.

mod buffer;
mod call;
mod delayed;
mod held;
mod passed;
mod poll;
mod route;
mod scan;
mod senders;
mod size;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use self::call::{Call, Completed};
use self::delayed::Joins;
use self::held::Refilled;
use self::passed::Passed;
use self::poll::Schedule;
use self::scan::Scans;
use self::senders::Senders;
use self::size::FetchSize;
use super::config::{Fill, LANE_ROWS_MIN};
use super::control::shutdown::Phase;
use super::order::{Rewind, Window};
use super::sink::Room;
use super::tables::Tables;
use super::watermark::{Lanes, NO_READY_ROWS};
use crate::lane::Lane;
use crate::relay::Parts;
use crate::store::LaneCursor;

pub(super) struct Fetcher {
    parts: Arc<Parts>,
    schedule: Schedule,
    scans: Scans,
    size: FetchSize,
    senders: Senders,
    joins: Joins,
    /// A fetch or refill is running.
    is_reading: bool,
    /// The last of those was a refill. They take turns.
    has_refilled: bool,
    /// The window has refused rows: fetch again after a settlement.
    was_refused: bool,
    /// The rows settled since a fetch left out part of a topic root.
    settled_of_roots: Option<usize>,
    /// Lanes that the last fetch skipped because they have too many queued rows.
    capped: Vec<Lane>,
    /// How many lanes the last fetch skipped or could not read to their end.
    backlogged: usize,
    turn: usize,
    failures: u32,
    not_before: Instant,
}

/// A finished call.
pub(super) struct Read(Box<Ended>);

enum Ended {
    /// `is_last` if it read everything, with an empty window, during a drain.
    Fetch {
        done: Completed,
        is_last: bool,
        was_woken: bool,
    },
    Refill(Refilled),
    Scan(Completed),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    /// The store has no work, pause or request.
    Idle,
    /// A drain has nothing left to publish.
    Drained,
    Other,
}

impl Fetcher {
    pub(super) fn new(parts: &Arc<Parts>, start: Instant) -> Self {
        Self {
            parts: Arc::clone(parts),
            schedule: Schedule::new(parts, start),
            scans: Scans::new(start),
            size: FetchSize::default(),
            senders: Senders::default(),
            joins: Joins::default(),
            is_reading: false,
            has_refilled: false,
            was_refused: false,
            settled_of_roots: None,
            capped: Vec::new(),
            backlogged: 0,
            turn: 0,
            failures: 0,
            not_before: start,
        }
    }

    pub(super) fn wake(&mut self) {
        self.schedule.wake();
    }

    pub(super) fn want(&mut self) {
        self.schedule.want();
    }

    /// A waiting row falls due at this time.
    pub(super) fn want_waiting(&mut self, at: Instant) {
        self.schedule.want_waiting(at);
    }

    /// How long new messages and results gather.
    pub(super) fn linger(&self) -> Duration {
        self.schedule.linger()
    }

    pub(super) fn is_reading(&self) -> bool {
        self.is_reading
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failures > 0
    }

    /// Whether the next poll is expected to find nothing.
    pub(super) fn is_idle(&self, window: &Window, now: Instant) -> bool {
        window.rows() == 0 && self.schedule.is_quiet_for(self.parts.settings.poll, now)
    }

    /// Whether a full lane or topic root leaves rows unread.
    pub(super) fn is_skipping_rows(&self) -> bool {
        !self.capped.is_empty() || self.settled_of_roots.is_some()
    }

    /// The row was parked without being fetched.
    pub(super) fn forget(&mut self, seq: i64) {
        self.joins.forget(seq);
    }

    /// A settlement wrote `rows` results, and released the held rows of these keys.
    pub(super) fn settled(&mut self, rows: usize, released: &HashSet<Arc<str>>) {
        self.settled_of_roots = self.settled_of_roots.map(|settled| settled + rows);
        self.joins.rejoin(released);
    }

    /// Applies the window's evictions and, between reads, its settlements.
    pub(super) fn catch_up(&mut self, Tables { lanes, window, .. }: &mut Tables) {
        let mut rewinds = window.take_rewinds();
        if self.parts.is_strict() && rewinds.values().any(|rewind| *rewind == Rewind::Lane) {
            // The rows of any lane may belong after the evicted ones.
            rewinds = lanes.iter().map(|(lane, _)| (lane, Rewind::Lane)).collect();
        }
        self.joins.rewound(&rewinds);
        rewinds.into_iter().for_each(|(lane, rewind)| lanes.rewind(lane, rewind));
        if !self.is_reading && window.drop_settled() && std::mem::take(&mut self.was_refused) {
            self.want();
        }
    }

    /// With a full window there is no deadline: a finished publish wakes the loop.
    pub(super) fn deadline(&self, tables: &Tables, now: Instant) -> Option<Instant> {
        let room = tables.room(&self.parts, now);
        let due =
            self.fetch_due(&tables.lanes, room).into_iter().chain(self.scans.deadline()).min()?;
        room.is_below(Fill::Full).then(|| due.max(self.not_before))
    }

    fn fetch_due(&self, lanes: &Lanes, room: Room<'_>) -> Option<Instant> {
        let cap = self.parts.lane_cap(lanes.len());
        let is_uncapped = self.capped.iter().any(|lane| room.window.queued_in(*lane) <= cap / 2);
        (!self.is_reading).then(|| self.schedule.due(is_uncapped, room))
    }

    /// Starts the calls that are due. [`Fetcher::catch_up`] must come first.
    pub(super) fn begin(
        &mut self,
        tables: &mut Tables,
        phase: Phase,
        has_pauses: bool,
        now: Instant,
    ) -> Vec<BoxFuture<'static, Read>> {
        let parts = Arc::clone(&self.parts);
        let (Tables { lanes, window, .. }, room) = (&*tables, tables.room(&parts, now));
        if now < self.not_before || !room.is_below(Fill::Full) {
            return Vec::new();
        }
        let is_last = phase == Phase::Draining && window.rows() == 0;
        if is_last || self.has_root_run_low(window) {
            self.want();
            self.want_waiting(now);
        }
        let from_floors = self.starts_at_floors(lanes);
        let is_idle = from_floors && !has_pauses && self.is_idle(window, now);
        let is_long_idle = is_idle && self.schedule.is_quiet_for(scan::IDLE_AFTER, now);
        let is_due = self.fetch_due(lanes, room).is_some_and(|at| at <= now);
        let scan = self.scans.begin(&parts, tables, from_floors, is_long_idle, now);
        let scan = scan.map(|call| call.limited(&self.size).run().map(Ended::Scan).boxed());
        let mut read = None;
        if is_due && self.has_refilled {
            read = self.begin_fetch(tables, is_idle, is_last, now);
        }
        if read.is_none() && !self.is_reading {
            let refill = held::begin(&parts, tables, &self.size, now);
            read = refill.map(|call| call.map(Ended::Refill).boxed());
            self.has_refilled = read.is_some();
        }
        if is_due && read.is_none() {
            read = self.begin_fetch(tables, is_idle, is_last, now);
        }
        self.is_reading |= read.is_some();
        read.into_iter()
            .chain(scan)
            .map(|call| call.map(|ended| Read(ended.into())).boxed())
            .collect()
    }

    /// The other modes always do, because late commits must go first.
    fn starts_at_floors(&self, lanes: &Lanes) -> bool {
        !(self.parts.reads_by_lane() && lanes.is_far_from_floors())
    }

    /// The store returns only the first rows of each topic root. More are fetched once a quarter of
    /// a share is settled. Large messages hit its byte limit before its row limit.
    fn has_root_run_low(&mut self, window: &Window) -> bool {
        let share = self.parts.settings.root_rows_max.unwrap_or(0).min(window.rows());
        self.settled_of_roots.take_if(|settled| *settled >= share.div_ceil(4).max(1)).is_some()
    }

    fn begin_fetch(
        &mut self,
        tables: &mut Tables,
        is_idle: bool,
        is_last: bool,
        now: Instant,
    ) -> Option<BoxFuture<'static, Ended>> {
        let (lanes, room) = (&tables.lanes, tables.room(&self.parts, now));
        let (from_floors, cap) = (self.starts_at_floors(lanes), self.parts.lane_cap(lanes.len()));
        let poll = self.schedule.begin(now);
        let mut from = Vec::new();
        self.capped.clear();
        for (lane, owned) in lanes.served() {
            let after = if from_floors { owned.floor } else { lanes.overlap(owned) };
            if room.window.queued_in(lane) < cap {
                // A stored floor is wrong if the sequence was reset, so verify it first.
                from.push(LaneCursor {
                    lane,
                    after: if owned.fresh || is_last { 0 } else { after },
                });
            } else {
                self.capped.push(lane);
                from.extend(poll.is_regular.then_some(LaneCursor { lane, after: NO_READY_ROWS }));
            }
        }
        let mut call = Call::new(&self.parts, self.parts.reading(), from, &mut self.turn, tables)?;
        if !from_floors {
            let overdue = lanes.overdue(&call.request.lanes, self.parts.clock.since_boot());
            call.check = self.senders.check(overdue, now);
        }
        call.passed = Passed::new(&self.parts, &call.request, &tables.window);
        call.idle_within = is_idle.then_some(self.parts.settings.poll);
        let (request, of_each_kind) = (&mut call.request, room.free_rows_of_each_kind());
        let by_lane = self.parts.reads_by_lane();
        request.known.extend(self.joins.deferred(lanes, room.window, &self.capped, by_lane));
        // Wake-ups and quick polls skip the horizon, for latency. Regular polls advance the floors.
        request.glance = from_floors && !poll.is_regular;
        request.waiting = poll.is_regular && of_each_kind > 0;
        let rows_max = if request.waiting { of_each_kind } else { room.free_rows() };
        request.rows_max = self.size.rows().min(rows_max);
        request.bytes_max = self.size.bytes().min(Fill::ThreeQuarters.of(room.free_bytes()));
        // An even share would starve the ordered runs of a few hot lanes.
        let hot = cap.checked_div(self.backlogged).unwrap_or(0).min(request.rows_max);
        request.lane_rows_max =
            (request.rows_max / request.lanes.len()).max(hot).max(LANE_ROWS_MIN);
        tables.lanes.begin_fetch();
        self.has_refilled = false;
        let was_woken = poll.was_woken;
        Some(call.run().map(move |done| Ended::Fetch { done, is_last, was_woken }).boxed())
    }
}
