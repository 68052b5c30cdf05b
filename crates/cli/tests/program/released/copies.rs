//! Today's worker continues with what a worker of 0.1.3 left. See `fill_worker` in
//! `crates/compat/fixtures/generate.py`.

use std::collections::BTreeMap;
use std::path::Path;

use sendoff_conformance::servers::{fresh_database, fresh_mysql_database, mysql_execute};
use serde_json::{Value, json};

use crate::program::folder::{Folder, until};
use crate::program::worker::{Application, run};

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

/// The released schema and rows.
fn dump(database: &str) -> (String, String) {
    let pinned = [0, 1, 2, 3].map(|n| read(&format!("compat/fixtures/0.1.{n}/migrations.sha256")));
    let files = pinned.iter().flat_map(|text| text.split_whitespace());
    let files = files.filter(|file| file.starts_with(&format!("{database}/migrations/")));
    let schema = files.map(|file| read(&format!("stores/src/{file}"))).collect();
    (schema, read(&format!("compat/fixtures/0.1.3/worker-{database}.sql")))
}

#[test]
fn copies_on_sqlite_are_delivered() {
    let folder = Folder::new();
    let database = rusqlite::Connection::open(folder.path("old.db")).unwrap();
    database.execute_batch(&dump("sqlite").1).unwrap();
    upgrade_and_handle(&folder, "sqlite:old.db");
}

#[test]
fn copies_on_postgres_are_delivered() {
    let (folder, url, (schema, rows)) =
        (Folder::new(), fresh_database().unwrap(), dump("postgres"));
    // The dump already has the rows that migrations and triggers insert.
    let clear = "TRUNCATE sendoff.lane, sendoff.total, sendoff.retention, sendoff.inbox_retention; \
        SET session_replication_role = replica;";
    folder.write("dump.sql", format!("{schema}\n{clear}\n{rows}"));
    let mut psql = std::process::Command::new("psql");
    psql.args([&url, "-X1", "-v", "ON_ERROR_STOP=1", "-f"]).arg(folder.path("dump.sql"));
    let output = psql.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    upgrade_and_handle(&folder, &url);
}

#[test]
fn copies_on_mysql_are_delivered() {
    let (url, (schema, rows)) = (fresh_mysql_database().unwrap(), dump("mysql"));
    // The dump already has the trigger's rows. Running the migrations again restores the trigger.
    let sql = format!("{schema}\nDROP TRIGGER sendoff_outbox_record_key;\n{rows}{schema}");
    mysql_execute(&url, &sql).unwrap();
    upgrade_and_handle(&Folder::new(), &url);
}

fn upgrade_and_handle(folder: &Folder, store: &str) {
    folder.write("sendoff.toml", format!("store = '{store}'\n"));
    run(folder, "migrate");
    let listed = run(folder, "messages list --state retrying --topic _subscriber.billing.>");
    assert_eq!(listed["messages"][0]["id"], "retrying");
    assert_eq!(listed["messages"][0]["attempts"], 1);
    run(folder, "messages retry retrying --source _subscriber.billing.shop --yes");

    let mut application = Application::start(folder);
    let mut handle = |count: usize| {
        let mut by_key = BTreeMap::<String, Vec<Value>>::new();
        for _ in 0..count {
            let message = application.handle("applied");
            let content = ["source", "topic", "headers", "body"].map(|field| &message[field]);
            let sent = json!(["shop", "orders.placed", { "region": "z\u{fc}rich" }, "AP8K"]);
            assert_eq!(json!(content), sent);
            let key = message["key"].as_str().unwrap().to_owned();
            by_key.entry(key).or_default().push(message["id"].clone());
        }
        json!(by_key)
    };
    let due = json!({ "b": ["retrying", "behind-retry"], "c".repeat(1024): ["waiting-1", "waiting-2", "uncopied"] });
    assert_eq!(handle(5), due);
    run(folder, "messages retry quarantined --source _subscriber.billing.shop --yes");
    assert_eq!(handle(2), json!({ "a": ["quarantined", "held"] }));
    until("the outbox is empty", || run(folder, "messages list")["messages"] == json!([]));
}
