//! What other sessions and administrators do to the database: locks, constraints, resets.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::memory::MemoryPublisher;
use sendoff_core::relay::{RowLockRelay, StallDetector};
use sendoff_core::store::{MessageRows, OutboxAdmin, OutboxStore, ResumeRequest, StallCause};
use sendoff_core::{ErrorKind, Relay};
use sendoff_stores::Engine;
use sendoff_stores::postgres::{PostgresEngine, PostgresOptions};
use tokio_postgres::Client;

use crate::postgres::fixture::{Owner, TIMEOUT, connect, eventually, migrated, open};
use crate::postgres::running::{drained, relay};

/// Runs `sql` in a new session.
async fn session(url: &str, sql: &str) -> Client {
    let client = connect(url).await;
    client.batch_execute(sql).await.unwrap();
    client
}

async fn number(client: &Client, expression: &str) -> i64 {
    client.query_one(&format!("SELECT (SELECT {expression})::bigint"), &[]).await.unwrap().get(0)
}

fn insert(from: u32, to: u32, key: &str) -> String {
    format!(
        "INSERT INTO sendoff.outbox (id, source, topic, key) \
         SELECT n, 's', 't', {key} FROM generate_series({from}, {to}) n;"
    )
}

#[tokio::test]
async fn a_locked_row_and_a_referenced_row_do_not_keep_others_from_settling() {
    let (store, url) = migrated().await;
    let pin = "CREATE TABLE pin (seq bigint REFERENCES sendoff.outbox); INSERT INTO pin VALUES (9)";
    let client = session(&url, &(insert(1, 300, "n") + pin)).await;
    let holder = session(&url, "BEGIN; SELECT FROM sendoff.outbox WHERE seq = 5 FOR UPDATE").await;
    let target = MemoryPublisher::new();
    let running = relay(open(&url), &target);
    eventually("the rest is settled", || async {
        (store.stats().await.unwrap().pending == 2).then_some(())
    })
    .await;
    assert!(running.ready.is_ready());
    drop(holder);
    client.batch_execute("DELETE FROM pin").await.unwrap();
    assert_eq!(drained(&store).await.published, 300);
    assert_eq!(target.deliveries().len(), 300);
    running.stop().await;
}

#[tokio::test]
async fn resuming_parked_and_held_rows_skips_locked_ones() {
    let (store, url) = migrated().await;
    let defer = "UPDATE sendoff.outbox SET parked = 'pause:key:x', retry_at = 'infinity' WHERE seq < 3; \
                 UPDATE sendoff.outbox SET held = true WHERE seq > 2";
    session(&url, &(insert(1, 4, "n") + defer)).await;
    let _holder =
        session(&url, "BEGIN; SELECT FROM sendoff.outbox WHERE seq IN (1, 3) FOR UPDATE").await;
    let resume =
        ResumeRequest { relay: Owner::of(&store).await.id, targets: Vec::new(), rows_max: 10 };
    assert_eq!(store.tend(&resume).await.unwrap().recalled, 1);
    assert_eq!(store.stats().await.unwrap().held, 1);
}

#[tokio::test]
async fn cleanup_continues_past_failing_jobs_and_locked_rows_and_under_a_publication() {
    let (store, url) = migrated().await;
    let expired = "CREATE PUBLICATION everything FOR ALL TABLES; INSERT INTO sendoff.tally VALUES (7); \
        INSERT INTO sendoff.message_key (id, source, seq, sent_at) VALUES ('a', 's', 1, '2000-01-01'); \
        INSERT INTO sendoff.inbox (consumer, source, id, handled_at) \
        SELECT 'c', 's', n, '2000-01-01' FROM generate_series(1, 3) n";
    let client = session(&url, expired).await;
    let locks = "BEGIN; SELECT FROM sendoff.total FOR UPDATE; LOCK sendoff.resent, sendoff.barrier; \
                 SELECT FROM sendoff.inbox WHERE id = '1' FOR UPDATE";
    let holder = session(&url, locks).await;
    assert_eq!(store.sweep(100).await.unwrap(), 3, "the key and the unlocked inbox rows");
    holder.batch_execute("ROLLBACK").await.unwrap();
    assert_eq!(store.sweep(100).await.unwrap(), 1);
    assert_eq!(number(&client, "published FROM sendoff.total").await, 7);
}

#[tokio::test]
async fn every_kind_of_lock_is_traced_to_its_session() {
    let (store, url) = migrated().await;
    let holder = session(&url, &insert(1, 1, "n")).await;
    let pid = u32::try_from(number(&holder, "pg_backend_pid()").await).ok();
    for (lock, blocks_reads) in [
        ("LOCK sendoff.outbox", true),
        ("LOCK sendoff.schema_version", true),
        ("REINDEX INDEX sendoff.outbox_pkey", true),
        ("CREATE INDEX ON sendoff.outbox (topic)", false),
        ("UPDATE sendoff.outbox SET body = 'secret'", false),
        ("SAVEPOINT s; SELECT FROM sendoff.outbox FOR SHARE; RELEASE s", false),
    ] {
        holder.batch_execute(&format!("BEGIN; {lock}")).await.unwrap();
        let stall = store.check_progress().await.unwrap().fault.expect(lock);
        assert!(!stall.detail.contains("secret"), "{stall}");
        assert_eq!((stall.blocker.unwrap().pid, stall.blocks_reads), (pid, blocks_reads), "{lock}");
        holder.batch_execute("ROLLBACK").await.unwrap();
    }
    holder.batch_execute(&format!("BEGIN; {}", insert(2, 2, "n"))).await.unwrap();
    assert_eq!(store.check_progress().await.unwrap().fault, None, "a sender blocks nothing");
    let migration = connect(&url).await;
    tokio::spawn(
        async move { migration.batch_execute("ALTER TABLE sendoff.outbox ADD x int").await },
    );
    let queued =
        eventually("it is queued", || async { store.check_progress().await.unwrap().fault });
    assert!(queued.await.detail.contains(&format!("behind pid {}", pid.unwrap())));
}

