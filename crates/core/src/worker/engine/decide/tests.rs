//! Each case changes one thing about an ordinary delivery, so that each condition of a decision has a test.

use std::sync::Arc;

use super::*;
use crate::backend::Store;
use crate::memory::MemoryStore;
use crate::store::Undecodable;
use crate::store::delivery::{Change, MessageNames, Release, Update};
use crate::time::Timestamp;

const SECOND: Duration = Duration::from_secs(1);

type Edit = fn(&mut DeliveryRow);

const UNCHANGED: Edit = |_| {};
const MEMBER: Edit = |row| row.member = Some(Box::default());
const FAILED: Edit = |row| row.failures.push(FailedAttempt::new(Timestamp::UNIX_EPOCH, "down"));
const CRASHED: Edit = |row| row.suspicion = 1;
const DISCONNECTED: Edit = |row| row.disconnects = 1;
const APPLIED: Edit = |row| row.is_applied = true;
const CANCELLED: Edit = |row| row.is_cancelled = true;
const REQUEUED: Edit = |row| row.first_seq = Some(1);
const OVERTAKEN: Edit = |row| row.is_overtaken = true;
const OUT_OF_LINE: Edit = |row| row.line = None;

fn search() -> Subscriber {
    Subscriber::without_transaction("search", ["changed"], async |_, _| Ok(())).unwrap()
}

fn setup(subscriber: Subscriber) -> Setup {
    let memory = Arc::new(MemoryStore::new());
    let store = Store::new(memory.clone()).with_deliveries(memory.deliveries());
    Setup { subscribers: vec![subscriber], ..Setup::new(&store).unwrap() }
}

fn line() -> Line {
    Line::of("search", "ada")
}

fn claimed(edits: &[Edit]) -> DeliveryRow {
    let message = Message::builder("shop", "changed").key("ada").build().unwrap();
    let mut row = DeliveryRow {
        subscriber: "search".to_owned(),
        queue: "search".to_owned(),
        line: Some(line().0),
        claim: Some(1),
        names: MessageNames::from(&message),
        headers: b"{}".to_vec(),
        age: Some(SECOND),
        ..DeliveryRow::default()
    };

    edits.iter().for_each(|edit| edit(&mut row));
    row
}

/// `None` if the handler runs. Another version of the subscriber takes the topic `deleted`.
fn before(setup: &Setup, edits: &[Edit]) -> Option<Change> {
    let registry = Subscribers::one("search", vec!["deleted".parse().unwrap()]);
    let row = claimed(edits);

    let decision = before_handler(setup, &setup.subscribers[0], &row, &[], &registry).err()?;
    Some(decision.transition.of(&row).change)
}

fn after(setup: &Setup, edits: &[Edit], result: &AttemptResult) -> Update {
    let row = claimed(edits);
    after_handler(setup, &row, result).transition.of(&row)
}

fn release(change: impl Into<Option<Change>>) -> Release {
    match change.into() {
        Some(Change::Release(release)) => *release,
        other => panic!("{other:?} is not a release"),
    }
}

fn rejected(error: PublishError) -> AttemptResult {
    AttemptResult::Rejected(error, QuarantineReason::Permanent)
}

#[test]
fn applied_cancelled_and_fatal_deliveries_do_not_run() {
    let plain = setup(search());
    assert_eq!(before(&plain, &[]), None);
    assert_eq!(before(&plain, &[APPLIED]), Some(Change::Complete));
    assert_eq!(before(&plain, &[CANCELLED]), Some(Change::Skip));

    let undecided: Edit = |row| row.membership = Membership::Undecided;
    assert_eq!(before(&plain, &[undecided]), None);
    assert_eq!(release(before(&plain, &[undecided, CANCELLED])).wait, LISTED_WITHIN);

    assert_eq!(before(&plain, &[|row| row.suspicion = 7]), None);
    assert_eq!(release(before(&plain, &[|row| row.suspicion = 8])).reason.unwrap(), "permanent");
}

#[test]
fn another_topic_waits_only_for_a_version_that_takes_it() {
    let plain = setup(search());
    let deleted: Edit = |row| row.names.topic = "deleted".to_owned();

    let parked = release(before(&plain, &[deleted]));
    assert_eq!((parked.state, parked.wait), (Some(DeliveryState::Parked), Duration::ZERO));
    let passed_on = release(before(&plain, &[deleted, |row| row.state = DeliveryState::Parked]));
    assert_eq!(passed_on.wait, PASS_AFTER);

    let dropped = release(before(&plain, &[|row| row.names.topic = "other".to_owned()]));
    assert_eq!(dropped.reason.unwrap(), "no_route");
    assert_eq!(dropped.line, Some(Some(line().aside().0)));
}

#[test]
fn only_a_subscriber_that_keeps_order_rejoins_and_holds_its_line() {
    for (subscriber, hold, keeps_order) in [
        (search(), Hold::Key, true),
        (search(), Hold::None, false),
        (search().continue_after_give_up(), Hold::None, true),
    ] {
        let mut setup = setup(subscriber);
        setup.settings.hold = hold;
        assert_eq!(before(&setup, &[OUT_OF_LINE]), keeps_order.then_some(Change::Rejoin(line().0)));

        let retry = after(&setup, &[], &AttemptResult::Failed(PublishError::failed("down")));
        assert_eq!(release(retry.change).line.is_none(), keeps_order);
    }
}

