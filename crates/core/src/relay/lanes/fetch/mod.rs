//! Stage 2, fetch: decides when to read rows and from which sequence number.
//!
//! Two fetches can run at once:
//!
//! - The *head fetch* reads new messages. It starts at the lane's floor (low watermark), so it sees
//!   late commits at once. With a backlog it starts shortly before the read position instead: a
//!   key's earlier message may have committed just before the later one was sent.
//! - The *rescan* finds the remaining late commits. It starts at the floor during a backlog. Every
//!   few seconds, and after acquiring lanes, it starts at 0 (a *full scan*).

mod buffer;
mod capacity;
pub(crate) mod delayed;
pub(crate) mod held;
mod poll;
pub(crate) mod roots;
mod senders;
mod size;
pub(crate) mod watermark;

use std::time::Duration;

use tokio::time::Instant;

use self::capacity::LANE_ROWS_MIN;
use self::senders::{Check, Senders};
use self::size::FetchSize;
use self::watermark::OwnedLane;
use super::{Engine, Event, STORE_BACKOFF};
use crate::error::Result;
use crate::lane::Lane;
use crate::relay::Load;
use crate::relay::pace::Pace;
use crate::store::{FetchRequest, FetchResult, LaneCursor, Reading};

/// The head fetch starts at the floors while no position is further ahead than this.
const FROM_FLOOR_SEQS: i64 = 8_192;
/// Minimum intervals between rescans and between full scans.
const RESCAN_EVERY: Duration = Duration::from_millis(100);
const FULL_EVERY: Duration = Duration::from_secs(3);
/// Rescans may use at most 1/20 of the time.
const RESCAN_SHARE: u32 = 20;
const RESCAN_ROWS_MAX: usize = 1_024;

/// Stride between the first lanes of consecutive fetches. Prime, so that every lane gets a turn.
const LANE_STRIDE: u64 = 10_007;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Slot {
    Head,
    Rescan,
}

pub(crate) struct Fetches {
    /// Fetches started so far, which is also the latest one's number.
    pub(crate) started: u64,
    head: Option<u64>,
    rescan: Option<u64>,
    refilling: bool,
    size: FetchSize,
    wanted: bool,
    /// A wake-up arrived since the last head fetch started.
    woken: bool,
    pace: Pace,
    load: Load,
    /// How long new messages and results gather, after the last head fetch. Zero with a backlog.
    pub(crate) linger: Duration,
    /// Wake-ups and quick polls wait for this.
    gather_until: Instant,
    /// When a fetch last returned rows.
    found_at: Option<Instant>,
    /// Rows were refused because their key had just failed: fetch again once that is settled.
    pub(crate) refused: bool,
    pub(crate) failures: u32,
    not_before: Instant,
    next_poll: Instant,
    next_waiting: Instant,
    next_rescan: Instant,
    next_full: Instant,
    /// The last full scan was quick enough for the store's idle check.
    is_full_quick: bool,
    /// When the fetch now being buffered finished.
    pub(crate) read_at: Instant,
    /// Window bytes reserved for running fetches.
    reserved: usize,
    /// Lanes the last head fetch skipped because they have too many queued rows.
    pub(crate) capped: Vec<Lane>,
    /// How many lanes the last head fetch skipped or could not read to their end.
    backlogged: usize,
    senders: Senders,
}

/// A finished fetch.
pub(crate) struct Completed {
    slot: Slot,
    number: u64,
    full: bool,
    woken: bool,
    /// Lane, epoch and starting seq.
    from: Vec<(Lane, i64, i64)>,
    rows_max: usize,
    bytes_max: usize,
    /// Start and end on the boot clock.
    at: (Duration, Duration),
    started: Instant,
    ended: Instant,
    check: Box<Check>,
    /// `None` if the store was idle.
    result: Result<Option<FetchResult>>,
}

