//! The epoch, floor and read position of each owned lane.
//!
//! The floor is a low watermark: no ready row is known to remain at or below it. Fetches start
//! there to skip old rows. A transaction can allocate a seq early and commit late, so the floor
//! advances only over a range that a fetch from the floor has read completely.
//!
//! It also never passes the highest committed seq seen. After a crash PostgreSQL can reissue seqs
//! that no commit had made durable.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::order::Rewind;
use crate::lane::Lane;
use crate::relay::bounds::bound;
use crate::store::{FetchResult, Horizon, LaneCursor, LaneLease, Row};

/// Minimum age of a seq before the floor may pass it. Some stores cannot see a transaction
/// between allocating its seq and writing its row. The full scan covers longer stalls.
const MARGIN: Duration = Duration::from_secs(1);

/// During a backlog, a fetch overlaps enough to cover transactions of this duration. Longer
/// ones are watched as open senders.
const LATE: Duration = Duration::from_secs(1);

/// Like [`MARGIN`], for decisions that put only ordering at risk.
const ORDER_MARGIN: Duration = Duration::from_millis(100);

/// The overlap, in seqs, for stores that report no horizons.
const OVERLAP_SEQS: i64 = 256;

/// Horizons kept before the history is thinned.
const HORIZONS_MAX: usize = 64;

/// Fetches start at the floors while no position is further ahead than this.
const FROM_FLOOR_SEQS: i64 = 8_192;

/// The start of a fetch that reads only a lane's waiting rows.
pub(super) const NO_READY_ROWS: i64 = i64::MAX;

#[derive(Debug, Clone, Copy)]
pub(crate) struct OwnedLane {
    pub(crate) epoch: i64,
    pub(crate) floor: i64,
    /// The highest seq read.
    pub(crate) position: i64,
    /// Everything up to this seq has been read, or belongs to a watched sender.
    complete: i64,
    /// Set since the last fetch began, which therefore advances nothing.
    pub(crate) rewound: Option<Rewind>,
    scan: Option<ScanStart>,
    /// Being released: nothing new is fetched or published.
    pub(crate) vacating: bool,
    /// Not read from 0 since it was acquired.
    pub(crate) fresh: bool,
}

impl OwnedLane {
    fn raise_floor(&mut self, seq: i64) {
        self.floor = self.floor.max(seq);
        self.position = self.position.max(self.floor);
    }
}

/// The highest floor that does not pass the row.
fn below(seq: Option<&i64>) -> i64 {
    seq.map_or(i64::MAX, |seq| seq - 1)
}

/// A lane as it was when the running scan began.
#[derive(Debug, Clone, Copy)]
struct ScanStart {
    /// Fetches had passed this seq.
    passed: i64,
    /// Below the rows that the scan does not show: those in the window, and those released since.
    floor_max: i64,
}

#[derive(Debug, Default)]
pub(crate) struct Lanes {
    owned: BTreeMap<Lane, OwnedLane>,
    horizons: VecDeque<Snapshot>,
    /// The highest seq fetched from any lane.
    seen: i64,
}

/// The running transactions at the time of a fetch.
#[derive(Debug, Clone, Copy)]
struct Snapshot {
    /// When the fetch finished, on the boot clock.
    at: Duration,
    /// Its seq is capped at the highest row seen.
    horizon: Horizon,
    /// The last allocated seq. A crash may reissue it, so only ordering may depend on it.
    allocated: i64,
}

impl Snapshot {
    /// Whether all those transactions have finished for a fetch that starts at `at`.
    fn is_over(&self, margin: Duration, at: Duration, oldest: u64) -> bool {
        self.horizon.next <= oldest && at.saturating_sub(self.at) >= margin
    }
}

/// A finished fetch, for [`Lanes::fetched`].
#[derive(Debug)]
pub(crate) struct Fetched<'a> {
    pub(crate) from: &'a [LaneCursor],
    /// The highest ready row returned from each lane.
    pub(crate) reached: &'a BTreeMap<Lane, i64>,
    /// Truncation and horizon.
    pub(crate) response: &'a FetchResult,
    /// Each lane was read in seq order.
    pub(crate) by_lane: bool,
    /// The ranges whose open senders are watched.
    pub(crate) watched: &'a [(LaneCursor, i64)],
    /// On the boot clock.
    pub(crate) during: Range<Duration>,
}

