//! The epoch, floor and read position of each owned lane.
//!
//! The floor is a low watermark: no ready row is known to remain at or below it. Fetches start
//! there to skip old rows. A transaction can allocate a seq early and commit late, so the floor
//! advances only over a range that a fetch from the floor has read completely.
//!
//! It also never passes the highest committed seq seen. After a crash PostgreSQL can reissue seqs
//! that no commit had made durable.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::lane::Lane;
use crate::store::{FetchResult, Horizon, LaneCursor, LaneLease, Row};

/// Minimum age of a seq before the floor may pass it. Some stores cannot see a transaction
/// between allocating its seq and writing its row. The full scan covers longer stalls.
const MARGIN: Duration = Duration::from_secs(1);

/// During a backlog, the head fetch overlaps enough to cover transactions of this duration. Longer
/// ones are watched as open senders.
const LATE: Duration = Duration::from_secs(1);

/// Like [`MARGIN`], for decisions that put only ordering at risk.
const ORDER_MARGIN: Duration = Duration::from_millis(100);

/// The overlap, in seqs, for stores that report no horizons.
const OVERLAP_SEQS: i64 = 256;

/// Horizons kept before the history is thinned.
const HORIZONS_MAX: usize = 64;

#[derive(Debug, Clone, Copy)]
pub(crate) struct OwnedLane {
    pub(crate) epoch: i64,
    pub(crate) floor: i64,
    /// The highest seq read.
    pub(crate) position: i64,
    /// Everything up to this seq has been read, or belongs to a watched sender.
    complete: i64,
    /// Fetches up to this number must not advance the floor: a row was evicted while they ran.
    advance_after: u64,
    /// Fetches up to this number are discarded: they may have skipped evicted rows.
    stale_up_to: u64,
    /// Being released: nothing new is fetched or published.
    pub(crate) vacating: bool,
    /// Not fully scanned since it was acquired.
    pub(crate) fresh: bool,
}

impl OwnedLane {
    /// Whether rows that fetch `number` returned may have to be read again.
    pub(crate) fn was_rewound_since(&self, number: u64) -> bool {
        number <= self.advance_after
    }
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
    pub(crate) number: u64,
    /// The starting seq of each lane.
    pub(crate) from: &'a [(Lane, i64)],
    /// The ready rows returned.
    pub(crate) places: &'a [(Lane, i64)],
    /// Truncation and horizon.
    pub(crate) response: &'a FetchResult,
    /// Lanes with new rows below the read position: late commits.
    pub(crate) late: &'a BTreeSet<Lane>,
    /// The ranges whose open senders are watched.
    pub(crate) watched: &'a [(LaneCursor, i64)],
    /// Start and end on the boot clock.
    pub(crate) at: (Duration, Duration),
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
                    advance_after: 0,
                    stale_up_to: 0,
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

    /// The leases to send with a renewal.
    pub(crate) fn leases(&self) -> Vec<LaneLease> {
        self.iter()
            .map(|(lane, owned)| LaneLease { lane, epoch: owned.epoch, floor: owned.floor })
            .collect()
    }

    /// Rewinds the lane to its floor after one key's rows were evicted. Running fetches stay
    /// usable, because the key itself refuses their rows.
    pub(crate) fn rewind_for_key(&mut self, lane: Lane, fetches_started: u64) {
        if let Some(owned) = self.owned.get_mut(&lane) {
            owned.advance_after = fetches_started;
            owned.position = owned.floor;
        }
    }

    /// Rewinds the lane to its floor and discards running fetches, which may skip evicted rows.
    pub(crate) fn rewind(&mut self, lane: Lane, fetches_started: u64) {
        self.rewind_for_key(lane, fetches_started);
        if let Some(owned) = self.owned.get_mut(&lane) {
            owned.stale_up_to = fetches_started;
        }
    }

    /// [`Lanes::rewind`] for every lane.
    pub(crate) fn rewind_all(&mut self, fetches_started: u64) {
        for owned in self.owned.values_mut() {
            owned.advance_after = fetches_started;
            owned.stale_up_to = fetches_started;
            owned.position = owned.floor;
        }
    }

    /// Whether a fetch shows that the sequence went back: it is below a floor, or a newly acquired
    /// lane has a ready row there. Later messages of that row's key would overtake it.
    pub(crate) fn has_wrong_floors(&self, from: &[(Lane, i64)], response: &FetchResult) -> bool {
        let last = response.horizon.map_or(i64::MAX, |horizon| horizon.seq.max(0));
        from.iter().any(|(lane, after)| {
            let Some(owned) = self.get(*lane) else { return false };
            let is_below = |row: &Row| row.lane == *lane && !row.waiting && row.seq <= owned.floor;
            // A capped lane was not read, and its floor may have advanced since the horizon was
            // taken.
            let is_ahead = *after != i64::MAX && owned.floor.min(*after) > last;
            is_ahead || (owned.fresh && owned.floor > 0 && response.rows.iter().any(is_below))
        })
    }

    /// Forgets everything learned about sequence numbers, and discards running fetches.
    pub(crate) fn clear_floors(&mut self, fetches_started: u64) {
        self.horizons.clear();
        self.seen = 0;
        for owned in self.owned.values_mut() {
            (owned.floor, owned.complete) = (0, i64::MIN);
        }
        self.rewind_all(fetches_started);
    }