impl Fetches {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            started: 0,
            head: None,
            rescan: None,
            refilling: false,
            size: FetchSize::default(),
            wanted: true,
            woken: false,
            pace: Pace::default(),
            load: Load::default(),
            linger: Duration::ZERO,
            gather_until: now,
            found_at: None,
            refused: false,
            failures: 0,
            not_before: now,
            next_poll: now,
            next_waiting: now,
            next_rescan: now,
            next_full: now + FULL_EVERY,
            is_full_quick: false,
            read_at: now,
            reserved: 0,
            capped: Vec::new(),
            backlogged: 0,
            senders: Senders::default(),
        }
    }

    pub(crate) fn want(&mut self) {
        self.wanted = true;
    }

    /// Requests an immediate fetch of ready and waiting rows.
    pub(crate) fn want_head(&mut self, now: Instant) {
        self.wanted = true;
        (self.next_poll, self.next_waiting) = (now, now);
    }

    /// Requests an immediate full scan.
    pub(crate) fn want_full(&mut self, now: Instant) {
        self.next_full = now;
    }

    pub(crate) fn want_if_refused(&mut self) {
        self.wanted |= std::mem::take(&mut self.refused);
    }

    /// All fetches up to this number have finished.
    pub(crate) fn ended(&self) -> u64 {
        match (self.head, self.rescan) {
            (Some(one), Some(other)) => one.min(other) - 1,
            (Some(one), None) | (None, Some(one)) => one - 1,
            (None, None) => self.started,
        }
    }

    pub(crate) fn waiting_in(&mut self, now: Instant, after: Duration) {
        self.next_waiting = self.next_waiting.min(now + after);
    }
}

impl Engine {
    /// When the next fetch is due. With a full window there is no deadline: a finished publish
    /// wakes the loop.
    pub(crate) fn fetch_deadline(&self, now: Instant) -> Option<Instant> {
        let fetches = &self.fetches;
        if !self.may_fetch() || !self.has_capacity(4, now) {
            return None;
        }
        let head = fetches.next_head().max(fetches.not_before);
        let head = (fetches.head.is_none() && self.has_capacity(3, now)).then_some(head);
        let rescan = fetches.rescan.is_none().then_some(fetches.next_full.max(fetches.not_before));
        head.into_iter().chain(rescan).min()
    }

    fn may_fetch(&self) -> bool {
        self.stop_by.is_none()
            && self.pauses.loaded
            && self.lanes.len() > 0
            // A failing fetch is retried regardless, to learn when the lanes can be served again.
            && (self.parts.clock.since_boot() < self.leases.valid_until || self.leases.lapsing)
    }

    pub(crate) fn begin_fetches(&mut self, now: Instant) {
        if now < self.fetches.not_before || !self.may_fetch() {
            return;
        }
        self.begin_refill(now);
        self.begin_head_fetch(now);
        self.begin_rescan(now);
    }

    fn begin_head_fetch(&mut self, now: Instant) {
        let uncapped = |lane: &Lane| self.window.queued_in(*lane) <= self.lane_cap() / 2;
        let wanted = self.fetches.wanted
            || now >= self.fetches.next_head()
            || self.fetches.capped.iter().any(uncapped);
        if self.fetches.head.is_some() || !wanted || !self.has_capacity(3, now) {
            return;
        }
        let from_floor = self.starts_at_floor();
        let cap = self.lane_cap();
        let (mut from, capped): (Vec<_>, Vec<_>) = self
            .lanes
            .iter()
            .filter(|(_, owned)| !owned.vacating)
            .map(|(lane, owned)| {
                let after = if from_floor { owned.floor } else { self.lanes.overlap(owned) };
                // A stored floor is wrong if the sequence was reset, so verify it first.
                (lane, owned.epoch, if owned.fresh { 0 } else { after })
            })
            .partition(|(lane, _, _)| self.window.queued_in(*lane) < cap);
        self.fetches.capped = capped.iter().map(|(lane, _, _)| *lane).collect();
        let idle_within = (from_floor && self.is_idle(now) && self.pauses.is_empty())
            .then_some(self.parts.settings.poll);
        self.fetches.wanted = false;
        let rows_max = (self.parts.settings.window_rows - self.window.rows())
            .min(self.rows_that_shares_allow(now));
        let waiting = now >= self.fetches.next_waiting;
        self.fetches.next_poll = now + self.poll_interval();
        if waiting {
            self.fetches.next_waiting = self.fetches.next_poll;
            // Capped lanes still fetch their waiting rows.
            from.extend(capped.into_iter().map(|(lane, epoch, _)| (lane, epoch, i64::MAX)));
        }
        if from_floor {
            self.fetches.next_rescan = now + RESCAN_EVERY;
        }
        // Wake-ups and quick polls skip the horizon, for latency. Regular polls advance the floors.
        let is_quick = from_floor && !waiting;
        let waiting = waiting && self.waiting_rows_max() > 0;
        let rows_max = if waiting { rows_max.min(self.waiting_rows_max()) } else { rows_max };
        let request = FetchRequest {
            ready: true,
            waiting,
            glance: is_quick,
            rows_max,
            ..FetchRequest::default()
        };
        let check = if from_floor {
            Check::default()
        } else {
            self.fetches
                .senders
                .check(self.lanes.overdue(&from, self.parts.clock.since_boot()), now)
        };
        self.begin_fetch(Slot::Head, from, request, check, idle_within);
        self.fetches.woken = false;
    }

