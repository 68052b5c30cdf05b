//! Global order in a strict window, and failed rows that hold nothing back in any window.

use std::sync::Arc;

use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop_oneof, proptest};

use super::retry;
use crate::lane::Lane;
use crate::message::Message;
use crate::relay::lanes::order::{Answered, Offer, Offered, Window};
use crate::store::Outcome;

fn offer(seq: i64, key: Option<&str>) -> Offer {
    let message = Message::builder("test", "t").body("body").build().expect("valid");
    Offer {
        seq,
        lane: Lane(u16::try_from(seq % 3).expect("small")),
        epoch: 1,
        key: key.map(Arc::from),
        attempts: 0,
        sink: 0,
        due: None,
        is_blocked: false,
        blocker: false,
        source: crate::relay::lanes::order::Source::Fetch,
        waiting: false,
        message: Some(Arc::new(message)),
    }
}

fn next(window: &mut Window) -> Option<i64> {
    window.next(0).map(|(seq, _)| seq)
}

#[test]
fn strict_order_has_one_message_in_flight() {
    let mut window = Window::strict(1);
    window.offer(offer(1, Some("a")));
    window.offer(offer(2, None));
    window.offer(offer(3, Some("b")));
    for seq in 1..=3 {
        assert_eq!(next(&mut window), Some(seq));
        assert_eq!(next(&mut window), None);
        window.confirm(seq);
    }
}

#[test]
fn a_row_that_committed_late_goes_before_what_has_not_begun() {
    let mut window = Window::strict(1);
    window.offer(offer(5, None));
    window.offer(offer(7, None));
    window.offer(offer(2, Some("a")));
    assert_eq!(next(&mut window), Some(2), "5 was first in line and had not begun");
    window.offer(offer(1, None));
    window.confirm(2);
    assert_eq!(next(&mut window), Some(1));
    window.confirm(1);
    assert_eq!(next(&mut window), Some(5));
    window.requeue(5, Answered::No);
    window.offer(offer(4, None));
    assert_eq!(next(&mut window), Some(4));
    window.confirm(4);
    assert_eq!(next(&mut window), Some(5));
    window.confirm(5);
    assert_eq!(next(&mut window), Some(7));
}

#[test]
fn strict_order_evicts_all_rows_until_a_failure_is_settled() {
    let mut window = Window::strict(1);
    for seq in 1..=4 {
        window.offer(offer(seq, None));
    }
    assert_eq!(next(&mut window), Some(1));
    retry(&mut window, 1, true);
    assert_eq!(window.take_rewinds().len(), 3, "they are read again, from three lanes");
    assert_eq!(window.offer(offer(2, None)), Offered::Refused);
    window.settled(1);
    assert_eq!(window.offer(offer(2, Some("x"))), Offered::Refused, "a running read may be older");
    assert_eq!(window.offer(offer(1, None)), Offered::Known);
    window.drop_settled();
    assert_eq!(window.offer(offer(1, None)), Offered::Taken);
}

#[test]
fn strict_order_lets_nothing_pass_held_rows() {
    let mut window = Window::strict(1);
    window.offer(Offer { blocker: true, waiting: true, ..offer(1, Some("k")) });
    window.offer(offer(9, None));
    assert_eq!(next(&mut window), Some(1));
    window.confirm(1);
    let outcome = window.take_decided(false).next().map(|decided| decided.result.outcome);
    assert_eq!((outcome, window.rows()), (Some(Outcome::Published { releases: true }), 1));
    assert_eq!(next(&mut window), None, "2 may be held, and is let go by the settlement");
}

#[test]
fn a_non_holding_failure_releases_its_key() {
    let mut window = Window::new(1);
    for seq in 1..=3 {
        window.offer(offer(seq, Some("k")));
    }
    assert_eq!(next(&mut window), Some(1));
    assert_eq!(next(&mut window), None);
    retry(&mut window, 1, false);
    assert_eq!(next(&mut window), Some(2));
    window.settled(1);
    window.drop_settled();
    assert_eq!(window.offer(offer(1, Some("k"))), Offered::Taken, "it comes again, behind");
    window.confirm(2);
    assert_eq!(next(&mut window), Some(3));
    window.confirm(3);
    assert_eq!(next(&mut window), Some(1));
}

#[derive(Debug, Clone)]
enum Event {
    Offer,
    Late(usize),
    Next,
    Confirm,
    Pass,
    Back(bool),
    Forget,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => Just(Event::Offer),
        1 => any::<usize>().prop_map(Event::Late),
        4 => Just(Event::Next),
        4 => Just(Event::Confirm),
        1 => Just(Event::Pass),
        1 => any::<bool>().prop_map(Event::Back),
        1 => Just(Event::Forget),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn the_lowest_seq_that_is_remembered_is_always_next(
        events in proptest::collection::vec(event(), 1..200),
    ) {
        let mut window = Window::strict(1);
        let mut waiting: std::collections::BTreeSet<i64> = std::collections::BTreeSet::new();
        let mut gone: std::collections::BTreeSet<i64> = std::collections::BTreeSet::new();
        let (mut flying, mut top) = (None, 0);
        for event in events {
            match event {
                Event::Offer | Event::Late(_) => {
                    // Every tenth seq commits first; those in between commit late.
                    let seq = match event {
                        Event::Late(n) if top > 0 => 1 + i64::try_from(n % 1_000).expect("small") % top,
                        _ => top + 10,
                    };
                    top = top.max(seq);
                    if !gone.contains(&seq) && flying != Some(seq)
                        && window.offer(offer(seq, Some(["a", "b"][usize::from(seq % 2 == 0)]))) == Offered::Taken
                    {
                        waiting.insert(seq);
                    }
                }
                Event::Next => {
                    let next = next(&mut window);
                    if flying.is_some() {
                        assert_eq!(next, None);
                    } else {
                        assert_eq!(next, waiting.first().copied());
                        flying = next;
                        waiting.pop_first();
                    }
                }
                Event::Confirm | Event::Pass => {
                    if let Some(seq) = flying.take() {
                        match event {
                            Event::Pass => retry(&mut window, seq, false),
                            _ => window.confirm(seq),
                        }
                        gone.insert(seq);
                    }
                }
                Event::Back(unknown) => {
                    if let Some(seq) = flying.take() {
                        window.requeue(seq, if unknown { Answered::No } else { Answered::Yes });
                        waiting.insert(seq);
                    }
                }
                Event::Forget => {
                    window.evict_queued(|lane| lane == Lane(0));
                    waiting.retain(|seq| seq % 3 != 0);
                }
            }
        }
    }
}
