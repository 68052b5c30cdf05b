//! Continues from the slot and checkpoint of a released relay.
//!
//! A slot cannot be dumped. Its transactions are run again, and the checkpoint's positions and
//! object ids are replaced with this server's, in the form that the release wrote.

use std::sync::Arc;

use sendoff_conformance::servers::{Postgres, PostgresConfig};
use sendoff_core::Message;
use sendoff_core::store::{MessageRows, OutboxAdmin, SchemaState, Which};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore, WalOptions, WalStore};
use sendoff_stores::{Layout, Mapping};

use super::{BEFORE_DUE, counts, drain, ids, restore};
use crate::migrations::fixture;

/// The releases that have WAL mode.
const RELEASES: [&str; 7] = ["0.1.1", "0.1.2", "0.1.3", "0.1.4", "0.1.5", "0.1.6", "0.1.7"];
const PUBLISH: &str = "CREATE PUBLICATION sendoff FOR TABLE outboxevent \
    WITH (publish = 'insert', publish_via_partition_root = true)";
const CREATE_SLOT: &str = "SELECT pg_create_logical_replication_slot('sendoff', 'pgoutput')";
const MOVE_CHECKPOINT: &str = "UPDATE sendoff.wal_slot \
    SET publication_id = p.oid::bigint, table_id = c.oid::bigint, \
        definition = concat_ws(' ', p.oid, p.xmin, c.relnamespace, c.relname, c.relpersistence, r.oid), \
        confirmed_lsn = wal.lsn, positions = ARRAY[wal.lsn, 0] \
    FROM pg_publication p, pg_publication_rel r, pg_class c, \
         (SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint AS lsn) wal \
    WHERE r.prpubid = p.oid AND c.oid = r.prrelid";
const ADVANCE_SLOT: &str = "SELECT pg_replication_slot_advance('sendoff', '0/0'::pg_lsn + confirmed_lsn::numeric) \
    FROM sendoff.wal_slot";

fn server() -> Postgres {
    let settings = vec![("wal_level".to_owned(), "logical".to_owned())];
    Postgres::start_with(PostgresConfig { settings, ..PostgresConfig::default() }).unwrap()
}

async fn continues(release: &str, is_advanced: bool) {
    let server = server();
    let execute = |sql: &str| server.execute("postgres", sql).unwrap();
    restore::load_postgres(&server.url(), release, "wal.sql", BEFORE_DUE).await;
    let [table, read, unread] =
        ["wal-table.sql", "wal-read.sql", "wal-unread.sql"].map(|name| fixture(release, name));
    for sql in [table.as_str(), PUBLISH, CREATE_SLOT, read.as_str(), MOVE_CHECKPOINT] {
        execute(sql);
    }
    if is_advanced {
        execute(ADVANCE_SLOT);
    }
    execute(&unread);

    let outbox = PostgresStore::new(&server.url(), PostgresOptions::default()).unwrap();
    assert_eq!(outbox.migrate().await.unwrap().state, SchemaState::Current);
    let layout = Layout::mapped("debezium", Mapping::debezium()).unwrap();
    let rows = MessageRows::of_source("debezium");
    let mut options = WalOptions::default();
    options.prefix = Some("sendoff".to_owned());
    let store = Arc::new(WalStore::new(outbox, &layout, rows, options).unwrap());
    assert_eq!(ids(&drain(&store).await), ["unread", "emitted"]);
    assert_eq!(store.requeue(&Which::All).await.unwrap().messages, 1);
    assert_eq!(ids(&drain(&store).await), ["quarantined", "held", "behind-held"]);
    assert_eq!(counts(store.outbox()).await, [0, 0, 0]);
}

#[tokio::test]
async fn a_slot_continues_after_a_clean_stop() {
    for release in RELEASES {
        Box::pin(continues(release, true)).await;
    }
}

#[tokio::test]
async fn a_slot_continues_after_a_crash_left_it_behind_its_checkpoint() {
    for release in RELEASES {
        Box::pin(continues(release, false)).await;
    }
}

#[tokio::test]
async fn messages_emitted_by_a_release_are_delivered() {
    for release in ["0.1.2", "0.1.3", "0.1.4", "0.1.5", "0.1.6", "0.1.7"] {
        Box::pin(delivers_emitted(release)).await;
    }
}

/// The released `emit` functions write the messages, which are still in the slot at the upgrade.
async fn delivers_emitted(release: &str) {
    let server = server();
    restore::load_postgres(&server.url(), release, "emit.sql", BEFORE_DUE).await;
    for sql in [
        "CREATE PUBLICATION sendoff WITH (publish = 'insert', publish_via_partition_root = true)",
        CREATE_SLOT,
        "UPDATE sendoff.wal_slot SET publication_id = p.oid::bigint, definition = p.oid::text, \
             confirmed_lsn = (pg_current_wal_flush_lsn() - '0/0')::bigint FROM pg_publication p",
        r#"SELECT sendoff.emit('orders', 'k', '{"n": 1}', source => 'shop', id => 'json')"#,
        r#"SELECT sendoff.emit_bytes('orders', 'k', '\x00ff0a', '{"a": "b"}', 'shop', 'bytes')"#,
    ] {
        server.execute("postgres", sql).unwrap();
    }

    let outbox = PostgresStore::new(&server.url(), PostgresOptions::default()).unwrap();
    assert_eq!(outbox.migrate().await.unwrap().state, SchemaState::Current);
    let store = Arc::new(WalStore::without_layout(outbox, WalOptions::default()).unwrap());
    let message = |id| Message::builder("shop", "orders").id(id).key("k");
    let expected = [
        message("json").header("content-type", "application/json").body(r#"{"n": 1}"#),
        message("bytes").header("a", "b").body(&b"\0\xff\n"[..]),
    ];
    assert_eq!(Box::pin(drain(&store)).await, expected.map(|message| message.build().unwrap()));
}
