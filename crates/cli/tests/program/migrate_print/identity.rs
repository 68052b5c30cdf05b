//! The id that a migration gives an outbox, and the sources that it qualifies.

use serde_json::Value;

use super::database::{Database, Kind};
use crate::program::folder::Process;

impl Database {
    fn table(&self, name: &str) -> String {
        let separator = if self.kind == Kind::Postgres { '.' } else { '_' };
        format!("sendoff{separator}{name}")
    }

    fn outbox_id(&self) -> String {
        self.sql(&format!("SELECT id FROM {};", self.table("outbox_identity"))).trim().to_owned()
    }
}

#[test]
fn each_outbox_gets_its_own_id_and_keeps_it() {
    for kind in Kind::ALL {
        let database = Database::migrated(kind);
        let id = database.outbox_id();
        assert!(id.len() == 16 && id.bytes().all(|digit| digit.is_ascii_hexdigit()), "{id}");

        // Without the record of the last version, both ways apply it again.
        let files = kind.files();
        let versions = database.table("schema_version");
        let forget = format!("DELETE FROM {versions} WHERE version = {};", files.len());
        database.sql(&forget);
        database.folder.run(&["migrate"]).ok();
        database.sql(&forget);

        // SQLite has no statement that adds a column only if it is missing.
        let is_repeatable = |line: &&str| kind != Kind::Sqlite || !line.starts_with("ALTER TABLE");
        database
            .sql(&Vec::from_iter(files.last().unwrap().lines().filter(is_repeatable)).join("\n"));
        assert_eq!(database.outbox_id(), id, "{kind:?}");

        database.sql(&format!("DROP TABLE {};", database.table("outbox_identity")));
        database.folder.run(&["migrate"]).ok();
        assert_ne!(database.outbox_id(), id, "{kind:?}");
    }
}

/// The source and id of each published message, in order.
fn published(database: &Database) -> Vec<String> {
    let identity = |line: &Value| {
        format!("{}/{}", line["source"].as_str().unwrap(), line["id"].as_str().unwrap())
    };
    database.folder.deliveries("out.jsonl").iter().map(identity).collect()
}

#[test]
fn a_default_source_gets_the_outboxs_id_unless_the_message_is_older() {
    for kind in Kind::ALL {
        let database = Database::new(kind);
        let outbox = database.table("outbox");
        let key = if kind == Kind::MySql { "`key`" } else { "key" };
        let insert = |source: &str, id: &str| {
            format!(
                "INSERT INTO {outbox} (source, id, topic, {key}) VALUES ('{source}', '{id}', 't', 'k');"
            )
        };

        let files = kind.files();
        let with_id = files.iter().position(|file| file.contains("outbox_identity")).unwrap();
        database.sql(&(files[..with_id].concat() + &insert("app", "old")));
        database.folder.run(&["migrate"]).ok();
        let id = database.outbox_id();

        // MySQL retains no messages.
        let retains = kind != Kind::MySql;
        if retains {
            database.folder.run(&["retention", "--keep", "7d"]).ok();
        }

        database.sql(&(insert("app", "17") + &insert("shop", "17")));
        database.folder.run(&["relay", "--once"]).ok();
        database.sql(&insert("sql", "17"));
        let mut relay = database.folder.command(&["relay", "--once"]);
        relay.env("SENDOFF_RELAY_MODE", "row-locks");
        Process::spawn(relay).wait().ok();

        let expected = [
            "app/old".to_owned(),
            format!("app-{id}/17"),
            "shop/17".to_owned(),
            format!("sql-{id}/17"),
        ];
        assert_eq!(published(&database), expected, "{kind:?}");

        if retains {
            database.folder.run(&["resend", "--from", "1h", "--yes"]).ok();
            database.folder.run(&["relay", "--once"]).ok();
            let lines = database.folder.deliveries("out.jsonl");
            assert_eq!(lines[4..], lines[..4], "{kind:?}");
        }
    }
}
