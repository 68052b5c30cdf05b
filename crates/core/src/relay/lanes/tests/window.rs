//! The window preserves order under any sequence of events.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop_oneof, proptest};

use super::retry;
use crate::lane::Lane;
use crate::message::Message;
use crate::relay::lanes::order::{Answered, Offer, Offered, Rewind, Window};
use crate::store::Outcome;

pub(super) fn offer(seq: i64, key: Option<&str>) -> Offer {
    let message = Message::builder("test", "t").body(vec![0; 10]).build().expect("valid");
    Offer {
        seq,
        lane: Lane(0),
        epoch: 1,
        key: key.map(Arc::from),
        sink: 0,
        attempts: 0,
        blocker: false,
        source: crate::relay::lanes::order::Source::Fetch,
        waiting: false,
        due: None,
        is_blocked: false,
        message: Some(Arc::new(message)),
    }
}

#[test]
fn one_message_of_a_key_is_in_flight_at_a_time_and_in_order() {
    let mut window = Window::new(1);
    for seq in 1..=3 {
        assert_eq!(window.offer(offer(seq, Some("k"))), Offered::Taken);
    }
    window.offer(offer(4, None));
    assert_eq!(window.next(0).map(|(seq, _)| seq), Some(1));
    assert_eq!(
        window.next(0).map(|(seq, _)| seq),
        Some(4),
        "a message without a key waits for none"
    );
    assert!(window.next(0).is_none());
    window.confirm(1);
    assert_eq!(window.next(0).map(|(seq, _)| seq), Some(2));
}

#[test]
fn a_row_that_is_about_to_be_held_is_not_overtaken_if_its_blocker_vanishes() {
    let mut window = Window::new(1);
    window.offer(Offer { message: None, ..offer(5, Some("k")) });
    window.decide(5, Outcome::Held.into());
    assert_eq!(window.offer(offer(6, Some("k"))), Offered::Refused);
    assert_eq!(window.offer(offer(4, Some("k"))), Offered::Taken);
    window.settled(5);
    assert_eq!(window.offer(offer(6, Some("k"))), Offered::Refused, "the read skipped 5");
    window.drop_settled();
    assert_eq!(window.offer(offer(5, Some("k"))), Offered::Taken);
    assert_eq!(window.offer(offer(6, Some("k"))), Offered::Taken);
}

#[test]
fn a_failed_key_is_refused_until_settled_and_older_fetches_end() {
    let mut window = Window::new(1);
    window.offer(offer(1, Some("k")));
    window.offer(offer(2, Some("k")));
    let _ = window.next(0);
    retry(&mut window, 1, true);
    assert_eq!(window.take_rewinds(), [(Lane(0), Rewind::Key)].into(), "2 is evicted");
    assert_eq!(window.offer(offer(2, Some("k"))), Offered::Refused);
    window.settled(1);
    let refused = window.offer(offer(2, Some("k")));
    assert_eq!(refused, Offered::Refused, "a running read may still show it free");
    window.drop_settled();
    assert_eq!(window.offer(offer(2, Some("k"))), Offered::Taken);
}

#[test]
fn what_a_blocker_held_goes_before_anything_later() {
    let mut window = Window::new(1);
    window.offer(Offer { blocker: true, waiting: true, ..offer(1, Some("k")) });
    let _ = window.next(0);
    window.confirm(1);
    // Rows 2 and 3 are held in the store. Row 4 was sent while they were being released.
    assert_eq!(window.offer(offer(4, Some("k"))), Offered::Refused);
    window.settled(1);
    assert_eq!(window.offer(offer(4, Some("k"))), Offered::Refused);
    window.drop_settled();
    assert_eq!(window.offer(offer(2, Some("k"))), Offered::Taken);
}

#[test]
fn a_parked_message_holds_only_later_messages() {
    let mut window = Window::new(2);
    for (seq, sink) in [(1, 0), (2, 1), (3, 0), (4, 1)] {
        window.offer(Offer { sink, ..offer(seq, Some("k")) });
    }
    assert_eq!(window.next(0).map(|(seq, _)| seq), Some(1));
    window.park(3, "mark".into());
    assert!(window.get(4).is_none());
    window.confirm(1);
    assert!(window.next(0).is_none(), "2 leaves through the other outlet");
    assert_eq!(window.next(1).map(|(seq, _)| seq), Some(2));
    window.confirm(2);
    assert!(window.next(0).is_none() && window.next(1).is_none());
    assert_eq!(window.offer(offer(4, Some("k"))), Offered::Refused);
    assert_eq!((window.rows_of(0), window.rows_of(1)), (0, 0));
}