    fn starts_at_floor(&self) -> bool {
        // The other modes always do, because late commits must go first.
        self.reading() != Reading::Lanes
            || self.lanes.iter().all(|(_, owned)| owned.position - owned.floor <= FROM_FLOOR_SEQS)
    }

    fn begin_rescan(&mut self, now: Instant) {
        // Above the head fetch's cap, to find keys behind a hot one without filling the window.
        let cap = self.lane_cap().saturating_mul(3);
        let is_read =
            |lane: Lane, owned: &OwnedLane| !owned.vacating && self.window.queued_in(lane) < cap;
        let fresh = self.lanes.iter().any(|(lane, owned)| owned.fresh && is_read(lane, owned));
        let full = fresh || now >= self.fetches.next_full;
        // An idle poll from the floors covers the same range.
        let due = now >= self.fetches.next_rescan && !(self.is_idle(now) && self.starts_at_floor());
        if self.fetches.rescan.is_some() || !(full || due) || !self.has_capacity(4, now) {
            return;
        }
        self.fetches.next_rescan = now + RESCAN_EVERY;
        if full {
            self.fetches.next_full = now + FULL_EVERY;
        }
        let from = self
            .lanes
            .iter()
            .filter(|(lane, owned)| is_read(*lane, owned))
            .map(|(lane, owned)| (lane, owned.epoch, if full { 0 } else { owned.floor }))
            .collect();
        let rows_max =
            RESCAN_ROWS_MAX.min(self.parts.settings.window_rows.saturating_sub(self.window.rows()));
        let request =
            FetchRequest { ready: true, background: true, rows_max, ..FetchRequest::default() };
        let idle_within = (!fresh && self.is_long_idle(now)).then_some(Duration::ZERO);
        self.begin_fetch(Slot::Rescan, from, request, Check::default(), idle_within);
    }

    fn begin_fetch(
        &mut self,
        slot: Slot,
        mut from: Vec<(Lane, i64, i64)>,
        mut request: FetchRequest,
        mut check: Check,
        idle_within: Option<Duration>,
    ) {
        if from.is_empty() || request.rows_max == 0 {
            return;
        }
        self.fetches.started += 1;
        let number = self.fetches.started;
        // Rotate the lanes so that the row limit does not always starve the same ones.
        let first = number.wrapping_mul(LANE_STRIDE) % from.len() as u64;
        from.rotate_left(usize::try_from(first).unwrap_or(0));
        *match slot {
            Slot::Head => &mut self.fetches.head,
            Slot::Rescan => &mut self.fetches.rescan,
        } = Some(number);
        let free = self.parts.settings.window_bytes.saturating_sub(self.bytes_taken());
        // Split the free bytes so that neither fetch starves the other.
        let quarter = (free / 4).max(1);
        let bytes_max = if slot == Slot::Rescan { quarter } else { quarter * 3 };
        (request.rows_max, request.bytes_max) =
            self.fetches.size.limit((request.rows_max, bytes_max));
        // An even share would starve the ordered runs of a few hot lanes.
        let hot =
            self.lane_cap().checked_div(self.fetches.backlogged).filter(|_| slot == Slot::Head);
        let hot = hot.unwrap_or(0).min(request.rows_max);
        request.lane_rows_max = (request.rows_max / from.len()).max(hot).max(LANE_ROWS_MIN);
        self.fetches.reserved += request.bytes_max;
        // Other modes, and stores without horizons, may return rows below `after`.
        let is_exact = self.reading() == Reading::Lanes && self.lanes.has_horizons();
        let after =
            |(lane, _, after): &(Lane, i64, i64)| (*lane, if is_exact { *after } else { 0 });
        request.known = self.window.known(&from.iter().map(after).collect());
        request.known.extend(self.deferred());
        request.known.extend(self.settles.rejected.skipped().map(|(_, seq)| seq));
        request.reading = self.reading();
        request.lanes =
            from.iter().map(|(lane, _, after)| LaneCursor { lane: *lane, after: *after }).collect();
        let FetchRequest { rows_max, bytes_max, .. } = request;
        let woken = self.fetches.woken;
        let full = from.iter().all(|(_, _, after)| *after == 0);
        let store = self.parts.store.clone();
        let clock = self.parts.clock.clone();
        let started_at = clock.since_boot();
        self.parts.progress.looks(1);
        self.tasks.spawn(async move {
            let started = Instant::now();
            let result = poll::fetch(store.as_ref(), &request, &mut check, idle_within).await;
            let ended = Instant::now();
            let at = (started_at, clock.since_boot());
            Event::Fetched(Completed {
                slot,
                number,
                full,
                woken,
                from,
                rows_max,
                bytes_max,
                at,
                started,
                ended,
                check: Box::new(check),
                result,
            })
        });
    }

