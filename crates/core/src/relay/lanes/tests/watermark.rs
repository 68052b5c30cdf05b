//! Floors (low watermarks) advance only past rows that were fetched and settled.

use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::lane::Lane;
use crate::relay::lanes::order::Rewind;
use crate::relay::lanes::watermark::{Fetched, Lanes};
use crate::store::{FetchResult, Horizon, LaneCursor, LaneLease};

const LANE: Lane = Lane(3);

fn owned() -> Lanes {
    let mut lanes = Lanes::default();
    let (gained, lost) = lanes.granted(&[LaneLease { lane: LANE, epoch: 1, floor: 0 }]);
    assert_eq!((gained, lost), (vec![LANE], vec![]));
    lanes
}

struct FetchCase {
    from: i64,
    seqs: Vec<i64>,
    truncated: bool,
    watched: Option<i64>,
    horizon: Horizon,
    at_ms: u64,
}

fn fetch(lanes: &mut Lanes, case: FetchCase, lowest: Option<i64>) -> (i64, i64) {
    lanes.begin_fetch();
    finish(lanes, case, lowest)
}

/// Ends the fetch that began last.
fn finish(lanes: &mut Lanes, case: FetchCase, lowest: Option<i64>) -> (i64, i64) {
    let reached = case.seqs.into_iter().map(|seq| (LANE, seq)).collect();
    let lowest: FxHashMap<Lane, i64> = lowest.map(|seq| (LANE, seq)).into_iter().collect();
    let response = FetchResult {
        truncated: case.truncated,
        horizon: Some(case.horizon),
        ..FetchResult::default()
    };
    lanes.fetched(
        &Fetched {
            from: &[LaneCursor { lane: LANE, after: case.from }],
            reached: &reached,
            response: &response,
            by_lane: true,
            watched: &case
                .watched
                .map(|up_to| (LaneCursor { lane: LANE, after: case.from }, up_to))
                .into_iter()
                .collect::<Vec<_>>(),
            during: Duration::from_millis(case.at_ms)..Duration::from_millis(case.at_ms),
        },
        &lowest,
    );
    let owned = lanes.get(LANE).expect("it is owned");
    (owned.floor, owned.position)
}

fn case(from: i64, seqs: &[i64], horizon: (i64, u64, u64), at_ms: u64) -> FetchCase {
    let (seq, oldest, next) = horizon;
    FetchCase {
        from,
        seqs: seqs.to_vec(),
        truncated: false,
        watched: None,
        horizon: Horizon { seq, oldest, next },
        at_ms,
    }
}

#[test]
fn a_floor_waits_for_transactions_that_were_running() {
    let mut lanes = owned();
    // Seq 4 was allocated by transaction 50, which is still running; 5 has committed.
    assert_eq!(fetch(&mut lanes, case(0, &[5], (5, 50, 60), 0), None), (0, 5));
    // It is still running, so the floor stays although no other row is left.
    assert_eq!(fetch(&mut lanes, case(0, &[], (5, 50, 70), 2_000), None), (0, 5));
    // It committed. A fetch from the floor buffers seq 4, so the floor stays below it.
    assert_eq!(fetch(&mut lanes, case(0, &[4], (5, 70, 70), 4_000), Some(4)), (3, 5));
    // Once 4 is settled, the floor rises to the last seq allocated before the first fetch.
    assert_eq!(fetch(&mut lanes, case(3, &[], (5, 70, 70), 6_000), None), (5, 5));
}

#[test]
fn a_seq_counts_only_a_second_after_allocation() {
    let mut lanes = owned();
    assert_eq!(fetch(&mut lanes, case(0, &[9], (9, 10, 10), 0), None).0, 0);
    assert_eq!(fetch(&mut lanes, case(0, &[], (9, 10, 10), 999), None).0, 0);
    assert_eq!(fetch(&mut lanes, case(0, &[], (9, 10, 10), 1_000), None).0, 9);
}

#[test]
fn a_fetch_from_the_position_moves_no_floor() {
    let mut lanes = owned();
    assert_eq!(fetch(&mut lanes, case(0, &[5], (5, 10, 10), 0), Some(5)), (0, 5));
    assert_eq!(fetch(&mut lanes, case(5, &[], (5, 20, 20), 5_000), None), (0, 5));
}

