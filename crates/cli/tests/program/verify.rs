//! `verify` must detect faults.

use serde_json::Value;

use crate::program::folder::Folder;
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
