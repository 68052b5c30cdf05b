//! Counts how often this thread's relays use each mechanism, as seen by the database and the broker.

use std::cell::RefCell;
use std::collections::BTreeMap;

pub(crate) type Counts = BTreeMap<Mechanism, u64>;

macro_rules! mechanisms {
    ($($name:ident)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Mechanism { $($name),* }
        const ALL: &[Mechanism] = &[$(Mechanism::$name),*];
    };
}

mechanisms! {
    ReleasedLane Fenced LockedRow
    FetchAboveFloor CappedLane TruncatedFetch TotalOrder TopicRoots WatchedSender EndedSender Stream
    OrderedRun Retry Quarantine Held Released Parked Resumed Handover
    ClaimAboveFloor SkippedKey
}

thread_local! {
    static COUNTS: RefCell<Counts> = RefCell::default();
}

impl Mechanism {
    pub(crate) fn count_if(self, is_reached: bool) {
        if is_reached {
            COUNTS.with_borrow_mut(|counts| *counts.entry(self).or_default() += 1);
        }
    }
}

pub(crate) fn take() -> Counts {
    COUNTS.take()
}

/// Prints the threads' totals, none of which may be zero.
pub(crate) fn assert_all(threads: &[Counts]) {
    let total = |one| threads.iter().filter_map(|counts| counts.get(one)).sum();
    let totals: Counts = ALL.iter().map(|one| (*one, total(one))).collect();
    println!("reached: {totals:?}");
    assert!(totals.values().all(|count| *count > 0), "no seed reached one of the mechanisms");
}
