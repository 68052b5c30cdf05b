//! Repairing the trigger, and working without it.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use std::cell::Cell;

use sendoff_conformance::OutboxSubject;
use sendoff_conformance::servers::MySql;
use sendoff_core::backend::Options;
use sendoff_core::store::{Grade, Place, SchemaState};
use sendoff_core::worker::{HandlingState, message_status};
use sendoff_core::{ErrorKind, Outbox};

use super::database::{Database, open};
use super::relay::{PUBLISHED, TestRelay, ids, keyed};

const INSERT: &str = "INSERT INTO sendoff_outbox (id, source, topic) VALUES";

async fn is_refused(database: &Database, id: &str) -> bool {
    let sent = database.run(&format!("{INSERT} ('{id}', 'shop', 't')")).await;
    sent.is_err_and(|error| error.kind() == ErrorKind::Duplicate)
}

async fn grade(database: &Database, check: &str) -> Grade {
    let findings =
        open(&database.url).unwrap().doctor().unwrap().examine(&Default::default()).await;
    findings.iter().find(|finding| finding.check == check).unwrap().grade
}

/// Only MySQL stores the semicolon, so on MariaDB the trigger needs no repair.
#[tokio::test]
async fn the_trigger_of_version_3_is_repaired_while_senders_run() {
    let database = Database::migrated().await.unwrap();
    let admin = database.open().await.unwrap().admin();
    admin.send_all(&[keyed("first", "k")]).await.unwrap();
    let released = include_str!("../../src/mysql/migrations/0001_outbox.sql");
    database.run(&format!("DROP TRIGGER sendoff_outbox_record_key; {released}")).await.unwrap();
    database.set_schema_version(3, Some(1)).await.unwrap();
    assert_eq!(grade(&database, "schema").await, Grade::Failure);

    let is_done = Cell::new(false);
    let send = async |sender: u8| {
        for n in (0..100_000).take_while(|_| !is_done.get()) {
            let repeated = database.run(&format!("{INSERT} ('first', 'shop', 't')")).await;
            let error = repeated.expect_err("a duplicate was accepted");
            assert_eq!(error.kind(), ErrorKind::Duplicate, "{error:?}");
            database.run(&format!("{INSERT} ('{sender}-{n}', 'shop', 't')")).await.unwrap();
        }
    };
    let migrate = async {
        assert_eq!(admin.migrate().await.unwrap().state, SchemaState::Current);
        is_done.set(true);
    };
    tokio::join!(send(1), send(2), send(3), migrate);
    let bodies = "SELECT action_statement FROM information_schema.triggers
        WHERE trigger_schema = DATABASE()";
    let bodies: Vec<String> = database.query(bodies).await;
    assert!(bodies.len() == 1 && bodies[0].ends_with(')'), "{bodies:?}");
}

#[tokio::test]
async fn an_owner_without_super_is_advised_of_the_option_and_can_use_it() {
    let server = MySql::start_with(&["--log-bin=binlog", "--server-id=1"]).unwrap();
    let root = Database::at(&server.create_database("shop").unwrap());
    root.run("CREATE USER app@'127.0.0.1'; GRANT ALL ON shop.* TO app@'127.0.0.1'").await.unwrap();
    let owner = Database::at(&root.url.replace("root@", "app@"));
    let migrate = async |database: &Database, trigger: &str| {
        let options = Options::default().set("mysql.trigger", trigger);
        let store = sendoff_stores::store_drivers().open(&database.url, &options).unwrap();
        store.admin().migrate().await.unwrap();
    };
    let error = open(&owner.url).unwrap().admin().migrate().await.unwrap_err();
    assert!(error.what_next().unwrap().contains("SENDOFF_MYSQL_TRIGGER=off"), "{error}");
    assert!(owner.query::<String>("SHOW TABLES").await.is_empty());

    migrate(&owner, "off").await;
    let relay = TestRelay::start(&owner).await;
    assert_eq!(grade(&owner, "send").await, Grade::Ok);
    relay.send(&[keyed("1", "k"), keyed("2", "k")]).await;
    assert!(is_refused(&owner, "1").await);
    assert_eq!(relay.store.admin().find("1", None).await.unwrap()[0].place, Place::Ready);
    let status = message_status(&relay.store, "shop", "1").await.unwrap();
    assert_eq!(status.state, HandlingState::Waiting);
    relay.settle(&relay.row("1").await, PUBLISHED).await;
    assert_eq!(ids(&relay.fetch().await.rows), ["2"]);

    let delayed = "INSERT INTO sendoff_outbox (id, source, topic, due_at) VALUES";
    owner.run(&format!("{delayed} ('later', 'shop', 't', 4000000000000000)")).await.unwrap();
    let mut transaction = owner.transaction().await;
    assert!(Outbox::new("shop").cancel(&mut transaction, "later").await.unwrap());
    transaction.commit().await.unwrap();

    migrate(&root, "on").await;
    relay.settle(&relay.row("2").await, PUBLISHED).await;
    assert!(is_refused(&owner, "2").await, "sent without the trigger, and remembered now");
}
