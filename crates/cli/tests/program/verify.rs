//! `verify` must detect faults.

use serde_json::Value;

use crate::program::folder::{Folder, until};
use crate::program::http::request;
use crate::program::up::Up;

const FILE: &str = "sendoff-data/delivered.jsonl";

/// A folder with orders 1 to 4 of one customer, all delivered.
fn with_four_orders() -> (Folder, Vec<String>) {
    let folder = Folder::new();
    let up = Up::start(&folder, &["--port", "0", "--rate", "0"]);
    for _ in 0..4 {
        assert_eq!(request(up.port(), "POST", "/orders", br#"{"customer":"ada"}"#).0, 201);
    }
    up.stop();
    let lines: Vec<String> = folder.read(FILE).lines().map(str::to_owned).collect();
    assert_eq!(lines.len(), 4);
    (folder, lines)
}

fn verify(folder: &Folder, lines: &[&str]) -> (i32, Value) {
    folder.write(FILE, lines.iter().map(|line| format!("{line}\n")).collect::<String>());
    let output = folder.run(&["verify", "--json"]);
    (output.code, output.json())
}

#[test]
fn every_kind_of_violation_is_detected() {
    let (folder, lines) = with_four_orders();
    let [a, b, c, d] = [&lines[0], &lines[1], &lines[2], &lines[3]].map(String::as_str);
    let (code, fine) = verify(&folder, &[a, b, c, d]);
    assert_eq!((code, &fine["ok"]), (0, &Value::from(true)), "{fine}");

    let unknown = a.replacen("\"id\":\"", "\"id\":\"x", 1);
    // The bare name also occurs in some hexadecimal ids.
    let altered = a.replace("\"ada\"", "\"eve\"");
    for (broken, delivered) in [
        ("lost", vec![a, b, d]),
        ("unknown", vec![a, b, c, d, &unknown]),
        ("out_of_order", vec![a, c, b, d]),
        ("altered", vec![&altered, b, c, d]),
        ("unreadable", vec![a, b, "no delivery", c, d]),
    ] {
        let (code, report) = verify(&folder, &delivered);
        assert_eq!((code, &report["ok"]), (7, &Value::from(false)), "{broken}: {report}");
        assert_eq!(report[broken], 1, "{broken}: {report}");
    }
    let output = folder.run(&["verify"]);
    assert_eq!(output.code, 7);
    assert!(output.out.contains("BROKEN"), "{output:?}");
}

fn database(folder: &Folder) -> rusqlite::Connection {
    rusqlite::Connection::open(folder.path("sendoff-data/shop.db")).unwrap()
}

fn handlers(folder: &Folder) -> Value {
    folder.run(&["verify", "--json"]).ok().json()["handlers"].clone()
}

#[test]
fn a_write_that_was_not_applied_once_is_detected() {
    let folder = Folder::new();
    let up = Up::start(&folder, &["--port", "0", "--rate", "0"]);
    let database = database(&folder);
    let select = |query: &str| database.query_row(query, [], |row| row.get::<_, String>(0)).ok();
    let reported = || select("SELECT group_concat(prices) FROM import_reports");

    request(up.port(), "POST", "/orders", b"");
    let import = request(up.port(), "POST", "/imports", b"").1;
    until("one row has failed", || reported().as_deref() == Some("49"));

    let id = import["id"].as_str().unwrap();
    folder.run(&["barrier", "retry", id, "--store", "sqlite:sendoff-data/shop.db"]).ok();
    until("the retry has succeeded", || reported().as_deref() == Some("49,50"));
    until("a tick has run", || select("SELECT tick FROM sales_reports").is_some());
    until("all is handled", || select("SELECT id FROM sendoff_outbox_delivery").is_none());
    up.stop();

    let repeat = "INSERT INTO {table} SELECT * FROM {table} LIMIT 1";
    for (violation, table, damage) in [
        ("not_billed", "invoices", "DELETE FROM {table}"),
        ("billed_twice", "invoices", repeat),
        ("billed_wrongly", "invoices", "INSERT INTO {table} VALUES ('rolled back', 1)"),
        ("ticked_twice", "sales_reports", repeat),
        ("imported_twice", "prices", repeat),
        ("not_reported", "import_reports", "DELETE FROM {table} WHERE epoch = 2"),
        ("reported_twice", "import_reports", repeat),
    ] {
        let run = |sql: &str| database.execute_batch(&sql.replace("{table}", table)).unwrap();
        assert_eq!(handlers(&folder)[violation], 0);
        run("CREATE TABLE intact AS SELECT * FROM {table}");
        run(damage);

        let output = folder.run(&["verify", "--json"]);
        assert_eq!(output.code, 7, "{violation}");
        assert_eq!(output.json()["handlers"][violation], 1, "{violation}");
        run("DROP TABLE {table}; ALTER TABLE intact RENAME TO {table}");
    }
}

#[test]
fn orders_from_before_billing_need_no_invoice() {
    let (folder, _) = with_four_orders();
    let forget_billing =
        "DROP TABLE invoices; DROP TABLE billing_start; DELETE FROM sendoff_outbox_delivery";
    database(&folder).execute_batch(forget_billing).unwrap();
    assert_eq!(handlers(&folder), serde_json::json!({}));

    let up = Up::start(&folder, &["--port", "0", "--rate", "0"]);
    request(up.port(), "POST", "/orders", b"");
    until("the new order is billed", || handlers(&folder)["billed"] == 1);
    up.stop();
}

#[test]
fn duplicates_are_reported_without_failing() {
    let (folder, lines) = with_four_orders();
    let [a, b, c, d] = [&lines[0], &lines[1], &lines[2], &lines[3]].map(String::as_str);
    let (code, report) = verify(&folder, &[a, b, c, b, c, d]);
    assert_eq!((code, &report["duplicates"]), (0, &Value::from(2)), "{report}");
    let output = folder.run(&["verify"]).ok();
    assert!(output.out.contains("duplicates               2"), "{}", output.out);
}

#[test]
fn a_torn_last_line_is_no_delivery() {
    let (folder, lines) = with_four_orders();
    let mut text = lines.iter().map(|line| format!("{line}\n")).collect::<String>();
    text.truncate(text.len() - 1);
    folder.write(FILE, &text);
    let output = folder.run(&["verify", "--json"]);
    assert_eq!(output.code, 7, "a line that was never confirmed does not count as delivered");
    assert_eq!(output.json()["lost"], 1);
    assert!(output.json()["torn_bytes"].as_u64().unwrap() > 0);
}

#[test]
fn folder_without_demo_data_is_reported() {
    let folder = Folder::new();
    let output = folder.run(&["verify", "--json"]);
    assert_eq!(output.code, 6);
    assert!(output.error()["next"].as_str().unwrap().contains("sendoff up"), "{output:?}");
    assert!(!folder.path("sendoff-data").exists());
}
