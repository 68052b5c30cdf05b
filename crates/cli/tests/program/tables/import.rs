//! What `sendoff import table` reads from each database, and how it fails.

use super::{Database, KINDS};

#[test]
fn constraints_uris_and_nested_json_are_read_on_each_database() {
    for kind in KINDS {
        let database = Database::new(
            kind,
            r#"CREATE TABLE letters (id int PRIMARY KEY, destination text, content text,
                 state varchar(9) NOT NULL DEFAULT 'open' CHECK (state IN ('open', 'relayed', 'parked')));
               INSERT INTO letters (id, destination, content) VALUES
                 (1, 'amqp://host/shop/orders/?bind=true', '{"headers":{"key":"7"},"body":"kayak"}')"#,
        );
        let output = database.import("LETTERS", &[]).ok();
        assert!(output.out.contains(r#"status_words = "open, relayed, parked""#), "{output:?}");
        assert!(!format!("{output:?}").contains("kayak"), "{output:?}");
        database.folder.write("sendoff.toml", output.out);
        database.run(&["relay", "--once"]).ok();
        let sent = &database.folder.deliveries("out.jsonl")[0];
        let fields = ["topic", "key", "body"].map(|name| sent[name].as_str().unwrap());
        assert_eq!(fields, ["orders", "7", "kayak"], "{kind}");
        assert_eq!(database.query("SELECT state FROM letters"), "relayed");
    }
}

#[test]
fn failed_rows_in_the_index_of_pending_rows_are_asked_about_and_then_relayed() {
    for (kind, bytes) in [("sqlite", "blob"), ("postgres", "bytea")] {
        let sql = format!(
            r#"CREATE TABLE outbox (id int PRIMARY KEY, topic text, payload text, metadata {bytes},
                 status text NOT NULL DEFAULT 'NEW');
               CREATE INDEX waiting ON outbox (id) WHERE status IN ('NEW', 'FAILED');
               INSERT INTO outbox VALUES (1, 't', 'a', CAST('{{"a":"b"}}' AS {bytes}), 'FAILED')"#
        );
        let database = Database::new(kind, &sql);
        let answer = "pending=status IN ('NEW', 'FAILED')";
        let asked = database.import("outbox", &[]);
        assert!(asked.code == 2 && asked.err.contains(answer), "{asked:?}");
        let toml = database.import("outbox", &["--set", answer]).ok().out;
        database.folder.write("sendoff.toml", toml);
        database.run(&["relay", "--once"]).ok();
        assert_eq!(database.query("SELECT status FROM outbox"), "SENT");
        assert_eq!(database.folder.deliveries("out.jsonl")[0]["headers"]["a"], "b");
    }
}

#[test]
fn the_index_can_be_created_on_a_partitioned_table_and_is_then_not_proposed_again() {
    let database = Database::new(
        "postgres",
        "CREATE TABLE outbox (id bigserial, day date, topic text, payload json, sent_at timestamptz,
           PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
         CREATE TABLE outbox_rest PARTITION OF outbox DEFAULT",
    );
    let index = || database.import("outbox", &["--json"]).ok().json()["index"].clone();
    database.execute(index().as_str().unwrap());
    assert!(index().is_null());
}

#[test]
fn both_ends_of_a_large_table_are_sampled_and_the_file_is_untouched() {
    let database = Database::new(
        "sqlite",
        "CREATE TABLE outbox (id INTEGER PRIMARY KEY, topic TEXT, payload TEXT, status TEXT);
         WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000)
         INSERT INTO outbox SELECT i, 't', 'b', iif(i < 1990, 'done', 'ready') FROM n",
    );
    let before = std::fs::read(database.folder.path("shop.db")).unwrap();
    let toml = database.import("outbox", &[]).ok().out;
    assert!(toml.contains("500 sampled rows") && toml.contains("ready, done, failed"), "{toml}");
    assert!(std::fs::read(database.folder.path("shop.db")).unwrap() == before);
    assert_eq!(std::fs::read_dir(database.folder.path("")).unwrap().count(), 1);
}

#[test]
fn mistakes_and_questions_print_no_file() {
    let database =
        Database::new("sqlite", "CREATE TABLE outbox (id INTEGER PRIMARY KEY, payload TEXT)");
    for (table, more, code, expected) in [
        ("outbx", &[][..], 5, "did you mean main.outbox?"),
        ("outbox", &[], 2, "--set delete_published=true"),
        ("outbox", &["--set", "staus=x"], 2, "`staus` is not a setting"),
        ("outbox", &["--set", "status"], 2, "KEY=VALUE"),
        ("outbox", &["--set", "published_at=missing"], 5, "missing"),
    ] {
        let output = database.import(table, more);
        assert_eq!((output.code, output.out.as_str()), (code, ""), "{output:?}");
        assert!(output.err.contains(expected), "{output:?}");
    }
}

#[test]
fn a_json_body_sets_the_content_type_of_a_webhook() {
    let database = Database::new(
        "postgres",
        "CREATE TABLE outbox (id serial PRIMARY KEY, topic text, payload jsonb, note text,
           sent_at timestamptz)",
    );
    let is_json = |more: &[&str]| {
        let toml = database.run(&[&["import", "table", "outbox"], more].concat()).ok().out;
        database.folder.write("sendoff.toml", toml);
        database.run(&["config", "show"]).ok().out.contains("application/json")
    };
    assert!(is_json(&["--to", "http://127.0.0.1:1/"]));
    assert!(!is_json(&["--to", "http://127.0.0.1:1/", "--set", "body=note"]));
    assert!(!is_json(&["--to", "stdout:"]));
}