    pub(crate) fn on_fetched(&mut self, done: Completed, now: Instant) {
        self.fetches.reserved -= done.bytes_max;
        *match done.slot {
            Slot::Head => &mut self.fetches.head,
            Slot::Rescan => &mut self.fetches.rescan,
        } = None;
        let took = done.ended.saturating_duration_since(done.started);
        if let Some(result) = done.result.as_ref().map(Option::as_ref).transpose() {
            self.fetches.size.observe(result, done.bytes_max, took, now);
        }
        if done.slot == Slot::Rescan {
            let pause = took * RESCAN_SHARE;
            self.fetches.next_rescan = now + pause.max(RESCAN_EVERY);
            if done.full {
                self.fetches.next_full = now + pause.max(FULL_EVERY);
                self.fetches.is_full_quick = pause <= FULL_EVERY;
            }
        }
        let checked = done.result.is_ok().then(|| self.fetches.senders.checked(&done.check, now));
        let ended = checked.flatten();
        let skipped = |seq| done.from.iter().any(|(.., after)| seq < *after && *after < i64::MAX);
        match done.result {
            Ok(_) if ended.is_some_and(skipped) => self.fetches.want_head(now),
            Err(error) => {
                self.fetches.failures += 1;
                self.lanes.assume_crash();
                self.fetches.wanted = true;
                self.fetches.not_before =
                    now + STORE_BACKOFF.wait_with_jitter(self.fetches.failures);
                self.work_failed(error, now);
            }
            Ok(None) => {
                self.confirm_no_pauses(now);
                self.schedule_quick_poll(now, took);
            }
            Ok(Some(response)) => {
                (self.fetches.failures, self.pauses.is_confirmed) = (0, false);
                self.store_succeeded();
                let has_more = response.truncated && !self.waits_for_roots();
                if let Some(after) = response.next_due_in {
                    self.fetches.waiting_in(now, after);
                }
                self.fetches.read_at = done.ended;
                if done.slot == Slot::Head {
                    let cut = done.from.iter().filter(|(lane, ..)| response.is_cut(*lane));
                    self.fetches.backlogged = cut.count() + self.fetches.capped.len();
                    self.fetches.gather(&response, done.rows_max, done.started);
                }
                let found = response.truncated || !response.rows.is_empty();
                self.drain_fetched(done.number, done.slot == Slot::Head, done.full, found);
                self.fetches.found_at = found.then_some(now).or(self.fetches.found_at);
                // Rows that are read again, as during an outage, must not keep the polls quick.
                let (newest, rows) = (self.lanes.newest(), self.window.rows());
                self.buffer_rows(response, done.number, &done.from, &done.check.ranges, done.at);
                // The same rows would be refused again until their key is settled.
                let was_refused = self.fetches.refused && self.window.rows() <= rows;
                self.fetches.wanted |=
                    has_more && !(was_refused && self.settles.rejected.is_empty());
                if self.lanes.newest() > newest && !done.woken {
                    self.fetches.pace.found(now);
                }
                self.schedule_quick_poll(now, took);
            }
        }
        // Last, because a sender may have ended after this very fetch had read its range.
        ended.inspect(|seq| self.lanes.reread_above(*seq));
        self.window.fetches_ended(self.fetches.ended());
    }
}