    /// Whether the lane is owned at this epoch and not being released.
    pub(crate) fn serves(&self, lane: Lane, epoch: i64) -> bool {
        self.accepts(lane, epoch, u64::MAX)
    }

    /// Whether fetch `number` is still valid for the lane.
    pub(crate) fn accepts(&self, lane: Lane, epoch: i64, number: u64) -> bool {
        self.owned.get(&lane).is_some_and(|owned| {
            owned.epoch == epoch && !owned.vacating && number > owned.stale_up_to
        })
    }

    /// Rows above `seq` became ready again.
    pub(crate) fn release_above(&mut self, lane: Lane, seq: i64, fetches_started: u64) {
        if let Some(owned) = self.owned.get_mut(&lane) {
            owned.floor = owned.floor.min(seq);
        }
        self.rewind_for_key(lane, fetches_started);
    }

    /// Advances positions and floors. `lowest` has each lane's lowest buffered ready seq, and
    /// `started` is the latest fetch number.
    pub(crate) fn fetched(
        &mut self,
        fetched: &Fetched<'_>,
        lowest: &FxHashMap<Lane, i64>,
        started: u64,
    ) {
        let mut last: BTreeMap<Lane, i64> = BTreeMap::new();
        for (lane, seq) in fetched.places {
            let seen = last.entry(*lane).or_insert(i64::MIN);
            *seen = (*seen).max(*seq);
            self.seen = self.seen.max(*seq);
        }
        let horizon = fetched.response.horizon;
        let complete = horizon.and_then(|horizon| self.complete_seq(fetched.at.0, horizon));
        let safe = horizon.and_then(|horizon| self.safe_seq(fetched.at, horizon));
        for (lane, after) in fetched.from {
            let Some(owned) = self.owned.get_mut(lane) else {
                continue;
            };
            if *after == 0 {
                owned.fresh = false;
            }
            // A fetch that overlapped an eviction must not undo the rewind.
            if fetched.number > owned.advance_after
                && let Some(seen) = last.get(lane)
            {
                let is_late = fetched.late.contains(lane) && *seen < owned.position;
                if is_late && fetched.response.is_cut(*lane) {
                    // The rest of a large late commit must precede newer rows, so continue from
                    // here.
                    owned.position = *seen;
                    owned.stale_up_to = started;
                } else {
                    owned.position = owned.position.max(*seen);
                }
            }
            if fetched.number <= owned.advance_after {
                continue;
            }
            // A truncated fetch covers the lane only up to its last row.
            let covered = match (fetched.response.is_cut(*lane), last.get(lane)) {
                (false, _) => i64::MAX,
                (true, Some(seen)) => *seen,
                (true, None) => *after,
            };
            let watched = fetched.watched.iter().find(|(from, _)| from.lane == *lane);
            let complete = complete.max(watched.map(|(_, up_to)| *up_to));
            if let Some(complete) = complete.filter(|_| *after <= owned.position) {
                owned.complete = owned.complete.max(complete.min(covered));
            }
            let Some(safe) = safe else { continue };
            if *after > owned.floor {
                continue;
            }
            let remembered = lowest.get(lane).map_or(i64::MAX, |seq| seq - 1);
            owned.floor = owned.floor.max(safe.min(covered).min(remembered));
            owned.position = owned.position.max(owned.floor);
        }
    }

    /// Where the head fetch starts during a backlog: below anything that may have committed late.
    pub(crate) fn overlap(&self, owned: &OwnedLane) -> i64 {
        let complete = if self.has_horizons() {
            owned.complete
        } else {
            self.seen.saturating_sub(OVERLAP_SEQS)
        };
        owned.position.min(complete).max(owned.floor)
    }

    /// The ranges that a fetch at `at` reads again only for transactions longer than [`LATE`].
    pub(crate) fn overdue(
        &self,
        from: &[(Lane, i64, i64)],
        at: Duration,
    ) -> Vec<(LaneCursor, i64)> {
        let old = self.horizons.iter().rfind(|seen| at.saturating_sub(seen.at) >= LATE);
        let range = |&(lane, _, after): &(Lane, i64, i64)| {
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
    fn safe_seq(&mut self, (at, ended): (Duration, Duration), now: Horizon) -> Option<i64> {
        let allocated = now.seq;
        let now = Horizon { seq: now.seq.min(self.seen), ..now };
        let over = self.horizons.iter().rposition(|seen| seen.is_over(MARGIN, at, now.oldest));
        let safe = over.map(|last| {
            self.horizons.drain(..last);
            self.horizons[0].horizon.seq
        });
        // For an unchanged seq keep the first horizon, which completes soonest.
        if self.horizons.back().is_none_or(|last| last.horizon.seq < now.seq) {
            if self.horizons.len() >= HORIZONS_MAX {
                let mut keep = false;
                self.horizons.retain(|_| {
                    keep = !keep;
                    keep
                });
            }
            self.horizons.push_back(Snapshot { at: ended, horizon: now, allocated });
        }
        safe
    }
}