#[test]
fn a_truncated_fetch_moves_the_floor_only_to_its_last_row() {
    let mut lanes = owned();
    fetch(&mut lanes, case(0, &[100], (100, 10, 10), 0), None);
    let cut = FetchCase { truncated: true, ..case(0, &[7], (100, 20, 20), 2_000) };
    assert_eq!(fetch(&mut lanes, cut, None).0, 7);
    let nothing = FetchCase { truncated: true, ..case(7, &[], (100, 20, 20), 4_000) };
    assert_eq!(fetch(&mut lanes, nothing, None).0, 7);
}

#[test]
fn eviction_during_a_fetch_does_not_move_the_floor() {
    let mut lanes = owned();
    fetch(&mut lanes, case(0, &[5], (9, 10, 10), 0), Some(5));
    lanes.rewind(LANE, Rewind::Lane);
    assert_eq!(lanes.get(LANE).expect("owned").position, 0, "it is read again from the floor");
    assert_eq!(finish(&mut lanes, case(0, &[], (9, 10, 10), 2_000), None).0, 0);
    assert_eq!(fetch(&mut lanes, case(0, &[5], (9, 10, 10), 2_000), Some(5)).0, 4);
}

#[test]
fn released_rows_lower_the_floor() {
    let mut lanes = owned();
    fetch(&mut lanes, case(0, &[50], (50, 10, 10), 0), None);
    assert_eq!(fetch(&mut lanes, case(0, &[], (50, 10, 10), 2_000), None).0, 50);
    lanes.lower_floor(LANE, 20);
    lanes.rewind(LANE, Rewind::Key);
    let owned = lanes.get(LANE).expect("owned");
    assert_eq!((owned.floor, owned.position), (20, 20));
}

#[test]
fn another_epoch_is_another_lease() {
    let mut lanes = owned();
    let again = LaneLease { lane: LANE, epoch: 3, floor: 8 };
    let (gained, lost) = lanes.granted(&[again]);
    assert_eq!((gained, lost), (vec![LANE], vec![LANE]));
    let owned = lanes.get(LANE).expect("owned");
    assert!(owned.fresh && owned.epoch == 3 && owned.floor == 8);
}

#[test]
fn eviction_during_a_fetch_does_not_move_the_position() {
    let mut lanes = owned();
    fetch(&mut lanes, case(0, &[5], (9, 10, 10), 0), Some(5));
    // A fetch is running when rows below its start become ready again.
    lanes.lower_floor(LANE, 3);
    lanes.rewind(LANE, Rewind::Key);
    assert_eq!(finish(&mut lanes, case(5, &[20_000], (20_000, 20, 20), 100), Some(6)).1, 0);
    // The next fetch starts at the floor and sees all of them.
    let position = fetch(&mut lanes, case(0, &[4, 5, 20_000], (20_000, 20, 20), 200), Some(4)).1;
    assert_eq!(position, 20_000);
}

#[test]
fn a_seq_above_every_row_that_was_seen_does_not_count() {
    let mut lanes = owned();
    // Seqs up to 70 were allocated, but only row 65 has committed and been fetched.
    assert_eq!(fetch(&mut lanes, case(0, &[65], (70, 50, 60), 0), Some(65)), (0, 65));
    // The database crashed, and reissues seqs from 67 to new transactions. All earlier transactions
    // have ended, but that proves nothing about reissued seqs.
    assert_eq!(fetch(&mut lanes, case(0, &[], (66, 80, 81), 2_000), None), (65, 65));
    assert_eq!(fetch(&mut lanes, case(65, &[67], (67, 82, 83), 2_100), Some(67)), (65, 67));
}

#[test]
fn fetching_continues_after_a_large_late_commit() {
    let mut lanes = owned();
    assert_eq!(fetch(&mut lanes, case(0, &[900], (900, 10, 10), 0), Some(900)).1, 900);
    let some = FetchCase { truncated: true, ..case(0, &[100, 116], (900, 10, 10), 10) };
    assert_eq!(fetch(&mut lanes, some, Some(100)).1, 116, "more may stand behind them");
    let rest = case(116, &[117, 901], (901, 10, 10), 20);
    assert_eq!(fetch(&mut lanes, rest, Some(100)).1, 901);
}

fn cut(case: FetchCase) -> FetchCase {
    FetchCase { truncated: true, ..case }
}

