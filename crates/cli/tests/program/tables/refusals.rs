//! A relay refuses a table whose messages it would lose or reorder, and changes nothing.

use super::{Database, KINDS};
use crate::program::folder::until;

const LAYOUT: &str = "to = 'file:out.jsonl'\n[layout]\nname = 'custom'\ntable = 'events'\n\
                      id = 'id'\ntopic_prefix = 't'\nbody = 'body'";
const SOURCE: &str = "source = 'shop'";
const MARK: &str = "published_at = 'sent'";
const UUID: &str = "406c07f3-26f0-4eea-a50c-109940064b8f";

impl Database {
    fn configure(&self, top: &str, layout: &str) {
        self.folder.write("sendoff.toml", format!("{top}\n{LAYOUT}\n{layout}"));
    }

    /// Expects the relay to refuse, and `status` to give the same advice.
    fn refuses(&self, advice: &str) {
        let rows = "SELECT count(*) FROM events WHERE sent IS NULL";
        let before = self.query(rows);

        let relay = self.run(&["relay", "--once"]);
        assert!(relay.code == 2 && relay.err.contains(advice), "{relay:?}");
        assert_eq!(self.query(rows), before);

        let status = self.run(&["status"]);
        assert!(status.out.contains(advice), "{status:?}");
    }

    /// Relays, and returns this field of every message so far.
    fn relayed(&self, field: &str) -> Vec<String> {
        self.run(&["relay", "--once"]).ok();

        let deliveries = self.folder.deliveries("out.jsonl");
        deliveries.iter().map(|one| one[field].as_str().unwrap().to_owned()).collect()
    }
}

fn events(kind: &str, columns: &str, id: &str) -> Database {
    let sql = format!(
        "CREATE TABLE events ({columns}, body text, sent bigint);
         INSERT INTO events (id, body) VALUES ({id}, 'a')"
    );
    Database::new(kind, &sql)
}

#[test]
fn numbered_rows_need_a_source() {
    for kind in KINDS {
        let database = events(kind, "id int PRIMARY KEY", "1");
        database.configure("", MARK);
        database.refuses("source = \"custom\"");

        database.configure("source = 'custom'", MARK);
        assert_eq!(database.relayed("source"), ["custom"]);
    }
}

#[test]
fn text_ids_need_a_source_unless_they_are_uuids() {
    for kind in KINDS {
        let database = events(kind, "id varchar(36) PRIMARY KEY", &format!("'{UUID}'"));
        database.configure("", MARK);
        assert_eq!(database.relayed("source"), ["custom"]);

        database.execute("INSERT INTO events (id, body) VALUES ('order-17', 'b')");
        database.refuses("source = \"custom\"");
    }
}

#[test]
fn a_running_relay_stops_at_the_first_id_that_needs_a_source() {
    let database = events("sqlite", "id text PRIMARY KEY", &format!("'{UUID}'"));
    database.configure("store = 'sqlite:shop.db'", MARK);
    let relay = database.folder.start(&["relay"]);
    until("the UUID is published", || database.query("SELECT count(sent) FROM events") == "1");

    database.execute("INSERT INTO events (id, body) VALUES ('order-17', 'b')");
    until("it refuses", || relay.err().contains("no source is set"));
    assert_eq!(database.folder.deliveries("out.jsonl").len(), 1);
}

#[test]
fn status_shows_the_refusal_of_an_id_behind_many_uuids() {
    let database = events("sqlite", "id text", &format!("'{UUID}'"));
    database.execute(
        "WITH RECURSIVE n(i) AS (SELECT 2 UNION ALL SELECT i + 1 FROM n WHERE i < 300)
         INSERT INTO events (id, body) SELECT lower(hex(randomblob(16))), 'a' FROM n;
         INSERT INTO events (id, body) VALUES ('order-17', 'b')",
    );
    database.configure("store = 'sqlite:shop.db'", &format!("{MARK}\norder = 'rowid'"));

    let relay = database.folder.start(&["relay"]);
    until("it refuses", || relay.err().contains("no source is set"));
    drop(relay);

    assert_eq!(database.folder.deliveries("out.jsonl").len(), 300);
    database.refuses("source = \"custom\"");
}