#[test]
fn an_isolated_publish_blocks_no_other_queue() {
    let mut window = Window::new(2);
    window.offer(offer(1, None));
    window.offer(offer(2, None));
    for _ in 0..2 {
        assert_eq!(window.next(0).map(|(seq, _)| seq), Some(1));
        window.requeue(1, Answered::No);
    }
    window.offer(Offer { sink: 1, ..offer(3, None) });
    assert_eq!(window.next(1).map(|(seq, _)| seq), Some(3));
    assert_eq!(window.next(0).map(|(seq, _)| seq), Some(1), "alone in its own queue");
    assert!(window.next(0).is_none());
    window.confirm(3);
    window.offer(Offer { sink: 1, ..offer(4, None) });
    assert_eq!(window.next(1).map(|(seq, _)| seq), Some(4));
}

#[test]
fn a_settled_row_stays_known_to_earlier_fetches() {
    let mut window = Window::new(1);
    window.offer(offer(1, None));
    let _ = window.next(0);
    window.confirm(1);
    window.settled(1);
    assert_eq!(window.rows(), 0);
    assert_eq!(window.offer(offer(1, None)), Offered::Known);
    window.drop_settled();
    assert_eq!(window.offer(offer(1, None)), Offered::Taken, "and not for ever");
}

#[test]
fn two_unknown_outcomes_isolate_a_message() {
    let mut window = Window::new(1);
    window.offer(offer(1, None));
    window.offer(offer(2, None));
    for _ in 0..2 {
        assert_eq!(window.next(0).map(|(seq, _)| seq), Some(1));
        window.requeue(1, Answered::No);
    }
    assert_eq!(window.next(0).map(|(seq, _)| seq), Some(1));
    assert!(window.next(0).is_none(), "nothing flies beside it");
    window.confirm(1);
    assert_eq!(window.next(0).map(|(seq, _)| seq), Some(2));
}

#[test]
fn a_stale_queue_entry_starts_no_second_message_of_a_key() {
    let mut window = Window::new(1);
    window.offer(offer(5, Some("k")));
    window.evict(5);
    window.offer(offer(7, Some("k")));
    window.offer(offer(5, Some("k")));
    assert_eq!(window.next(0).map(|(seq, _)| seq), Some(7));
    assert!(window.next(0).is_none(), "5 waits behind 7 now");
}

#[derive(Debug, Clone)]
enum Event {
    Offer { key: u8 },
    Next { sink: usize },
    Park(usize),
    Confirm(usize),
    Fail(usize),
    Back(usize, bool),
    Settle(usize),
    FetchesEnd,
    Forget,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (0u8..5).prop_map(|key| Event::Offer { key }),
        4 => (0usize..2).prop_map(|sink| Event::Next { sink }),
        1 => any::<usize>().prop_map(Event::Park),
        3 => any::<usize>().prop_map(Event::Confirm),
        1 => any::<usize>().prop_map(Event::Fail),
        1 => (any::<usize>(), any::<bool>()).prop_map(|(n, unknown)| Event::Back(n, unknown)),
        3 => any::<usize>().prop_map(Event::Settle),
        1 => Just(Event::FetchesEnd),
        1 => Just(Event::Forget),
    ]
}

/// A model of the expected state, built from the events alone.
#[derive(Default)]
struct Watcher {
    key_of: HashMap<i64, Option<String>>,
    in_flight: BTreeSet<i64>,
    decided: BTreeMap<i64, bool>,
    first_sent: HashMap<String, i64>,
}

impl Watcher {
    fn pick(set: impl ExactSizeIterator<Item = i64>, n: usize) -> Option<i64> {
        let len = set.len();
        if len == 0 { None } else { set.skip(n % len).take(1).next() }
    }