/// Returns where the next fetch starts during a backlog.
fn next_from(lanes: &Lanes) -> i64 {
    lanes.overlap(lanes.get(LANE).expect("it is owned"))
}

#[test]
fn a_backlog_is_read_on_once_nothing_in_it_can_commit_late() {
    let mut lanes = owned();
    // Transaction 10 was running when the backlog was first seen.
    fetch(&mut lanes, cut(case(0, &[50], (1_000, 10, 11), 0)), Some(50));
    assert_eq!(next_from(&lanes), 0);
    fetch(&mut lanes, cut(case(0, &[100], (1_000, 10, 11), 200)), Some(50));
    assert_eq!(next_from(&lanes), 0, "it still runs");
    fetch(&mut lanes, cut(case(0, &[150], (1_000, 12, 12), 220)), Some(50));
    assert_eq!(next_from(&lanes), 150);
    fetch(&mut lanes, cut(case(150, &[200], (1_000, 12, 12), 240)), Some(50));
    assert_eq!(next_from(&lanes), 200);
}

#[test]
fn rows_sent_during_a_backlog_may_commit_late() {
    let mut lanes = owned();
    fetch(&mut lanes, case(0, &[50], (50, 10, 10), 0), Some(50));
    // Seqs up to 90 have since been allocated, by transactions that may still be running.
    fetch(&mut lanes, case(0, &[90], (90, 10, 20), 200), Some(50));
    assert_eq!(next_from(&lanes), 50);
}

#[test]
fn a_long_transaction_is_skipped_only_while_it_is_watched() {
    let mut lanes = owned();
    fetch(&mut lanes, case(0, &[50], (50, 10, 20), 0), Some(50));
    // However long the gap between fetches, the next one sees what committed during it.
    assert_eq!(next_from(&lanes), 0);
    fetch(&mut lanes, case(0, &[90], (90, 10, 20), 999), Some(50));
    assert_eq!(next_from(&lanes), 0);
    let overdue = |lanes: &Lanes, ms| {
        lanes.overdue(&[LaneCursor { lane: LANE, after: 0 }], Duration::from_millis(ms))
    };
    assert!(overdue(&lanes, 999).is_empty());
    assert_eq!(overdue(&lanes, 1_000)[0].1, 50);
    fetch(&mut lanes, case(0, &[95], (95, 10, 20), 1_000), Some(50));
    assert_eq!(next_from(&lanes), 0);
    fetch(
        &mut lanes,
        FetchCase { watched: Some(50), ..case(0, &[], (95, 10, 20), 1_001) },
        Some(50),
    );
    assert_eq!(next_from(&lanes), 50);
    lanes.reread_above(20);
    assert_eq!(next_from(&lanes), 20);
}

#[test]
fn reused_seqs_rewind_the_position() {
    let mut lanes = owned();
    fetch(&mut lanes, cut(case(0, &[50], (1_000, 10, 10), 0)), Some(50));
    fetch(&mut lanes, cut(case(0, &[100], (1_000, 10, 10), 200)), Some(50));
    assert_eq!(next_from(&lanes), 100);
    fetch(&mut lanes, cut(case(100, &[150], (900, 20, 20), 300)), Some(50));
    assert_eq!(next_from(&lanes), 100, "that far rows had been seen");
    lanes.assume_crash();
    assert_eq!(next_from(&lanes), 50, "so far it is sure, and the floor may be far behind");
}

#[test]
fn a_scan_moves_the_floor_past_no_row_that_it_cannot_see() {
    for (buffered, released, is_cut, floor) in [
        (None, None, false, 50),
        (Some(30), None, false, 29),
        (None, Some(20), false, 20),
        (None, None, true, 0),
    ] {
        let mut lanes = owned();
        fetch(&mut lanes, case(0, &[50], (50, 10, 10), 0), None);
        lanes.begin_scan(&buffered.map(|seq| (LANE, seq)).into_iter().collect(), true);
        released.inspect(|seq| lanes.lower_floor(LANE, *seq));
        let horizon = Some(Horizon { seq: 50, oldest: 10, next: 10 });
        let response = FetchResult { horizon, truncated: is_cut, ..FetchResult::default() };
        let at = Duration::from_secs(2);
        lanes.scanned(&[LaneCursor { lane: LANE, after: 0 }], &response, &(at..at));
        assert_eq!(lanes.get(LANE).expect("owned").floor, floor);
    }
}
