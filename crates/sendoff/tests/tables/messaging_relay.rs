//! Relaying rows of the `messaging` layout.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use sendoff::Message;
use sendoff::event::EventRows;
use sendoff::memory::{Act, MemoryPublisher, On};
use sendoff::relay::{RelayGate, RowLockSettings};
use sendoff_core::publisher::{PublishError, Publisher};
use sendoff_stores::{Layout, Sharing};

use crate::tables::fixture::{Database, until};
use crate::tables::running::{run, run_with, settings};

on_both!(
    five_events_are_published_in_the_order_of_their_emission,
    a_stop_between_commit_and_publish_loses_nothing,
    a_transient_failure_is_retried_before_later_rows,
    a_published_but_unmarked_row_is_republished_with_its_id,
    two_relays_publish_each_of_forty_rows_one_time,
    a_shutdown_settles_the_row_in_flight,
    corrupt_headers_are_quarantined_and_the_next_row_is_published,
    the_relay_is_not_ready_while_the_table_is_missing,
    a_hung_handler_is_ended_and_its_row_tried_again,
    a_handler_that_ignores_its_deadline_has_its_row_rolled_back,
    a_mark_that_changes_no_row_is_an_error_and_the_row_waits,
    a_drain_publishes_what_was_committed_meanwhile,
);