#[tokio::test]
async fn a_run_refuses_a_database_that_would_hide_or_reorder_messages() {
    for (change, cause) in [
        ("ALTER TABLE sendoff.outbox ALTER seq RESTART", StallCause::Sequence),
        ("ALTER TABLE sendoff.outbox ALTER seq SET CACHE 20", StallCause::Sequence),
        ("ALTER TABLE sendoff.outbox DISABLE TRIGGER ALL", StallCause::Schema),
        (
            "ALTER TABLE sendoff.outbox ENABLE REPLICA TRIGGER outbox_record_keys",
            StallCause::Schema,
        ),
        ("DROP TRIGGER zz_outbox_check ON sendoff.outbox", StallCause::Schema),
        ("DELETE FROM sendoff.lane WHERE lane > 9", StallCause::Schema),
    ] {
        let (store, url) = migrated().await;
        let (store, target) = (Arc::new(store), MemoryPublisher::new());
        let client = session(&url, &(insert(1, 3, "n") + change)).await;
        let relay = Relay::builder(store.clone(), Arc::new(target.clone())).build().unwrap();
        relay.run_once(store.clone(), tokio::time::sleep(TIMEOUT)).await.expect_err(change);
        assert!(target.deliveries().is_empty(), "{change}");
        let detector = StallDetector::new(store.clone());
        let stall = detector.misconfiguration().await.unwrap().unwrap();
        assert_eq!(stall.cause, cause, "{change}");
        match stall.advice.split_once("run ").unwrap().1.split(';').next().unwrap() {
            "`sendoff migrate`" => drop(store.migrate().await.unwrap()),
            repair => client.batch_execute(repair).await.unwrap(),
        }
        assert_eq!(detector.misconfiguration().await.unwrap(), None, "the advice works: {stall}");
    }
}

#[tokio::test]
async fn floors_from_before_a_sequence_reset_do_not_break_key_order() {
    let (store, url) = migrated().await;
    session(&url, &(insert(1, 1500, "'k'") + "UPDATE sendoff.lane SET floor = 1200")).await;
    let target = MemoryPublisher::new();
    let running = relay(open(&url), &target);
    drained(&store).await;
    running.stop().await;
    let ids: Vec<u32> =
        target.deliveries().iter().map(|one| one.message.id().parse().unwrap()).collect();
    assert_eq!(ids, Vec::from_iter(1..=1500));
}

#[tokio::test]
async fn deletes_that_are_discarded_or_refused_are_a_stall_with_a_cause() {
    let trigger = "CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'; \
         CREATE TRIGGER culprit BEFORE DELETE ON sendoff.outbox FOR EACH ROW EXECUTE FUNCTION keep()";
    for change in
        [trigger, "CREATE PUBLICATION culprit FOR TABLE sendoff.outbox WHERE (attempts = 0)"]
    {
        let (store, url) = migrated().await;
        session(&url, &(insert(1, 1, "n") + change)).await;
        let _running = relay(open(&url), &MemoryPublisher::new());
        let detector = StallDetector::new(Arc::new(store)).interval(Duration::ZERO);
        let stall =
            eventually("a stall", || async { detector.clone().diagnose().await.unwrap() }).await;
        assert!(stall.detail.contains("culprit"), "{stall}");
    }
}

#[tokio::test]
async fn row_security_on_the_table_of_a_custom_engine_is_refused() {
    let (_, url) = migrated().await;
    let role = format!("engine_{}", url.rsplit_once('/').unwrap().1);
    let table = format!(
        "CREATE ROLE {role} LOGIN; CREATE TABLE events (seq bigint, why text); \
         GRANT ALL ON events TO {role}; ALTER TABLE events ENABLE ROW LEVEL SECURITY"
    );
    session(&url, &table).await;
    let engine = Engine {
        emit: "SELECT :source, :id, :header, :data".into(),
        claim_row: "SELECT seq FROM events FOR UPDATE SKIP LOCKED".into(),
        mark_published: "DELETE FROM events WHERE seq = :seq".into(),
        quarantine: "UPDATE events SET why = :reason WHERE seq = :seq".into(),
        count: Some("SELECT count(*) AS pending FROM events".into()),
        ..Engine::named("events")
    };
    let url = format!("postgres://{role}@{}", url.split_once('@').unwrap().1);
    let store =
        PostgresEngine::new(&url, PostgresOptions::default(), &engine, MessageRows::of_source("s"));
    let relay = RowLockRelay::builder(Arc::new(store.unwrap()), Arc::new(MemoryPublisher::new()));
    let error = relay.build().unwrap().run_until_drained(tokio::time::sleep(TIMEOUT)).await;
    assert_eq!(error.unwrap_err().kind(), ErrorKind::Denied);
}
