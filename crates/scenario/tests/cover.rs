//! Chooses a few seeds that together draw a set of entries, for the stores that have no time for many.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::entries::{self, Entry, Load};
use crate::scenario::Scenario;

const CANDIDATES: u64 = 2_000;
/// How many of the most promising candidates are rehearsed for each choice.
const SHORTLIST: usize = 3;

pub(crate) type Labels = BTreeSet<&'static str>;

struct Candidate {
    seed: u64,
    /// The entries that it would add to the cover.
    labels: Labels,
    cost: usize,
    is_rehearsed: bool,
}

impl Candidate {
    fn new(seed: u64) -> Self {
        let scenario = Scenario::draw(seed);
        Self { seed, labels: scenario.drawn(), cost: scenario.cost(), is_rehearsed: false }
    }

    fn merit(&self) -> usize {
        self.labels.len() * 1_000_000 / self.cost
    }
}

pub(crate) fn every_entry() -> Labels {
    Labels::from_iter(entries::labels())
}

pub(crate) fn without_heavy_traffic() -> Labels {
    &every_entry() - &Labels::from_iter(Load::ALL.iter().map(|load| load.label()))
}

/// A greedy cover, from the seeds that draw only wanted entries. A drawn entry may find nothing to act on,
/// so it counts only if it takes effect in `rehearse`, which must play a seed in virtual time.
pub(crate) fn choose(wanted: &Labels, rehearse: impl Fn(u64) -> Labels) -> Vec<u64> {
    let mut candidates = Vec::from_iter((1..=CANDIDATES).map(Candidate::new));
    candidates.retain(|candidate| candidate.labels.is_subset(wanted));

    let mut missing = wanted.clone();
    let mut chosen = Vec::new();

    while !missing.is_empty() {
        candidates
            .iter_mut()
            .for_each(|other| other.labels.retain(|label| missing.contains(label)));
        candidates.retain(|candidate| !candidate.labels.is_empty());
        assert!(!candidates.is_empty(), "no seed reaches {missing:?}");
        candidates.sort_by_cached_key(|candidate| (Reverse(candidate.merit()), candidate.seed));

        for candidate in candidates.iter_mut().take(SHORTLIST) {
            if !candidate.is_rehearsed {
                candidate.labels = &candidate.labels & &rehearse(candidate.seed);
                candidate.is_rehearsed = true;
            }
        }

        let shortlist = candidates.iter().take(SHORTLIST);
        let best = shortlist.max_by_key(|candidate| candidate.merit()).unwrap();
        if !best.labels.is_empty() {
            chosen.push(best.seed);
            missing = &missing - &best.labels;
        }
    }
    chosen
}
