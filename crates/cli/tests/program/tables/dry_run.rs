//! `sendoff relay --dry-run` shows what would happen and changes nothing.

use sendoff_conformance::servers::{Postgres, PostgresConfig};
use serde_json::{Value, json};

use super::{Database, KINDS};
use crate::program::folder::{Folder, until};
use crate::program::stores::on_each;

const ROUTES: &str = "source = 'shop'\n[target.shop]\nto = 'file:out.jsonl'\n[[route]]\ntopics = 'orders.>'\ntarget = 'shop'";
const LAYOUT: &str = "[layout]\nname = 'custom'\ntable = 'letters'\nid = 'id'\norder = 'id'\n\
                      topic = 'topic'\nbody = 'body'\npublished_at = 'sent_at'";

fn column(output: &Value, name: &str) -> Value {
    output["rows"].as_array().unwrap().iter().map(|row| row[name].clone()).collect()
}

#[test]
fn the_outbox_is_previewed_in_order_without_a_lease() {
    on_each(|folder| {
        folder.feed(&["send", "--topic", "orders.placed", "--lines"], b"a\nb\nc\n").ok();
        folder.run(&["send", "--topic", "mail", "--key", "ada", "d"]).ok();
        folder.run(&["pause", "--key", "ada"]).ok();
        let dry_run = ["relay", "--dry-run", "--json", "--to", "file:out.jsonl"];
        let preview = folder.run(&dry_run).ok().json();
        assert_eq!(column(&preview, "outcome"), json!(["publish", "publish", "publish", "wait"]));
        let first = folder.run(&[&dry_run[..], &["--limit", "2"]].concat()).ok().json();
        assert_eq!(column(&first, "mark"), json!(["delete the row", "delete the row"]));
        let status = folder.run(&["status", "--json"]).ok().json();
        assert_eq!([&status["pending"], &status["relays"], &status["lanes_leased"]], [4, 0, 0]);
        assert!(!folder.path("out.jsonl").exists());
        folder.run(&["resume", "--key", "ada"]).ok();
        folder.run(&["relay", "--once", "--to", "file:out.jsonl"]).ok();
        let mut delivered = folder.deliveries("out.jsonl");
        delivered.sort_by_key(|message| message["body"].to_string());
        assert_eq!(column(&preview, "message"), json!(delivered));
    });
}

#[test]
fn a_table_is_previewed_with_routes_marks_and_bad_rows() {
    for kind in KINDS {
        let database = Database::new(
            kind,
            "CREATE TABLE letters (id int PRIMARY KEY, topic text, body text, sent_at timestamp NULL, why text);
             INSERT INTO letters (id, topic, body) VALUES (1, 'orders.placed', 'a'), (2, 'mail', 'b'), (3, NULL, 'c')",
        );
        for (more, bad) in [("", "block"), ("quarantine_reason = 'why'", "quarantine")] {
            database.folder.write("sendoff.toml", format!("{ROUTES}\n{LAYOUT}\n{more}"));
            let preview = database.run(&["relay", "--dry-run", "--json"]).ok().json();
            assert_eq!(column(&preview, "outcome"), json!(["publish", bad, bad]), "{preview}");
            assert_eq!(column(&preview, "target"), json!(["shop", null, null]));
            assert_eq!(column(&preview, "reason")[1], "no route matches the topic mail");
            assert!(column(&preview, "mark")[0].as_str().unwrap().contains("sent_at"));
        }
        assert_eq!(database.query("SELECT count(sent_at) + count(why) FROM letters"), "0");
        let files = std::fs::read_dir(database.folder.path("")).unwrap().count();
        assert_eq!(files, if kind == "sqlite" { 2 } else { 1 }, "a lease or target file was made");
    }
}

#[cfg(feature = "kafka")]
#[test]
fn the_target_s_own_rules_apply_and_text_is_escaped() {
    let folder = Folder::with_store();
    folder.run(&["send", "--topic", "not a topic", "red\u{1b}[31m\nline"]).ok();
    let out = folder.run(&["relay", "--dry-run", "--to", "kafka://127.0.0.1:1"]).ok().out;
    assert!(out.contains("row 1: quarantine: ") && out.contains(r"red\u{1b}[31m\nline"), "{out}");
}

