//! The id that a migration gives an outbox.

use super::database::{Database, Kind};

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
