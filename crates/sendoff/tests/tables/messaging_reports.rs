//! Quarantine, reports and the gate, on the `messaging` layout.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sendoff::memory::{Act, MemoryPublisher, On};
use sendoff::relay::{RelayGate, Report, RowLockRelay, RowLockSettings};
use sendoff_core::publisher::PublishError;

use crate::tables::fixture::{Database, until};
use crate::tables::running::{run, run_with, settings};

on_both!(
    a_permanent_failure_is_quarantined_and_reported_once,
    a_quarantined_row_is_not_claimed_again,
    each_failed_pass_is_reported_with_its_row_and_cause,
    a_relay_works_without_a_report_callback,
    the_relay_stays_ready_while_the_broker_fails,
    nothing_is_claimed_while_somebody_holds_the_gate,
    a_quarantine_is_committed_before_it_is_reported,
);

fn permanent() -> Act {
    Act::Refuse(PublishError::permanent("it will never do"))
}

async fn a_permanent_failure_is_quarantined_and_reported_once(db: Database) {
    let table = db.messaging().await;
    let target = MemoryPublisher::new();
    target.always(On::Id("2".to_owned()), permanent());
    db.emit(&table, &["1", "2", "3"]).await;
    let relay = run(table.claims(), &target);
    until("3 is published", || async { table.counts().await == (0, 1) }).await;
    until("it is reported", || async { !relay.reports("quarantined").is_empty() }).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    let reported = relay.reports("quarantined");
    relay.stop().await;
    assert_eq!(target.ids(), ["1", "3"]);
    assert_eq!(reported.len(), 1);
    assert_eq!((reported[0].seq, reported[0].id.as_deref()), (2, Some("2")));
    assert_eq!(reported[0].error, "it will never do");
    let reason = db.read("SELECT quarantine_reason FROM messaging_outbox WHERE seq = 2").await;
    assert_eq!(reason, "permanent: it will never do");
}

async fn a_quarantined_row_is_not_claimed_again(db: Database) {
    let table = db.messaging().await;
    let target = MemoryPublisher::new();
    target.next(1, On::Any, permanent());
    db.emit(&table, &["1"]).await;
    for _ in 0..2 {
        let relay = run(table.claims(), &target);
        until("it is quarantined", || async { table.counts().await == (0, 1) }).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        relay.stop().await;
    }
    assert_eq!(target.tally().begun, 1);
}

async fn each_failed_pass_is_reported_with_its_row_and_cause(db: Database) {
    let table = db.messaging().await;
    let target = MemoryPublisher::new();
    target.next(3, On::Any, Act::Refuse(PublishError::failed("not now")));
    db.emit(&table, &["1"]).await;
    let relay = run(table.claims(), &target);
    until("it is published", || async { table.counts().await.0 == 0 }).await;
    let reported = relay.reports("failed");
    relay.stop().await;
    assert_eq!(reported.len(), 3);
    assert!(
        reported.iter().all(|reported| reported.seq == 1 && reported.id.as_deref() == Some("1")),
        "{reported:?}"
    );
    assert!(reported.iter().all(|reported| reported.error == "not now"), "{reported:?}");
}

async fn a_relay_works_without_a_report_callback(db: Database) {
    let table = db.messaging().await;
    let target = MemoryPublisher::new();
    target.always(On::Id("1".to_owned()), permanent());
    target.next(1, On::Id("2".to_owned()), Act::Refuse(PublishError::failed("not now")));
    db.emit(&table, &["1", "2"]).await;
    let relay = RowLockRelay::builder(table.claims(), Arc::new(target.clone()))
        .settings(settings())
        .build()
        .unwrap();
    let once = relay.run_until_drained(std::future::pending()).await.unwrap();
    assert_eq!((once.tally.settled, once.tally.quarantined), (1, 1));
    assert_eq!(once.end, sendoff::relay::OnceEnd::Quarantined);
}

async fn the_relay_stays_ready_while_the_broker_fails(db: Database) {
    let table = db.messaging().await;
    let target = MemoryPublisher::new();
    target.always(On::Any, Act::Refuse(PublishError::unreachable("the broker is down")));
    db.emit(&table, &["1"]).await;
    let relay = run(table.claims(), &target);
    until("it failed twice", || async { relay.reports("failed").len() >= 2 }).await;
    assert!(relay.ready.is_ready());
    target.clear();
    until("it is published", || async { table.counts().await.0 == 0 }).await;
    assert!(relay.reports("store").is_empty());
    relay.stop().await;
}

async fn nothing_is_claimed_while_somebody_holds_the_gate(db: Database) {
    let table = db.messaging().await;
    let (target, gate) = (MemoryPublisher::new(), RelayGate::new());
    let held = gate.exclusive().await;
    db.emit(&table, &["1"]).await;
    let relay = run_with(table.claims(), Arc::new(target.clone()), settings(), Some(gate.clone()));
    tokio::time::sleep(Duration::from_millis(150)).await;
    assert_eq!(target.tally().begun, 0);
    if db.is_postgres() {
        let open = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() \
                    AND state = 'idle in transaction'";
        assert_eq!(db.read(open).await, "0");
    }
    drop(held);
    until("it is published", || async { table.counts().await.0 == 0 }).await;
    let held = gate.exclusive().await;
    // A shutdown while it waits is silent.
    let counters = relay.stop().await;
    assert_eq!(counters.settled, 1);
    drop(held);
}

#[test]
fn settings_out_of_range_are_refused() {
    let long = Duration::from_secs(1_000_000);
    let zero = Duration::ZERO;
    for broken in [
        RowLockSettings { poll: zero, ..settings() },
        RowLockSettings { publish_timeout: zero, ..settings() },
        RowLockSettings { drain: long, ..settings() },
    ] {
        let error = broken.check().unwrap_err();
        assert_eq!(error.kind(), sendoff::ErrorKind::Invalid);
    }
}

async fn a_quarantine_is_committed_before_it_is_reported(db: Database) {
    let table = db.messaging().await;
    let target = MemoryPublisher::new();
    target.always(On::Any, permanent());
    db.emit(&table, &["1"]).await;
    let committed = Arc::new(AtomicBool::new(false));
    let (seen, asked) = (Arc::clone(&committed), table.clone());
    let runtime = tokio::runtime::Handle::current();
    let relay = RowLockRelay::builder(table.claims(), Arc::new(target))
        .settings(settings())
        .report(move |report| {
            if let Report::Quarantined { .. } = report {
                let counts = tokio::task::block_in_place(|| runtime.block_on(asked.counts()));
                seen.store(counts == (0, 1), Ordering::SeqCst);
            }
        })
        .build()
        .unwrap();
    relay.run_until_drained(std::future::pending()).await.unwrap();
    assert!(committed.load(Ordering::SeqCst));
}