#[cfg(all(feature = "kafka", feature = "nats", feature = "redis"))]
#[test]
fn the_topic_is_the_one_that_the_target_uses() {
    let folder = Folder::with_store();
    folder.run(&["send", "--topic", "orders", "a"]).ok();
    for (to, topic) in [
        ("kafka://127.0.0.1:1", "orders"),
        ("kafka://127.0.0.1:1/all", "all"),
        ("nats://127.0.0.1:1/SHOP", "SHOP.orders"),
        ("redis://127.0.0.1:1?stream=all", "all"),
    ] {
        let preview = folder.run(&["relay", "--dry-run", "--json", "--to", to]).ok().json();
        assert_eq!(column(&preview, "topic"), json!([topic]), "{to}");
    }
    let out = folder.run(&["relay", "--dry-run", "--to", "kafka://127.0.0.1:1/all"]).ok().out;
    assert!(out.contains("topic   all (the message has orders)"), "{out}");
}

#[test]
fn a_slot_is_previewed_without_moving_it_even_while_it_is_in_use() {
    let settings = [("wal_level", "logical"), ("max_replication_slots", "2")];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let server = Postgres::start_with(PostgresConfig { settings, ..Default::default() }).unwrap();
    let sql = |sql: &str| server.execute("postgres", sql).unwrap().trim().to_owned();
    sql(
        "CREATE TABLE outboxevent (id int, aggregatetype text, aggregateid text, type text, payload text)",
    );
    let folder = Folder::new();
    let rest =
        "to = 'file:out.jsonl'\nsource = 'shop'\nlayout.name = 'debezium'\nrelay.mode = 'wal'";
    folder.write("sendoff.toml", format!("store = '{}'\n{rest}", server.url()));
    let dry_run = || folder.run(&["relay", "--dry-run", "--json"]);
    let absent = dry_run();
    assert!(absent.code == 5 && absent.err.contains("slot sendoff does not exist"), "{absent:?}");

    // Another program's slot, before `wal init`.
    sql("CREATE PUBLICATION sendoff FOR TABLE outboxevent WITH (publish = 'insert')");
    sql("SELECT pg_create_logical_replication_slot('sendoff', 'pgoutput')");
    sql(
        "INSERT INTO outboxevent VALUES (1, 'order', '7', 'Placed', 'a'), (2, NULL, '8', 'Paid', 'b')",
    );
    let position =
        || sql("SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE NOT temporary");
    let (before, preview) = (position(), dry_run().ok().json());
    assert_eq!(column(&preview, "outcome"), json!(["publish", "quarantine"]));
    assert_eq!((position(), sql("SELECT to_regnamespace('sendoff')")), (before, String::new()));
    folder.run(&["wal", "init"]).ok();
    assert_eq!(dry_run().ok().json(), preview);

    let relay = folder.start(&["relay"]);
    until("both rows are done", || {
        sql("SELECT count(*) FROM sendoff.outbox") == "1"
            && column(&dry_run().ok().json(), "row") == json!([])
    });
    assert_eq!(folder.deliveries("out.jsonl"), [preview["rows"][0]["message"].clone()]);
    assert!(dry_run().ok().err.contains("slot sendoff is in use"));

    until("the copy is gone", || sql("SELECT count(*) FROM pg_replication_slots") == "1");
    sql("SELECT pg_create_physical_replication_slot('last')");
    assert!(dry_run().err.contains("no slot is free"));
    drop(relay);
    until("the slot is free", || sql("SELECT bool_or(active) FROM pg_replication_slots") == "f");
    sql("INSERT INTO outboxevent VALUES (3, 'order', '7', 'Sent', 'c')");
    for _ in 0..2 {
        assert_eq!(column(&dry_run().ok().json(), "message")[0]["body"], "c");
    }
}