impl Lanes {
    pub(crate) fn len(&self) -> usize {
        self.owned.len()
    }

    pub(crate) fn get(&self, lane: Lane) -> Option<&OwnedLane> {
        self.owned.get(&lane)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Lane, &OwnedLane)> {
        self.owned.iter().map(|(lane, owned)| (*lane, owned))
    }

    /// Applies a grant and returns the gained and lost lanes. A changed epoch counts as both.
    pub(crate) fn granted(&mut self, grant: &[LaneLease]) -> (Vec<Lane>, Vec<Lane>) {
        let mut gained = Vec::new();
        let mut lost = Vec::new();
        let now: BTreeMap<Lane, LaneLease> = grant.iter().map(|held| (held.lane, *held)).collect();
        self.owned.retain(|lane, owned| {
            let kept = now.get(lane).is_some_and(|held| held.epoch == owned.epoch);
            if !kept {
                lost.push(*lane);
            }
            kept
        });
        for (lane, held) in now {
            self.owned.entry(lane).or_insert_with(|| {
                gained.push(lane);
                OwnedLane {
                    epoch: held.epoch,
                    floor: held.floor,
                    position: held.floor,
                    complete: i64::MIN,
                    rewound: Some(Rewind::Lane),
                    scan: None,
                    vacating: false,
                    fresh: true,
                }
            });
        }
        (gained, lost)
    }

    pub(crate) fn remove(&mut self, lane: Lane) {
        self.owned.remove(&lane);
    }

    pub(crate) fn vacate(&mut self, lane: Lane) {
        if let Some(owned) = self.owned.get_mut(&lane) {
            owned.vacating = true;
        }
    }

    /// The lanes that are not being released.
    pub(crate) fn served(&self) -> impl Iterator<Item = (Lane, &OwnedLane)> {
        self.iter().filter(|(_, owned)| !owned.vacating)
    }

    pub(crate) fn serves(&self, lane: Lane, epoch: i64) -> bool {
        self.get(lane).is_some_and(|owned| owned.epoch == epoch && !owned.vacating)
    }

    /// The leases to send with a renewal.
    pub(crate) fn leases(&self) -> impl Iterator<Item = LaneLease> {
        self.iter().map(|(lane, owned)| LaneLease { lane, epoch: owned.epoch, floor: owned.floor })
    }

    pub(crate) fn assert_invariants(&self) {
        assert!(self.owned.values().all(|owned| owned.floor <= owned.position));
        assert!(self.horizons.len() <= bound(HORIZONS_MAX));
        assert!(self.horizons.back().is_none_or(|last| last.horizon.seq <= self.seen));
    }

    pub(crate) fn rewind(&mut self, lane: Lane, rewind: Rewind) {
        if let Some(owned) = self.owned.get_mut(&lane) {
            (owned.position, owned.rewound) = (owned.floor, owned.rewound.max(Some(rewind)));
        }
    }

    /// Rows above `seq` have become ready. The lane must also be rewound.
    pub(crate) fn lower_floor(&mut self, lane: Lane, seq: i64) {
        if let Some(owned) = self.owned.get_mut(&lane) {
            owned.floor = owned.floor.min(seq);
            owned.scan.iter_mut().for_each(|scan| scan.floor_max = scan.floor_max.min(seq));
        }
    }

    /// Whether a fetch shows that the sequence went back: it is below a floor, or a newly acquired
    /// lane has a ready row there. Later messages of that row's key would overtake it.
    pub(crate) fn has_wrong_floors(&self, from: &[LaneCursor], response: &FetchResult) -> bool {
        from.iter().any(|&LaneCursor { lane, after }| {
            let Some(owned) = self.get(lane) else { return false };
            let is_below = |row: &Row| row.lane == lane && !row.waiting && row.seq <= owned.floor;
            // The floor may have advanced since the horizon was taken.
            let is_ahead = |horizon: Horizon| owned.floor.min(after) > horizon.seq.max(0);
            (after != NO_READY_ROWS && response.horizon.is_some_and(is_ahead))
                || (owned.fresh && owned.floor > 0 && response.rows.iter().any(is_below))
        })
    }