#[test]
fn each_imported_table_gets_its_own_source() {
    let [first, second] = [(); 2].map(|()| {
        let database = events("sqlite", "id int PRIMARY KEY", "1");
        let toml = database.import("events", &["--set", "published_at=sent"]).ok().out;
        database.folder.write("sendoff.toml", toml);
        database.relayed("source")
    });

    assert_ne!(first, second);
}

#[test]
fn rows_are_not_deleted_if_their_ids_can_return() {
    let columns = "body varchar(9), sent bigint";
    let cycle =
        "CREATE SEQUENCE numbers CYCLE; CREATE TABLE events (id int DEFAULT nextval('numbers')";

    for (kind, start, end) in [
        ("sqlite", "CREATE TABLE events (id INTEGER PRIMARY KEY /* no AUTOINCREMENT */", ""),
        ("postgres", "CREATE TABLE events (id int GENERATED ALWAYS AS IDENTITY (CYCLE)", ""),
        ("postgres", cycle, ""),
        ("mysql", "CREATE TABLE events (id int AUTO_INCREMENT PRIMARY KEY", "ENGINE = MEMORY"),
    ] {
        let sql = format!("{start}, {columns}) {end}; INSERT INTO events (body) VALUES ('a')");
        let database = Database::new(kind, &sql);
        database.configure(SOURCE, "delete_published = true");
        database.refuses("never repeats");

        let import = database.import("events", &["--set", "delete_published=true"]);
        assert!(import.code == 2 && import.err.contains("never repeats"), "{import:?}");
    }

    let database = events("sqlite", "id INTEGER PRIMARY KEY AUTOINCREMENT", "1");
    database.configure(SOURCE, "delete_published = true");
    assert_eq!(database.relayed("id"), ["1"]);
}

#[test]
fn a_key_needs_an_order_column_unless_that_is_waived() {
    for kind in KINDS {
        let database = events(kind, "id int PRIMARY KEY", "1");
        database.configure(SOURCE, &format!("{MARK}\nkey = 'body'"));
        database.refuses("order = \"none\"");

        database.configure(SOURCE, &format!("{MARK}\nkey = 'body'\norder = 'none'"));
        assert_eq!(database.relayed("id"), ["1"]);
    }
}

#[test]
fn a_due_time_without_a_zone_needs_one_unless_the_server_is_in_utc() {
    let database = events("postgres", "id int PRIMARY KEY, due timestamp", "1");
    // London is in UTC for half of the year.
    database.execute(
        "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET timezone = %L', current_database(), 'Europe/London'); END $$",
    );
    database.configure(SOURCE, &format!("{MARK}\ndue_at = 'due'"));
    database.refuses("set `time_zone`");

    database.configure(SOURCE, &format!("{MARK}\ndue_at = 'due'\ntime_zone = 'UTC'"));
    assert_eq!(database.relayed("id"), ["1"]);
}

#[test]
fn a_zone_in_the_url_counts_only_if_the_server_knows_it() {
    let database = events("mysql", "id int PRIMARY KEY, due datetime", "1");
    database.configure(SOURCE, &format!("{MARK}\ndue_at = 'due'"));
    let relay_in = |zone: &str| {
        let separator = if database.url.contains('?') { '&' } else { '?' };
        let store = format!("{}{separator}timezone={zone}", database.url);
        database.folder.run(&["relay", "--once", "--store", &store])
    };

    let unknown = relay_in("Atlantis/Harbour");
    assert!(unknown.code == 2 && unknown.err.contains("set `time_zone`"), "{unknown:?}");
    relay_in("-05:00").ok();
}
