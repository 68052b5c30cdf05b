//! `sendoff relay --dry-run` shows what would happen and changes nothing.

use serde_json::{Value, json};

use super::{Database, KINDS};
use crate::program::folder::Folder;
use crate::program::stores::on_each;

const ROUTES: &str =
    "[target.shop]\nto = 'file:out.jsonl'\n[[route]]\ntopics = 'orders.>'\ntarget = 'shop'";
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

#[test]
fn the_target_s_own_rules_apply_and_text_is_escaped() {
    let folder = Folder::with_store();
    folder.run(&["send", "--topic", "not a topic", "red\u{1b}[31m\nline"]).ok();
    let out = folder.run(&["relay", "--dry-run", "--to", "kafka://127.0.0.1:1"]).ok().out;
    assert!(out.contains("row 1: quarantine: ") && out.contains(r"red\u{1b}[31m\nline"), "{out}");
}

#[test]
fn wal_mode_is_refused_before_connecting() {
    let arguments = "relay --dry-run --mode wal --layout debezium --store postgres://127.0.0.1:1/d";
    let output = Folder::new().run(&arguments.split(' ').collect::<Vec<_>>());
    assert!(output.code == 2 && output.err.contains("replication slot"), "{output:?}");
}