#[test]
fn an_overtaken_update_runs_only_after_a_requeue() {
    let latest = setup(search().latest());
    assert!(release(before(&latest, &[OVERTAKEN])).marks_overtaken);

    let keyless: Edit = |row| row.names.key = None;
    assert_eq!(before(&latest, &[]), None);
    assert_eq!(before(&latest, &[OVERTAKEN, REQUEUED]), None);
    assert_eq!(before(&latest, &[OVERTAKEN, MEMBER]), None);
    assert_eq!(before(&latest, &[OVERTAKEN, keyless, OUT_OF_LINE]), None);
    assert_eq!(before(&setup(search()), &[OVERTAKEN]), None);
}

#[test]
fn failures_crashes_and_windows_are_inherited() {
    let latest = search().latest();
    assert!(!leaves_inheritance(&latest, &claimed(&[])));

    for edit in [CRASHED, DISCONNECTED, |row| row.attempts = 1] {
        assert!(leaves_inheritance(&latest, &claimed(&[edit])));
    }
    assert!(leaves_inheritance(&latest.wait(SECOND), &claimed(&[])));
}

#[test]
fn only_a_new_delivery_waits_for_its_window() {
    let mut latest = setup(search().latest().wait(SECOND * 3));
    let rest =
        |setup: &Setup, edit| rest_of_window(setup, &setup.subscribers[0], &claimed(&[edit]));
    assert_eq!(rest(&latest, UNCHANGED), Some(SECOND * 2));

    for edit in [FAILED, REQUEUED, |row| row.queue += " window", |row| row.age = Some(SECOND * 3)] {
        assert_eq!(rest(&latest, edit), None);
    }

    latest.has_timers = false;
    assert_eq!(rest(&latest, UNCHANGED), None);
}

#[test]
fn a_duplicate_counts_as_handled_if_its_own_attempt_may_have_committed() {
    let plain = setup(search());
    let change = |edits: &[Edit]| after(&plain, edits, &AttemptResult::Duplicate).change;
    assert_eq!(change(&[]), Change::Duplicate);

    for edit in [APPLIED, CRASHED, FAILED] {
        assert_eq!(change(&[edit]), Change::Complete);
        assert_eq!(change(&[edit, |row| row.is_repeat = true]), Change::Duplicate);
    }

    assert_eq!(release(change(&[MEMBER])).state, Some(DeliveryState::Retrying));
    assert_eq!(change(&[MEMBER, FAILED]), Change::Complete);
}

#[test]
fn only_an_update_of_a_latest_subscriber_overtakes() {
    let overtakes = |subscriber| after(&setup(subscriber), &[], &AttemptResult::Applied).overtakes;
    assert!(overtakes(search()).is_none());
    assert!(overtakes(search().latest()).is_some());
}

#[test]
fn the_second_lost_connection_uses_an_attempt() {
    let one_attempt = setup(search().attempts_max(1));
    let lost = AttemptResult::Disconnected(PublishError::failed("reset"));
    let reason = |edit| release(after(&one_attempt, &[edit], &lost).change).reason;

    assert_eq!(reason(UNCHANGED), None);
    assert_eq!(reason(DISCONNECTED).unwrap(), "attempts");
}

#[test]
fn a_quarantine_holds_its_key_unless_an_option_or_a_batch_frees_it() {
    let bad = rejected(PublishError::permanent("bad"));
    let undecodable = rejected(PublishError::undecodable("new"));

    for (subscriber, edit, result, new_line) in [
        (search(), UNCHANGED, &bad, None),
        (search(), UNCHANGED, &undecodable, None),
        (search(), MEMBER, &bad, Some(None)),
        (search().latest(), UNCHANGED, &bad, Some(None)),
        (search().latest(), UNCHANGED, &undecodable, Some(Some(line().aside().0))),
    ] {
        assert_eq!(release(after(&setup(subscriber), &[edit], result).change).line, new_line);
    }
}

#[test]
fn a_body_that_a_deploy_tries_again_gives_up_once() {
    let plain = setup(search());
    let undecodable = rejected(PublishError::undecodable("new"));
    let give_up = |edit| release(after(&plain, &[FAILED, edit], &undecodable).change).give_up;

    let revived: Edit = |row| {
        row.failures[0].undecodable = Some(Box::new(Undecodable { worker: None, requeues: 1 }));
    };
    assert!(give_up(UNCHANGED).is_some());
    assert!(give_up(revived).is_none());
}

#[test]
fn an_interrupted_delivery_leaves_the_queue_of_its_old_throttle() {
    let plain = setup(search());
    for result in [AttemptResult::Cancelled, AttemptResult::Crashed] {
        let queue = |edit: Edit| release(after(&plain, &[edit], &result).change).queue;
        assert_eq!(queue(|row| row.queue += " throttle:100").unwrap(), "search retry");
        assert_eq!(queue(UNCHANGED).unwrap(), "search retry");
        assert_eq!(queue(|row| row.queue += " window"), None);
    }
}
