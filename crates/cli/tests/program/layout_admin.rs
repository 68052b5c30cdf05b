//! `quarantine`, `show` and `status` on external tables, on SQLite and PostgreSQL.

use std::process::Command;

use sendoff_conformance::servers::fresh_database;
use serde_json::{Value, json};

use crate::program::folder::Folder;

/// A database, with a separate client for running statements.
struct Fixture {
    folder: Folder,
    store: String,
}

impl Fixture {
    fn both() -> [Self; 2] {
        let folder = Folder::new();
        folder.write("shop.db", "");
        let sqlite = Self { folder, store: "sqlite:shop.db".to_owned() };
        [sqlite, Self { folder: Folder::new(), store: fresh_database().unwrap() }]
    }

    fn execute(&self, sql: &str) {
        if self.store.starts_with("sqlite") {
            let path = self.folder.path("shop.db");
            rusqlite::Connection::open(path).unwrap().execute_batch(sql).unwrap();
            return;
        }
        let arguments = [self.store.as_str(), "-X", "-q", "-v", "ON_ERROR_STOP=1", "-c", sql];
        assert!(Command::new("psql").args(arguments).status().unwrap().success(), "{sql}");
    }

    fn arguments<'a>(&'a self, command: &[&'a str]) -> Vec<&'a str> {
        [command, &["--store", &self.store, "--json"]].concat()
    }

    fn ok(&self, command: &[&str]) -> Value {
        self.folder.run(&self.arguments(command)).ok().json()
    }

    /// Returns a failed command's exit code and error message.
    fn refused(&self, command: &[&str]) -> (i32, String) {
        let output = self.folder.run(&self.arguments(command));
        (output.code, output.error()["message"].as_str().unwrap_or_default().to_owned())
    }
}

#[test]
fn messaging_quarantine_is_listed_shown_requeued_and_discarded() {
    for fixture in Fixture::both() {
        fixture.ok(&["migrate", "--layout", "messaging"]);
        fixture.execute(
            "INSERT INTO messaging_outbox (source, id, header, quarantined_at, quarantine_reason)
             VALUES ('/a', '1', '{}', CURRENT_TIMESTAMP, 'undecodable: id is required'),
                    ('/b', '1', '{}', CURRENT_TIMESTAMP, 'permanent: no'),
                    ('/a', '2', '{}', NULL, NULL);
             INSERT INTO messaging_outbox (source, id, header, published_at)
             VALUES ('/a', '3', '{}', CURRENT_TIMESTAMP)",
        );
        let layout = |command: &[&'static str]| [command, &["--layout", "messaging"]].concat();
        let list = fixture.ok(&layout(&["quarantine", "list"]));
        assert_eq!(list["messages"].as_array().unwrap().len(), 2, "{list}");
        assert_eq!(list["messages"][0]["error"], "undecodable: id is required", "{list}");
        let show = fixture.ok(&layout(&["quarantine", "show", "1", "--source", "/b"]));
        assert_eq!(show["messages"][0]["source"], "/b", "{show}");
        assert_eq!(show["messages"].as_array().unwrap().len(), 1, "{show}");
        for (id, state) in [("2", "pending"), ("3", "published"), ("1", "quarantined")] {
            let show = fixture.ok(&layout(&["show", id]));
            assert_eq!(show["messages"][0]["state"], state, "{show}");
            assert_eq!(show["messages"][0]["published_at"].is_string(), id == "3", "{show}");
            assert_eq!(show["messages"][0]["attempts"], Value::Null, "no column has them");
        }
        let (code, why) = fixture.refused(&layout(&["quarantine", "requeue", "2"]));
        assert_eq!((code, why.contains("2 is not quarantined")), (6, true), "{why}");
        let done = fixture.ok(&layout(&["quarantine", "requeue", "1", "--source", "/a"]));
        assert_eq!(done, json!({ "done": "requeued", "messages": 1, "released": 0 }));
        let done = fixture.ok(&layout(&["quarantine", "discard", "--all"]));
        assert_eq!(done["messages"], 1, "rows outside quarantine stay");
        let status = fixture.ok(&layout(&["status"]));
        assert_eq!((&status["pending"], &status["quarantined"]), (&2.into(), &0.into()));
        assert_eq!(status["failing"], Value::Null);
        let (code, why) =
            fixture.refused(&layout(&["quarantine", "requeue", "--reason", "attempts"]));
        assert_eq!((code, why.contains("--reason")), (2, true), "{why}");
        let (code, why) = fixture.refused(&layout(&["quarantine", "list", "--after", "1"]));
        assert_eq!((code, why.contains("--limit")), (2, true), "{why}");
    }
}

#[test]
fn babelqueue_requeue_resets_attempts() {
    for fixture in Fixture::both() {
        fixture.ok(&["migrate", "--layout", "babelqueue"]);
        fixture.execute(
            "INSERT INTO babelqueue_outbox (queue, body, status, attempts, last_error, created_at)
             VALUES ('mail', '{}', 'parked', 3, 'refused', CURRENT_TIMESTAMP),
                    ('mail', '{}', 'pending', 2, 'not yet', CURRENT_TIMESTAMP)",
        );
        let layout = |command: &[&'static str]| [command, &["--layout", "babelqueue"]].concat();
        let list = fixture.ok(&layout(&["quarantine", "list"]));
        let parked = &list["messages"][0];
        assert_eq!(
            (&parked["topic"], &parked["attempts"], &parked["error"]),
            (&"mail".into(), &3.into(), &"refused".into())
        );
        let status = fixture.ok(&layout(&["status"]));
        assert_eq!(status["failing"]["error"], "not yet", "{status}");
        let text = ["status", "--layout", "babelqueue", "--store", &fixture.store];
        let text = fixture.folder.run(&text).ok().out;
        assert!(text.contains("failing      2 failed 2 times: not yet"), "{text}");
        assert_eq!(fixture.ok(&layout(&["quarantine", "requeue", "1"]))["messages"], 1);
        let show = fixture.ok(&layout(&["show", "1"]));
        let row = &show["messages"][0];
        assert_eq!((&row["state"], &row["attempts"]), (&"pending".into(), &0.into()), "{show}");
        let (code, why) = fixture.refused(&layout(&["show", "1", "--source", "x"]));
        assert_eq!((code, why.contains("no column for sources")), (2, true), "{why}");
    }
}

#[test]
fn quarantine_depends_on_the_columns_of_the_layout() {
    for fixture in Fixture::both() {
        fixture.execute(
            "CREATE TABLE outboxevent (id varchar(36) PRIMARY KEY, aggregatetype text, aggregateid text,
                 type text, payload text, state text, why text, tries int);
             INSERT INTO outboxevent VALUES ('e-1', 'order', '7', 'placed', '{}', 'dead', 'no', 4),
                                            ('e-2', 'order', '8', 'placed', '{}', 'new', NULL, 0)",
        );
        for command in [&["list"][..], &["requeue", "--all"], &["discard", "e-1"]] {
            let command = [&["quarantine"], command, &["--layout", "debezium"]].concat();
            let (code, why) = fixture.refused(&command);
            assert_eq!(code, 2, "{why}");
            assert!(why.contains("no quarantine column"), "{why}");
        }
        let show = fixture.ok(&["show", "e-2", "--layout", "debezium"]);
        assert_eq!(show["messages"][0]["state"], "pending", "{show}");
        fixture.folder.write(
            "sendoff.toml",
            "[layout]\nname = 'custom'\ntable = 'outboxevent'\nid = 'id'\ntopic = 'aggregatetype'\n\
             body = 'payload'\nstatus = 'state'\nstatus_words = 'new, sent, dead'\n\
             last_error = 'why'\nattempts = 'tries'\n",
        );
        let list = fixture.ok(&["quarantine", "list"]);
        let first = &list["messages"][0];
        assert_eq!(
            (&first["id"], &first["error"], &first["attempts"]),
            (&"e-1".into(), &"no".into(), &4.into())
        );
        assert_eq!(fixture.ok(&["quarantine", "requeue", "e-1"])["messages"], 1);
        fixture.execute("UPDATE outboxevent SET state = 'dead' WHERE id = 'e-1'");
        let shown =
            fixture.folder.run(&fixture.arguments(&["messages", "show", "e-1", "--bodies"]));
        assert!(shown.ok().err.contains("--bodies does not apply"));
        assert_eq!(fixture.refused(&["messages", "retry", "e-1", "--dry-run"]).0, 2);
        assert_eq!(fixture.refused(&["messages", "retry", "--all", "--yes"]).0, 2);
        assert_eq!(fixture.refused(&["messages", "retry", "e-2"]).0, 6);
        assert_eq!(fixture.ok(&["messages", "retry", "e-1"])["messages"], 1);
        let show = fixture.ok(&["show", "e-1"]);
        let row = &show["messages"][0];
        assert_eq!((&row["state"], &row["attempts"]), (&"pending".into(), &0.into()), "{show}");
        assert_eq!(row["error"], "no", "what went wrong last stays");
    }
}
