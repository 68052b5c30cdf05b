//! Sends store exactly what they are given, or fail clearly, under any session settings.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use std::time::Duration;

use mysql_async::prelude::Queryable;
use sendoff_conformance::OutboxSubject;
use sendoff_core::outbox::Transaction;
use sendoff_core::store::{Content, Place, PublishFailure};
use sendoff_core::{ErrorKind, Message};
use sendoff_stores::mysql::kind_of;

use super::database::Database;
use super::relay::{TestRelay, ids, keyed, messages, retry};

const INSERT: &str = "INSERT INTO sendoff_outbox (id, source, topic, `key`, body";

#[tokio::test]
async fn names_that_differ_in_case_accents_or_padding_stay_apart() {
    let database = Database::migrated().await.unwrap();
    let relay = TestRelay::start(&database).await;
    let names = ["a", "A", "a ", "á"];
    relay.send(&names.map(|name| keyed(name, name))).await;
    assert_eq!(relay.store.admin().find("a", None).await.unwrap().len(), 1);
    relay.settle(&relay.row("a").await, retry()).await;
    relay.send(&names.map(|name| keyed(&format!("after {name}"), name))).await;
    let mut free = ids(&relay.fetch().await.rows);
    free.sort();
    assert_eq!(free, ["A", "a ", "after A", "after a ", "after á", "á"]);
}

#[tokio::test]
async fn a_plain_insert_is_complete_in_any_mode_and_character_set() {
    let database = Database::migrated().await.unwrap();
    let relay = TestRelay::start(&database).await;
    let modes = ["", "TRADITIONAL", "ANSI", "NO_BACKSLASH_ESCAPES,NO_AUTO_VALUE_ON_ZERO"];
    for (mode, names) in modes.into_iter().zip(["latin1", "utf8mb4", "binary", "utf8mb4"]) {
        let mut transaction = database.transaction().await;
        transaction.query_drop(format!("SET NAMES {names}, sql_mode = '{mode}'")).await.unwrap();
        let insert = format!("{INSERT}) VALUES ('é {mode}', 'shop', 't', '🦀', 'grün')");
        transaction.query_drop(insert).await.unwrap();
        transaction.commit().await.unwrap();
    }
    let sent = modes.map(|mode| {
        Message::builder("shop", "t")
            .id(format!("é {mode}"))
            .key("🦀")
            .body("grün")
            .build()
            .unwrap()
    });
    assert_eq!(messages(&relay.fetch().await.rows), sent);
}

#[tokio::test]
async fn nothing_is_truncated_or_converted_outside_strict_mode() {
    let database = Database::migrated().await.unwrap();
    let mut transaction = database.transaction().await;
    transaction.query_drop("SET sql_mode = ''").await.unwrap();
    for (values, constraint) in [
        ("REPEAT('x', 300), 's', 't', NULL, '', NULL", "id_has"),
        ("CONCAT('x', SPACE(300)), 's', 't', NULL, '', NULL", "id_has"),
        ("'1', REPEAT('x', 300), 't', NULL, '', NULL", "source_has"),
        ("'1', 's', REPEAT('x', 300), NULL, '', NULL", "topic_has"),
        ("'1', 's', 't', REPEAT('x', 2000), '', NULL", "key_has"),
        ("'1', 's', 't', NULL, '', 1), (NULL, 's', 't', NULL, '', NULL", "id_has"),
        ("'1', 's', 't', NULL, '', NOW() + INTERVAL 1 HOUR", "microseconds"),
        ("'1', 's', 't', NULL, '', '2040-01-01 00:00:00'", "microseconds"),
        ("'1', 's', 't', NULL, '', CURDATE()", "microseconds"),
        ("'1', 's', 't', NULL, '', UNIX_TIMESTAMP() + 3600", "microseconds"),
    ] {
        let insert = format!("{INSERT}, due_at) VALUES ({values})");
        let error = transaction.query_drop(insert).await.unwrap_err();
        assert_eq!(kind_of(&error), ErrorKind::Invalid, "{values}: {error}");
        assert!(error.to_string().contains(constraint), "{values}: {error}");
    }
    let large = format!("{INSERT}) VALUES ('large', 's', 't', 'k', REPEAT('x', 70000))");
    transaction.query_drop(large).await.unwrap();
    transaction.query_drop(format!("{INSERT}) VALUES (x'ff', 's', 't', 'k', '')")).await.unwrap();
    transaction.commit().await.unwrap();
    let rows = TestRelay::start(&database).await.fetch().await.rows;
    assert_eq!((rows.len(), messages(&rows)[0].body().len()), (2, 70_000));
    assert!(matches!(&rows[1].content, Content::Undecodable(why) if why.contains("UTF-8")));
}

/// Commits after a duplicate in a batch of one statement, and in a batch of several.
async fn commit_after_duplicates<D, T: Transaction<D>>(
    mut transaction: T,
    kind: fn(&T::Error) -> ErrorKind,
) {
    transaction.append(&[keyed("first", "k")]).await.unwrap();
    for count in [2, 300] {
        let batch = (0..count).map(|n| keyed(&n.to_string(), "k")).chain([keyed("first", "k")]);
        let error = transaction.append(&batch.collect::<Vec<_>>()).await.unwrap_err();
        assert_eq!(kind(&error), ErrorKind::Duplicate, "{error}");
    }
    transaction.append(&[keyed("0", "k")]).await.unwrap();
    transaction.commit().await.unwrap();
}

