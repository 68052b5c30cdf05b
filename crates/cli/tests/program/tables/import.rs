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

/// Creates `outbox` with these further columns, whose types are spelled as on MySQL.
fn outbox(kind: &str, columns: &str, rows: &str) -> Database {
    let sql = format!(
        "CREATE TABLE outbox (id int PRIMARY KEY, payload text, sent_at datetime, {columns});
         INSERT INTO outbox VALUES {rows}"
    );
    let postgres = sql.replace("datetime", "timestamptz").replace("varbinary(99)", "bytea");
    Database::new(kind, if kind == "postgres" { &postgres } else { &sql })
}

/// Takes the first choice of each question, relays, and returns each message's topic and body.
fn relayed_after(questions: usize, database: &Database) -> Vec<String> {
    let asked = database.import("outbox", &["--json"]);
    let choice = |line| {
        let question: serde_json::Value = serde_json::from_str(line).ok()?;
        Some(format!("--set={}", question["choices"][0]["set"].as_str()?))
    };
    let answers: Vec<String> = asked.err.lines().filter_map(choice).collect();
    assert_eq!(answers.len(), questions, "{asked:?}");
    let answers: Vec<&str> = answers.iter().map(String::as_str).collect();
    database.folder.write("sendoff.toml", database.import("outbox", &answers).ok().out);
    database.run(&["relay", "--once"]).ok();
    let sent = database.folder.deliveries("out.jsonl");
    sent.iter()
        .map(|one| ["topic", "body"].map(|key| one[key].as_str().unwrap()).join(" "))
        .collect()
}

#[test]
fn an_abandoned_row_between_the_sampled_ends_is_asked_about_and_left() {
    let row = |id| match id {
        300 => format!("({id}, 'abandoned', NULL, '2020-01-01', '2020-01-02')"),
        600 => format!("({id}, 'resent', '2020-01-03', '2020-01-01', '2020-01-02')"),
        599 => format!("({id}, 'new', NULL, '2020-01-01', NULL)"),
        _ => format!("({id}, 'sent', '2020-01-02', '2020-01-01', NULL)"),
    };
    let rows = (1..=600).map(row).collect::<Vec<_>>().join(", ");
    for kind in KINDS {
        let database = outbox(kind, "created_at datetime, failed_at datetime", &rows);
        assert_eq!(relayed_after(1, &database), ["outbox new"], "{kind}");
    }
}

#[test]
fn a_delay_a_cancellation_and_ids_out_of_order_are_asked_about() {
    let rows = "(1, 'second', NULL, '2020-01-04', NULL, NULL),
        (2, 'delayed', NULL, '2020-01-03', 999999999, NULL), (3, 'first', NULL, '2020-01-02', 5, NULL),
        (4, 'cancelled', NULL, '2020-01-01', 0, '2020-01-02')";
    for kind in KINDS {
        let database = outbox(kind, "created_at datetime, delay int, revoked_at datetime", rows);
        assert_eq!(relayed_after(3, &database), ["outbox first", "outbox second"], "{kind}");
    }
}

#[test]
fn a_binary_topic_and_due_time_are_read() {
    let rows = "(1, 'later', NULL, 'orders', '2090-01-01T00:00:00Z'),
        (2, 'due', NULL, 'orders', '2020-01-01T00:00:00Z'), (3, 'plain', NULL, 'orders', '')";
    for kind in KINDS {
        let database = outbox(kind, "topic varbinary(99), delay varbinary(99)", rows);
        assert_eq!(relayed_after(0, &database), ["orders due", "orders plain"], "{kind}");
    }
}
