//! A layout without a column that marks published rows empties its table, but only if that is confirmed.

use sendoff_conformance::servers::{Postgres, fresh_database, fresh_mysql_database, mysql_execute};
use serde_json::Value;

use crate::program::folder::Folder;

const TABLE: &str = "CREATE TABLE events (id int PRIMARY KEY, body text, done timestamp NULL);
    INSERT INTO events (id, body) VALUES (1, 'a')";
const MARK: &str = "published_at = 'done'";

fn configure(folder: &Folder, store: &str, more: &str) {
    let layout = "name = 'custom'\ntable = 'events'\nid = 'id'\ntopic_prefix = 't'\nbody = 'body'";
    let text = format!(
        "store = '{store}'\nto = 'file:out.jsonl'\nsource = 'shop'\n[layout]\n{layout}\n{more}"
    );
    folder.write("sendoff.toml", text);
}

fn refuses_until_confirmed(folder: &Folder, store: &str) {
    let cases = [("", "failure", 0), (MARK, "absent", 1), ("delete_published = true", "ok", 2)];

    for (more, grade, published) in cases {
        configure(folder, store, more);
        let doctor = folder.run(&["doctor", "--json"]).json();
        let mut findings = doctor["findings"].as_array().unwrap().iter();
        let finding = findings.find(|finding| finding["check"] == "deletes");
        assert_eq!(finding.map_or(&Value::from("absent"), |one| &one["grade"]), grade, "{doctor}");

        let relay = folder.run(&["relay", "--once"]);
        if published == 0 {
            assert!(relay.code == 2 && relay.err.contains("delete_published = true"), "{relay:?}");
        } else {
            relay.ok();
            assert_eq!(folder.deliveries("out.jsonl").len(), published, "{more}");
        }
    }
}

fn sqlite() -> Folder {
    let folder = Folder::new();
    rusqlite::Connection::open(folder.path("shop.db")).unwrap().execute_batch(TABLE).unwrap();
    folder
}

#[test]
fn on_sqlite() {
    refuses_until_confirmed(&sqlite(), "sqlite:shop.db");
}

#[test]
fn on_postgres() {
    let url = fresh_database().unwrap();
    let psql =
        std::process::Command::new(Postgres::psql().unwrap()).args([&url, "-Xqc", TABLE]).status();
    assert!(psql.unwrap().success());
    refuses_until_confirmed(&Folder::new(), &url);
}

#[test]
fn on_mysql() {
    let url = fresh_mysql_database().unwrap();
    mysql_execute(&url, TABLE).unwrap();
    refuses_until_confirmed(&Folder::new(), &url);
}

#[test]
fn a_setting_that_contradicts_the_columns_is_refused() {
    let folder = sqlite();
    for more in ["delete_published = false", &format!("delete_published = true\n{MARK}")] {
        configure(&folder, "sqlite:shop.db", more);
        let output = folder.run(&["relay", "--once"]);
        assert!(
            output.code == 2 && output.err.contains("`status` or `published_at`"),
            "{output:?}"
        );
    }
}