#[tokio::test]
async fn a_duplicate_leaves_the_transaction_open_without_part_of_its_batch() {
    let database = Database::migrated().await.unwrap();
    commit_after_duplicates(database.transaction().await, kind_of).await;
    assert_eq!(ids(&TestRelay::start(&database).await.fetch().await.rows), ["first", "0"]);
}

#[cfg(feature = "sqlx-0_9-mysql")]
#[tokio::test]
async fn sqlx_sends_every_field_and_all_or_none() {
    let database = Database::migrated().await.unwrap();
    let url = format!("{}?ssl-mode=disabled", database.url);
    let pool = sqlx::MySqlPool::connect(&url).await.unwrap();
    commit_after_duplicates(pool.begin().await.unwrap(), sendoff_stores::mysql::kind_of_sqlx).await;
    let full = Message::builder("é", "t").key("🦀").header("a", "\"").body(vec![0, 255, b'\'']);
    let full = full.due_at(sendoff_core::time::Timestamp::UNIX_EPOCH).build().unwrap();
    let mut transaction = pool.begin().await.unwrap();
    sendoff_core::Outbox::new("shop").send(&mut transaction, &full).await.unwrap();
    transaction.commit().await.unwrap();
    let rows = TestRelay::start(&database).await.fetch().await.rows;
    assert_eq!(messages(&rows), [keyed("first", "k"), keyed("0", "k"), full]);
}

#[cfg(feature = "sqlx-0_9-mysql")]
#[tokio::test]
async fn sqlx_cancels_a_delayed_message_if_its_transaction_commits() {
    let database = Database::migrated().await.unwrap();
    let url = format!("{}?ssl-mode=disabled", database.url);
    let pool = sqlx::MySqlPool::connect(&url).await.unwrap();
    let insert = "INSERT INTO sendoff_outbox (id, source, topic, due_at) VALUES \
        ('due', 'shop', 't', NULL), ('é', 'shop', 't', 4000000000000000), \
        ('é', 'other', 't', 4000000000000000)";
    database.run(insert).await.unwrap();
    let outbox = sendoff_core::Outbox::new("shop");
    let sources = "SELECT source FROM sendoff_outbox ORDER BY seq";

    let mut transaction = pool.begin().await.unwrap();
    assert!(outbox.cancel(&mut transaction, "é").await.unwrap());
    transaction.rollback().await.unwrap();
    assert_eq!(database.query::<String>(sources).await, ["shop", "shop", "other"]);

    let mut transaction = pool.begin().await.unwrap();
    for (id, is_cancelled) in [("é", true), ("é", false), ("due", false), ("unknown", false)] {
        assert_eq!(outbox.cancel(&mut transaction, id).await.unwrap(), is_cancelled, "{id}");
    }
    transaction.commit().await.unwrap();
    assert_eq!(database.query::<String>(sources).await, ["shop", "other"]);
}

#[tokio::test]
async fn a_senders_time_zone_changes_neither_due_times_nor_ages() {
    let database = Database::migrated().await.unwrap();
    let relay = TestRelay::start(&database).await;
    let (now, hour) = (database.now().await.unwrap(), Duration::from_secs(3_600));
    for zone in ["+13:00", "-12:00"] {
        let mut transaction = database.transaction().await;
        transaction.query_drop(format!("SET time_zone = '{zone}'")).await.unwrap();
        let later = Message::builder("shop", "t").id(format!("later {zone}")).due_at(now + hour);
        transaction.append(&[keyed(zone, "k"), later.build().unwrap()]).await.unwrap();
        transaction.commit().await.unwrap();
        let found = &relay.store.admin().find(&format!("later {zone}"), None).await.unwrap()[0];
        assert_eq!((found.place, found.due_at), (Place::DueLater, Some(now + hour)));
        assert!((now..now + hour).contains(&found.sent_at.unwrap()), "{found:?}");
    }
    assert_eq!(ids(&relay.fetch().await.rows), ["+13:00", "-12:00"]);
}

#[tokio::test]
async fn the_history_of_a_message_is_swept_once_it_has_left() {
    let database = Database::migrated().await.unwrap();
    let relay = TestRelay::start(&database).await;
    relay.send(&[keyed("1", "a"), keyed("2", "b")]).await;
    let (outbox, error) = (relay.store.outbox(), sendoff_core::PublishError::failed("500"));
    let rows = [relay.row("1").await, relay.row("2").await];
    let failures = rows.each_ref().map(|row| PublishFailure::new(row.seq, 0, &error));
    outbox.record_failures(&failures).await.unwrap();
    database.delete("1").await.unwrap();
    for remaining in [2, 1] {
        database.run("UPDATE sendoff_failure SET check_at = 0").await.unwrap();
        assert_eq!(outbox.sweep(10).await.unwrap(), remaining);
    }
}