    /// Forgets everything learned about sequence numbers. Every lane must also be rewound.
    pub(crate) fn clear_floors(&mut self) {
        self.horizons.clear();
        self.seen = 0;
        for owned in self.owned.values_mut() {
            (owned.floor, owned.complete, owned.scan) = (0, i64::MIN, None);
        }
    }

    /// Whether reading from the floors would pass over too many old rows.
    pub(crate) fn is_far_from_floors(&self) -> bool {
        self.owned.values().any(|owned| owned.position - owned.floor > FROM_FLOOR_SEQS)
    }

    pub(crate) fn begin_fetch(&mut self) {
        self.owned.values_mut().for_each(|owned| owned.rewound = None);
    }

    /// Whether the running fetch is still valid for the lane.
    pub(crate) fn accepts(&self, lane: Lane) -> bool {
        self.get(lane).is_some_and(|owned| !owned.vacating && owned.rewound != Some(Rewind::Lane))
    }

    /// Advances positions and floors. `lowest` has each lane's lowest buffered ready seq.
    pub(crate) fn fetched(&mut self, fetched: &Fetched<'_>, lowest: &FxHashMap<Lane, i64>) {
        let Fetched { reached, response, during, .. } = fetched;
        self.seen = reached.values().copied().fold(self.seen, i64::max);
        let complete = response.horizon.and_then(|now| self.complete_seq(during.start, now));
        let safe = response.horizon.and_then(|now| self.safe_seq(during, now));
        for &LaneCursor { lane, after } in fetched.from {
            let Some(owned) = self.owned.get_mut(&lane) else { continue };
            owned.fresh &= after != 0;
            if owned.rewound.is_some() {
                continue;
            }
            let (last, is_cut) = (reached.get(&lane).copied(), response.is_cut(lane));
            if let Some(last) = last {
                // The rest of a large late commit must precede newer rows, so this can go back.
                let least = if is_cut && fetched.by_lane { owned.floor } else { owned.position };
                owned.position = last.max(least);
            }
            // A truncated fetch covers the lane only up to its last row.
            let covered = if is_cut { last.unwrap_or(after) } else { i64::MAX };
            let watched = fetched.watched.iter().find(|(from, _)| from.lane == lane);
            let complete = complete.max(watched.map(|(_, up_to)| *up_to));
            if let Some(complete) = complete.filter(|_| after <= owned.position) {
                owned.complete = owned.complete.max(complete.min(covered));
            }
            if let Some(safe) = safe.filter(|_| after <= owned.floor) {
                owned.raise_floor(safe.min(covered).min(below(lowest.get(&lane))));
            }
        }
    }

    /// `from_floors` tells where fetches start.
    pub(crate) fn begin_scan(&mut self, lowest: &FxHashMap<Lane, i64>, from_floors: bool) {
        let passed =
            |owned: &OwnedLane| if from_floors { owned.floor } else { self.overlap(owned) };
        let passed: Vec<i64> = self.owned.values().map(passed).collect();
        for ((lane, owned), passed) in self.owned.iter_mut().zip(passed) {
            owned.scan = Some(ScanStart { passed, floor_max: below(lowest.get(lane)) });
        }
    }

