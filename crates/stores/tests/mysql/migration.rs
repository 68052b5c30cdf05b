//! Migrations, whose statements commit one by one.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use std::time::Duration;

use mysql_async::prelude::Queryable;
use sendoff_conformance::OutboxSubject;
use sendoff_core::ErrorKind;
use sendoff_core::store::{SchemaState, StallCause};

use super::database::Database;
use super::relay::{TestRelay, ids, keyed};

#[tokio::test]
async fn a_migration_that_was_killed_halfway_is_completed_by_the_next() {
    let database = Database::migrated().await.unwrap();
    let admin = database.open().await.unwrap().admin();
    database
        .run("DROP TABLE sendoff_schema_version, sendoff_outbox, sendoff_relay, sendoff_pause")
        .await
        .unwrap();
    // This lock stops the migration in the middle of its first file.
    let mut obstacle = database.transaction().await;
    obstacle.query_drop("DELETE FROM sendoff_lane").await.unwrap();
    let migrating = admin.clone();
    let migrating = tokio::spawn(async move { migrating.migrate().await });
    let waiting = "SELECT id FROM information_schema.processlist
        WHERE db = DATABASE() AND info LIKE 'INSERT IGNORE INTO sendoff_lane%'";
    let id: u64 = loop {
        if let Some(id) = database.query(waiting).await.pop() {
            break id;
        }
        assert!(!migrating.is_finished());
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    database.run(&format!("KILL {id}")).await.unwrap();
    migrating.await.unwrap().unwrap_err();
    obstacle.commit().await.unwrap();

    let schema = admin.schema().await.unwrap();
    assert_eq!((schema.state, schema.version), (SchemaState::Missing, 0));
    assert_eq!(schema.missing, ["sendoff_relay", "sendoff_pause", "rows of sendoff_lane"]);
    admin.send_all(&[keyed("1", "k")]).await.unwrap();
    assert_eq!(admin.migrate().await.unwrap().state, SchemaState::Current);
    assert_eq!(ids(&TestRelay::start(&database).await.fetch().await.rows), ["1"]);
}

#[tokio::test]
async fn a_dropped_trigger_and_deleted_lanes_are_reported_and_restored() {
    let database = Database::migrated().await.unwrap();
    let mut relay = TestRelay::start(&database).await;
    let admin = relay.store.admin();
    database.run("DROP TRIGGER sendoff_outbox_record_key").await.unwrap();
    assert_eq!(admin.schema().await.unwrap().missing, ["sendoff_outbox_record_key"]);
    let fault = relay.store.outbox().check_progress().await.unwrap().fault.unwrap();
    assert_eq!(fault.cause, StallCause::Schema);
    admin.migrate().await.unwrap();
    let twice = admin.send_all(&[keyed("1", "k"), keyed("1", "k")]).await;
    assert_eq!(twice.unwrap_err().kind(), ErrorKind::Duplicate);

    database.run("DELETE FROM sendoff_lane WHERE lane = 7").await.unwrap();
    assert_eq!(relay.renew().await.unwrap_err().kind(), ErrorKind::SchemaMissing);
    admin.migrate().await.unwrap();
    relay.renew().await.unwrap();
}

#[tokio::test]
async fn an_edited_migration_is_refused() {
    let database = Database::migrated().await.unwrap();
    database
        .run("UPDATE sendoff_schema_version SET checksum = 'x' WHERE version = 1")
        .await
        .unwrap();
    let error = database.open().await.unwrap().admin().migrate().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::SchemaChanged);
}

/// MariaDB and MySQL 8.4 still have these functions, so only MySQL 9.6 would fail at run time.
#[tokio::test]
async fn the_schema_uses_no_hash_that_mysql_removed() {
    let database = Database::migrated().await.unwrap();
    let expressions: Vec<String> = database
        .query(
            "SELECT LOWER(CONVERT(generation_expression USING utf8mb4))
               FROM information_schema.columns
              WHERE table_schema = DATABASE() AND LENGTH(generation_expression) > 0",
        )
        .await;
    let all = expressions.concat();
    assert!(all.contains("crc32(") && !all.contains("md5(") && !all.contains("sha("), "{all}");
}

#[tokio::test]
async fn a_migration_that_waits_for_a_backup_lets_workers_through() {
    let database = Database::migrated().await.unwrap();
    let admin = database.open().await.unwrap().admin();
    database.run("ALTER TABLE sendoff_outbox_outcome DROP COLUMN message_seq").await.unwrap();
    database.set_schema_version(10, Some(1)).await.unwrap();

    let mut backup = database.transaction().await;
    backup.query_drop("SELECT count(*) FROM sendoff_outbox_outcome").await.unwrap();
    let migrating = tokio::spawn(async move { admin.migrate().await });

    let waiting = "SELECT id FROM information_schema.processlist
        WHERE db = DATABASE() AND state = 'Waiting for table metadata lock'";
    while database.query::<u64>(waiting).await.is_empty() {
        assert!(!migrating.is_finished());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    database.run("SET lock_wait_timeout = 15; DELETE FROM sendoff_outbox_outcome").await.unwrap();
    backup.commit().await.unwrap();
    assert_eq!(migrating.await.unwrap().unwrap().state, SchemaState::Current);
}
