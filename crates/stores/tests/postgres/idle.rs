//! The poll of an idle relay.

use std::time::Duration;

use sendoff_core::store::{OutboxStore, PauseAdmin, PauseScope};
use sendoff_stores::postgres::{Pooler, PostgresOptions, PostgresStore};

use crate::postgres::fixture::{Owner, connect, eventually, migrated};

#[tokio::test]
async fn a_store_is_idle_only_without_ready_due_or_parked_rows_and_pauses() {
    let (store, url) = migrated().await;
    let client = connect(&url).await;
    let mut lanes = Owner::of(&store).await.request().lanes;
    let hour = Duration::from_secs(3_600);
    for (column, value, idle) in [
        ("due_at", "now() + interval '1 day'", true),
        ("due_at", "now() + interval '30 minutes'", false),
        ("retry_at", "now()", false),
        ("held", "true", true),
        ("quarantined_at", "now()", true),
        ("retry_at, parked", "'infinity', 'target:mail'", false),
        ("key", "'ready'", false),
    ] {
        let replace = format!(
            "DELETE FROM sendoff.outbox; INSERT INTO sendoff.outbox (id, source, topic, {column}) \
             VALUES (gen_random_uuid(), 's', 't', {value})"
        );
        client.batch_execute(&replace).await.unwrap();
        assert_eq!(store.is_idle(&lanes, hour).await.unwrap(), idle, "{column}: {value}");
    }
    assert!(store.is_idle(&[], hour).await.unwrap(), "the row is in another relay's lane");
    lanes.iter_mut().for_each(|lane| lane.after = 100);
    assert!(!store.is_idle(&lanes, hour).await.unwrap(), "the sequence went backwards");
    client.batch_execute("SELECT setval('sendoff.outbox_seq_seq', 100)").await.unwrap();
    assert!(store.is_idle(&lanes, hour).await.unwrap(), "the row is below the low watermark");
    store.pause(&PauseScope::Key("k".to_owned()), "").await.unwrap();
    assert!(!store.is_idle(&lanes, hour).await.unwrap());
}

/// The setting decides how a statement is prepared, so this needs no pooler.
#[tokio::test]
async fn a_poll_that_is_prepared_for_a_pooler_leaves_no_session_waiting_for_a_lock() {
    const WAITING: &str = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";

    let (_, url) = migrated().await;
    let locker = connect(&url).await;
    let observer = connect(&url).await;
    let options = PostgresOptions {
        pooler: Pooler::Prepared,
        answer_timeout: Duration::from_secs(2),
        ..PostgresOptions::default()
    };
    let store = PostgresStore::new(&url, options).unwrap();

    locker.batch_execute("BEGIN; LOCK TABLE sendoff.outbox").await.unwrap();
    store.is_idle(&[], Duration::ZERO).await.unwrap_err();

    let none_waits =
        || async { observer.query(WAITING, &[]).await.unwrap().is_empty().then_some(()) };
    eventually("the server has ended the wait", none_waits).await;
}