    /// Moves each floor to just below the lane's first row, as far as that is safe. Returns the lanes
    /// in which fetches have missed a row.
    pub(crate) fn scanned(
        &mut self,
        from: &[LaneCursor],
        response: &FetchResult,
        during: &Range<Duration>,
    ) -> Vec<Lane> {
        let safe = response.horizon.and_then(|now| self.safe_seq(during, now));
        let mut missed = Vec::new();
        for &LaneCursor { lane, after } in from {
            let Some(owned) = self.owned.get_mut(&lane) else { continue };
            let Some(ScanStart { passed, floor_max }) = owned.scan.take() else { continue };
            let ready = response.rows.iter().filter(|row| row.lane == lane && !row.waiting);
            let first = ready.map(|row| &row.seq).min();
            if first.is_some_and(|first| *first <= passed) {
                owned.floor = owned.floor.min(below(first));
                missed.push(lane);
            } else if let Some(safe) = safe.filter(|_| after <= owned.floor)
                && (first.is_some() || !response.is_cut(lane))
            {
                owned.raise_floor(safe.min(below(first)).min(floor_max));
            }
        }
        missed
    }

    /// Where a fetch starts during a backlog: below anything that may have committed late.
    pub(crate) fn overlap(&self, owned: &OwnedLane) -> i64 {
        let complete = if self.has_horizons() {
            owned.complete
        } else {
            self.seen.saturating_sub(OVERLAP_SEQS)
        };
        owned.position.min(complete).max(owned.floor)
    }

    /// The ranges that a fetch at `at` reads again only for transactions longer than [`LATE`].
    pub(crate) fn overdue(&self, from: &[LaneCursor], at: Duration) -> Vec<(LaneCursor, i64)> {
        let old = self.horizons.iter().rfind(|seen| at.saturating_sub(seen.at) >= LATE);
        let range = |&LaneCursor { lane, after }: &LaneCursor| {
            let up_to = old?.allocated.min(self.get(lane)?.position);
            (after < up_to).then_some((LaneCursor { lane, after }, up_to))
        };
        from.iter().filter_map(range).collect()
    }

    /// A watched sender with rows above `seq` has ended.
    pub(crate) fn reread_above(&mut self, seq: i64) {
        for owned in self.owned.values_mut() {
            owned.complete = owned.complete.min(seq);
        }
    }

    /// The highest seq fetched so far.
    pub(crate) fn newest(&self) -> i64 {
        self.seen
    }

    pub(crate) fn has_horizons(&self) -> bool {
        !self.horizons.is_empty()
    }

    /// The highest seq below which no new row can appear.
    fn complete_seq(&mut self, at: Duration, now: Horizon) -> Option<i64> {
        let is_reset = |last: &Snapshot| {
            now.seq < last.allocated && at.saturating_sub(last.at) >= ORDER_MARGIN
        };
        if self.horizons.back().is_some_and(is_reset) {
            self.assume_crash();
        }
        let over = self.horizons.iter().rfind(|seen| seen.is_over(ORDER_MARGIN, at, now.oldest))?;
        Some(over.allocated.min(self.seen))
    }

    /// Assumes that the database crashed and may reissue uncommitted seqs.
    pub(crate) fn assume_crash(&mut self) {
        for seen in &mut self.horizons {
            seen.allocated = seen.horizon.seq;
        }
        // Rows already seen had committed, so their seqs are not reissued.
        self.reread_above(self.horizons.front().map_or(i64::MIN, |first| first.horizon.seq));
    }

    /// The highest seq up to which a fetch with horizon `now` has seen every row there will ever
    /// be. Records `now` for later fetches.
    fn safe_seq(&mut self, during: &Range<Duration>, now: Horizon) -> Option<i64> {
        let allocated = now.seq;
        let now = Horizon { seq: now.seq.min(self.seen), ..now };
        let over =
            self.horizons.iter().rposition(|seen| seen.is_over(MARGIN, during.start, now.oldest));
        let safe = over.map(|last| {
            self.horizons.drain(..last);
            self.horizons[0].horizon.seq
        });
        // For an unchanged seq keep the first horizon, which completes soonest.
        if self.horizons.back().is_none_or(|last| last.horizon.seq < now.seq) {
            if self.horizons.len() >= bound(HORIZONS_MAX) {
                let mut keep = false;
                self.horizons.retain(|_| {
                    keep = !keep;
                    keep
                });
            }
            self.horizons.push_back(Snapshot { at: during.end, horizon: now, allocated });
        }
        safe
    }
}