async fn five_events_are_published_in_the_order_of_their_emission(db: Database) {
    let table = db.messaging().await;
    db.emit(&table, &["1", "2", "3", "4", "5"]).await;
    let target = MemoryPublisher::new();
    let relay = run(table.claims(), &target);
    until("they are published", || async { target.ids().len() == 5 }).await;
    assert!(relay.ready.is_ready());
    relay.stop().await;
    assert_eq!(target.ids(), ["1", "2", "3", "4", "5"]);
    assert_eq!(table.counts().await, (0, 0));
    let message = target.deliveries()[0].message.clone();
    assert_eq!((message.source(), message.topic()), ("/shop", "orders.placed"));
    assert_eq!(message.headers().get("ce-id"), Some("1"));
    assert_eq!(&message.body()[..], br#"{"order":"1"}"#);
}

async fn a_stop_between_commit_and_publish_loses_nothing(db: Database) {
    let table = db.messaging().await;
    let target = MemoryPublisher::new();
    target.always(On::Id("3".to_owned()), Act::Hang);
    db.emit(&table, &["1", "2", "3"]).await;
    let settings = RowLockSettings { cancel_after: Duration::from_millis(100), ..settings() };
    let relay = run_with(table.claims(), Arc::new(target.clone()), settings, None::<RelayGate>);
    until("3 is in flight", || async { target.tally().in_flight == 1 && target.ids().len() == 2 })
        .await;
    relay.stop().await;
    assert_eq!(table.counts().await, (1, 0));
    db.emit(&table, &["4"]).await;
    target.clear();
    let relay = run(table.claims(), &target);
    until("all are published", || async { target.ids().len() == 4 }).await;
    relay.stop().await;
    assert_eq!(target.ids(), ["1", "2", "3", "4"]);
}

/// Records the messages it is asked to publish, and fails a set number of times.
#[derive(Debug, Default)]
struct Attempts {
    seen: std::sync::Mutex<Vec<String>>,
    failures: AtomicU32,
    blocks: Duration,
}

impl Attempts {
    fn seen(&self) -> Vec<String> {
        self.seen.lock().unwrap().clone()
    }
}

#[async_trait]
impl Publisher for Attempts {
    fn address(&self) -> &str {
        "attempts:"
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        self.seen.lock().unwrap().push(message.id().to_owned());
        if self.failures.fetch_sub(1, Ordering::SeqCst) as i32 > 0 {
            std::thread::sleep(self.blocks);
            if self.blocks.is_zero() {
                return Err(PublishError::failed("not now"));
            }
        }
        Ok(())
    }
}

fn failing(times: u32, blocks: Duration) -> Arc<Attempts> {
    Arc::new(Attempts { failures: AtomicU32::new(times), blocks, ..Attempts::default() })
}

async fn a_transient_failure_is_retried_before_later_rows(db: Database) {
    let table = db.messaging().await;
    db.emit(&table, &["1", "2"]).await;
    let target = failing(1, Duration::ZERO);
    let relay = run_with(table.claims(), target.clone(), settings(), None::<RelayGate>);
    until("both are published", || async { table.counts().await.0 == 0 }).await;
    relay.stop().await;
    assert_eq!(target.seen(), ["1", "1", "2"]);
}

async fn a_published_but_unmarked_row_is_republished_with_its_id(db: Database) {
    let table = db.messaging().await;
    db.emit(&table, &["1"]).await;
    let target = MemoryPublisher::deduplicating();
    target.next(1, On::Any, Act::TakeAndHang);
    let short = RowLockSettings { publish_timeout: Duration::from_millis(500), ..settings() };
    let relay =
        run_with(table.claims(), Arc::new(target.clone()), short.clone(), None::<RelayGate>);
    until("it was taken", || async { target.tally().in_flight == 1 && !target.ids().is_empty() })
        .await;
    relay.kill().await;
    assert_eq!(table.counts().await.0, 1);
    let relay = run_with(table.claims(), Arc::new(target.clone()), short, None::<RelayGate>);
    until("it is marked", || async { table.counts().await.0 == 0 }).await;
    relay.stop().await;
    assert_eq!(target.tally().begun, 2, "it was published again");
    assert_eq!(target.ids(), ["1"], "a target that deduplicates has it one time");
}

async fn two_relays_publish_each_of_forty_rows_one_time(db: Database) {
    db.messaging().await;
    let many = || db.layout(&Layout::messaging().with_sharing(Sharing::Rows), EventRows);
    let (one, two) = (many(), many());
    let ids: Vec<String> = (1..=40).map(|id| id.to_string()).collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    db.emit(&one, &ids).await;
    let targets = [MemoryPublisher::new(), MemoryPublisher::new()];
    let relays = [run(one.claims(), &targets[0]), run(two.claims(), &targets[1])];
    until("all are published", || async { one.counts().await.0 == 0 }).await;
    for relay in relays {
        relay.stop().await;
    }
    let mut seen: Vec<u32> =
        targets.iter().flat_map(MemoryPublisher::ids).map(|id| id.parse().unwrap()).collect();
    seen.sort_unstable();
    assert_eq!(seen, (1..=40).collect::<Vec<_>>());
}

async fn a_shutdown_settles_the_row_in_flight(db: Database) {
    let table = db.messaging().await;
    db.emit(&table, &["1", "2"]).await;
    let target = MemoryPublisher::new();
    target.next(1, On::Any, Act::TakeAndHang);
    let mut relay = run(table.claims(), &target);
    until("one is in flight", || async { target.tally().in_flight == 1 }).await;
    relay.request_stop();
    tokio::time::sleep(Duration::from_millis(50)).await;
    target.let_go();
    assert_eq!(relay.stop().await.settled, 1);
    let left = db.read("SELECT id FROM messaging_outbox WHERE published_at IS NULL").await;
    assert_eq!(left, "2");
}

async fn corrupt_headers_are_quarantined_and_the_next_row_is_published(db: Database) {
    let table = db.messaging().await;
    for header in [r#"{"ce-id":["1"]}"#, r#"{"ce-id":"1"}"#] {
        db.execute(&format!(
            "INSERT INTO messaging_outbox (source, id, header) VALUES ('/shop', '{}', '{header}')",
            header.len()
        ))
        .await;
    }
    db.emit(&table, &["good"]).await;
    let target = MemoryPublisher::new();
    let relay = run(table.claims(), &target);
    until("it is published", || async { !target.ids().is_empty() }).await;
    until("both are reported", || async { relay.reports("quarantined").len() >= 2 }).await;
    let reported = relay.reports("quarantined");
    relay.stop().await;
    assert_eq!((target.tally().begun, table.counts().await), (1, (0, 2)));
    assert_eq!(
        reported.iter().map(|reported| (reported.seq, reported.id.clone())).collect::<Vec<_>>(),
        [(1, None), (2, None)]
    );
    let reasons =
        db.read("SELECT quarantine_reason FROM messaging_outbox WHERE seq < 3 ORDER BY seq").await;
    assert_eq!(
        reasons,
        "undecodable: decoding an event: specversion must be 1.0\n\
         undecodable: decoding an event: headers must be a JSON object of string arrays"
    );
}

async fn the_relay_is_not_ready_while_the_table_is_missing(db: Database) {
    let table = db.messaging().await;
    let target = MemoryPublisher::new();
    let relay = run(table.claims(), &target);
    db.emit(&table, &["1"]).await;
    until("1 is published", || async { table.counts().await.0 == 0 }).await;
    db.execute("ALTER TABLE messaging_outbox RENAME TO away").await;
    until("it is not ready", || async { !relay.ready.is_ready() }).await;
    until("it is reported", || async { !relay.reports("store").is_empty() }).await;
    assert!(
        relay.reports("store")[0].error.contains("messaging_outbox"),
        "{:?}",
        relay.reports("store")
    );
    db.execute("ALTER TABLE away RENAME TO messaging_outbox").await;
    until("it is ready", || async { relay.ready.is_ready() }).await;
    db.emit(&table, &["2"]).await;
    until("2 is published", || async { target.ids().len() == 2 }).await;
    relay.stop().await;
}

async fn a_hung_handler_is_ended_and_its_row_tried_again(db: Database) {
    let table = db.messaging().await;
    db.emit(&table, &["1"]).await;
    let target = MemoryPublisher::new();
    target.next(1, On::Any, Act::Hang);
    let settings = RowLockSettings { publish_timeout: Duration::from_millis(500), ..settings() };
    let relay = run_with(table.claims(), Arc::new(target.clone()), settings, None::<RelayGate>);
    until("it is published", || async { table.counts().await.0 == 0 }).await;
    let reported = relay.reports("failed");
    relay.stop().await;
    assert_eq!((reported.len(), reported[0].id.as_deref()), (1, Some("1")));
    assert!(reported[0].error.contains("no response within"), "{reported:?}");
}

async fn a_handler_that_ignores_its_deadline_has_its_row_rolled_back(db: Database) {
    let table = db.messaging().await;
    db.emit(&table, &["1"]).await;
    let timeout = Duration::from_millis(300);
    let target = failing(1, timeout * 3);
    let settings = RowLockSettings { publish_timeout: timeout, ..settings() };
    let relay = run_with(table.claims(), target.clone(), settings, None::<RelayGate>);
    until("it is marked", || async { table.counts().await.0 == 0 }).await;
    relay.stop().await;
    assert_eq!(target.seen(), ["1", "1"]);
}

async fn a_mark_that_changes_no_row_is_an_error_and_the_row_waits(db: Database) {
    let table = db.messaging().await;
    db.emit(&table, &["1"]).await;
    db.execute(match db.is_postgres() {
        true => {
            "CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'; \
             CREATE TRIGGER nothing BEFORE UPDATE ON messaging_outbox FOR EACH ROW EXECUTE FUNCTION nothing()"
        }
        false => {
            "CREATE TRIGGER ignored BEFORE UPDATE ON messaging_outbox BEGIN SELECT RAISE(IGNORE); END"
        }
    })
    .await;
    let target = MemoryPublisher::new();
    let relay = run(table.claims(), &target);
    until("it keeps failing", || async { relay.reports("store").len() >= 3 }).await;
    until("it is not ready", || async { !relay.ready.is_ready() }).await;
    let reported = relay.reports("store");
    relay.stop().await;
    assert!(
        reported[0].error.contains("marking row 1 published changed 0 rows, want 1"),
        "{reported:?}"
    );
    assert_eq!((table.counts().await, target.deliveries().len()), ((1, 0), 1));
}

async fn a_drain_publishes_what_was_committed_meanwhile(db: Database) {
    for (drain, left) in [(Duration::from_secs(5), 0), (Duration::ZERO, 3)] {
        let table = db.messaging().await;
        db.execute("DELETE FROM messaging_outbox").await;
        let target = MemoryPublisher::new();
        target.next(1, On::Any, Act::TakeAndHang);
        db.emit(&table, &["0"]).await;
        let settings = RowLockSettings { poll: Duration::from_secs(3_600), drain, ..settings() };
        let mut relay =
            run_with(table.claims(), Arc::new(target.clone()), settings, None::<RelayGate>);
        until("one is in flight", || async { target.tally().in_flight == 1 }).await;
        relay.request_stop();
        tokio::time::sleep(Duration::from_millis(50)).await;
        db.emit(&table, &["1", "2", "3"]).await;
        target.let_go();
        relay.stop().await;
        assert_eq!(table.counts().await.0, left, "with a drain of {drain:?}");
    }
}