    fn began(&mut self, seq: i64) {
        let key = self.key_of[&seq].clone();
        if let Some(key) = key {
            let rival =
                self.in_flight.iter().find(|other| self.key_of[other].as_ref() == Some(&key));
            assert_eq!(rival, None, "two of key {key} in flight");
            let holder = self
                .decided
                .iter()
                .filter(|(other, _)| **other < seq)
                .find(|(other, failed)| **failed && self.key_of[other].as_ref() == Some(&key));
            assert_eq!(holder, None, "{seq} left though an earlier one of its key has failed");
            let first = self.first_sent.entry(key).or_insert(seq);
            assert!(*first <= seq, "{seq} left after {first}");
            *first = seq;
        }
        self.in_flight.insert(seq);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn the_rule_of_order_holds_under_any_events(events in proptest::collection::vec(event(), 1..300)) {
        let mut window = Window::new(2);
        let mut watcher = Watcher::default();
        let mut seq = 0;
        for event in events {
            match event {
                Event::Offer { key } => {
                    seq += 1;
                    let key = (key > 0).then(|| format!("k{key}"));
                    let sink = usize::try_from(seq % 2).expect("small");
                    let offer = Offer { sink, ..offer(seq, key.as_deref()) };
                    if window.offer(offer) == Offered::Taken {
                        watcher.key_of.insert(seq, key);
                    }
                }
                Event::Next { sink } => {
                    if let Some((seq, _)) = window.next(sink) {
                        watcher.began(seq);
                    }
                }
                Event::Park(n) => {
                    let queued = window.parkable(|_, _| true);
                    if let Some(seq) = Watcher::pick(queued.into_iter(), n) {
                        watcher.decided.insert(seq, true);
                        window.park(seq, "mark".into());
                    }
                }
                Event::Confirm(n) => {
                    if let Some(seq) = Watcher::pick(watcher.in_flight.iter().copied(), n) {
                        watcher.in_flight.remove(&seq);
                        watcher.decided.insert(seq, false);
                        window.confirm(seq);
                    }
                }
                Event::Fail(n) => {
                    if let Some(seq) = Watcher::pick(watcher.in_flight.iter().copied(), n) {
                        watcher.in_flight.remove(&seq);
                        watcher.decided.insert(seq, true);
                        retry(&mut window, seq, true);
                    }
                }
                Event::Back(n, unknown) => {
                    if let Some(seq) = Watcher::pick(watcher.in_flight.iter().copied(), n) {
                        watcher.in_flight.remove(&seq);
                        window.requeue(seq, if unknown { Answered::No } else { Answered::Yes });
                    }
                }
                Event::Settle(n) => {
                    if let Some(seq) = Watcher::pick(watcher.decided.keys().copied(), n) {
                        watcher.decided.remove(&seq);
                        window.settled(seq);
                    }
                }
                Event::FetchesEnd => _ = window.drop_settled(),
                Event::Forget => window.evict_queued(|_| true),
            }
            window.assert_invariants();
            assert_eq!(window.in_flight(), watcher.in_flight.len());
        }
        // In every case, once everything is settled the window is empty and its counts are zero.
        window.evict_queued(|_| true);
        for seq in std::mem::take(&mut watcher.in_flight) {
            window.confirm(seq);
            watcher.decided.insert(seq, false);
        }
        for seq in watcher.decided.keys() {
            window.settled(*seq);
        }
        window.drop_settled();
        assert_eq!((window.rows(), window.bytes(), window.in_flight()), (0, 0, 0));
        assert_eq!(window.queued_in(Lane(0)), 0);
        for sink in 0..2 {
            assert_eq!((window.rows_of(sink), window.bytes_of(sink)), (0, 0));
            assert_eq!(window.in_flight_of(sink), 0);
        }
        assert_eq!(window.offer(offer(seq + 1, Some("k1"))), Offered::Taken);
    }
}

#[test]
fn a_fetch_excludes_only_known_rows_in_its_range() {
    let mut window = Window::new(1);
    for seq in 1..=4 {
        window.offer(Offer { waiting: seq == 1, ..offer(seq, None) });
    }
    let mut known = window.known(&std::iter::once((Lane(0), 2)).collect());
    known.sort_unstable();
    assert_eq!(known, [1, 3, 4], "what waits stands in another order");
}
