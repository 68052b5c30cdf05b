//! Monitoring of tables that record little state: attempts, ages and locked rows.

use std::sync::Arc;

use sendoff::memory::{Act, MemoryPublisher, On};
use sendoff::relay::{RelayGate, RowLockSettings};
use sendoff_core::publisher::PublishError;

use crate::tables::fixture::{Database, until};
use crate::tables::running::{run, run_with, settings};

on_both!(
    quarantines_after_max_attempts_without_an_attempts_column,
    a_creation_time_column_gives_the_backlog_age,
);

async fn quarantines_after_max_attempts_without_an_attempts_column(db: Database) {
    let table = db.messaging().await;
    db.emit(&table, &["1", "2"]).await;
    let target = MemoryPublisher::new();
    target.always(On::Id("1".to_owned()), Act::Refuse(PublishError::failed("not now")));
    let settings = RowLockSettings { attempts_max: Some(3), ..settings() };
    let relay = run_with(table.claims(), Arc::new(target.clone()), settings, None::<RelayGate>);
    until("one is quarantined and the next has left", || async { table.counts().await == (0, 1) })
        .await;
    assert_eq!(target.ids(), ["2"]);
    until("it is reported", || async { !relay.reports("quarantined").is_empty() }).await;
    assert_eq!((relay.reports("failed").len(), relay.reports("quarantined").len()), (2, 1));
    // Requeuing resets the attempt count.
    db.execute("UPDATE messaging_outbox SET quarantined_at = NULL, quarantine_reason = NULL").await;
    until("it is quarantined again", || async { relay.reports("quarantined").len() == 2 }).await;
    assert_eq!(relay.reports("failed").len(), 4);
    relay.stop().await;
}

async fn a_creation_time_column_gives_the_backlog_age(db: Database) {
    let table = db.messaging().await;
    assert_eq!(table.claims().backlog(10).await.unwrap().oldest_due, None);
    db.emit(&table, &["1", "2"]).await;
    let hour_ago = match db.is_postgres() {
        true => "now() - interval '1 hour'",
        false => "datetime('now', '-1 hour')",
    };
    db.execute(&format!("UPDATE messaging_outbox SET created_at = {hour_ago} WHERE id = '1'"))
        .await;
    let backlog = table.claims().backlog(10).await.unwrap();
    let age = backlog.oldest_due.unwrap().as_secs();
    assert!((3_590..7_200).contains(&age), "{age} s");
    assert_eq!(backlog.due, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_that_somebody_has_locked_is_waited_for_and_the_relay_stays_ready() {
    let db = Database::postgres().await;
    let table = db.messaging().await;
    db.emit(&table, &["1", "2"]).await;
    let mut client = db.client().await;
    let transaction = client.transaction().await.unwrap();
    transaction
        .batch_execute("SELECT 1 FROM messaging_outbox WHERE id = '1' FOR UPDATE")
        .await
        .unwrap();
    let target = MemoryPublisher::new();
    let relay = run(table.claims(), &target);
    until("it is reported", || async { !relay.reports("waiting").is_empty() }).await;
    let reported = relay.reports("waiting").remove(0).error;
    assert!(reported.contains("another session has locked the row"), "{reported}");
    assert!(relay.ready.is_ready() && relay.reports("store").is_empty());
    assert!(target.ids().is_empty(), "the order is kept");
    transaction.commit().await.unwrap();
    until("both have left", || async { target.ids() == ["1", "2"] }).await;
    relay.stop().await;
}
