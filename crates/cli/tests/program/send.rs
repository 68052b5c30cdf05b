//! `send`, `status`, `show` and `migrate`.

use std::io::Write;

use rustix::process::Signal;
use serde_json::Value;

use crate::program::folder::{Folder, Process, until};

fn status(folder: &Folder) -> Value {
    folder.run(&["status", "--json"]).ok().json()
}

fn drain(folder: &Folder) -> Vec<Value> {
    folder.run(&["relay", "--once", "--to", "file:out.jsonl"]).ok();
    folder.deliveries("out.jsonl")
}

#[test]
fn migrate_creates_the_file_and_is_safe_to_repeat_concurrently() {
    let folder = Folder::new();
    let first = folder.run(&["migrate", "--store", "sqlite:shop.db", "--json"]).ok().json();
    assert_eq!((&first["from"], &first["state"]), (&Value::from(0), &Value::from("current")));
    let second = folder.run(&["migrate", "--store", "sqlite:shop.db", "--json"]).ok().json();
    assert_eq!(second["from"], second["version"]);

    let all: Vec<Process> =
        (0..6).map(|_| folder.start(&["migrate", "--store", "sqlite:other.db"])).collect();
    for process in all {
        process.wait().ok();
    }
}

#[test]
fn message_carries_every_given_field() {
    let folder = Folder::with_store();
    let sent = folder
        .run(&[
            "send",
            "--topic",
            "orders.placed",
            "--key",
            "ada",
            "--header",
            "a=1",
            "--header",
            "b=x=y",
            "--id",
            "order-1",
            "--source",
            "shop",
            "the body",
            "--json",
        ])
        .ok()
        .json();
    assert_eq!(sent["id"], "order-1");
    let delivered = drain(&folder);
    let expected = serde_json::json!({
        "id": "order-1", "source": "shop", "topic": "orders.placed", "key": "ada",
        "headers": {"a": "1", "b": "x=y"}, "body": "the body",
    });
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&delivered[0][name], value, "{name}");
    }
}

#[test]
fn a_body_comes_from_a_file_or_standard_input_byte_for_byte() {
    let folder = Folder::with_store();
    let bytes = [0_u8, 255, 10, 13, 0];
    folder.write("body", bytes);
    folder.run(&["send", "--topic", "t", "--body-file", "body"]).ok();
    folder.feed(&["send", "--topic", "t", "-"], &bytes).ok();
    folder.feed(&["send", "--topic", "t", "-"], b"").ok();
    let delivered = drain(&folder);
    assert_eq!(delivered.len(), 3);
    assert_eq!(delivered[0]["body_base64"], "AP8KDQA=");
    assert_eq!(delivered[1]["body_base64"], "AP8KDQA=");
    assert_eq!(delivered[2]["body"], "");
}

#[test]
fn each_line_is_a_message_in_transactions_of_the_given_size() {
    let folder = Folder::with_store();
    let mut lines = String::new();
    for number in 0..2_500 {
        lines.push_str(&format!("{number}\n"));
    }
    lines.push('\n');
    let send = ["send", "--topic", "t", "--key", "k", "--lines", "--json"];
    let sent = folder.feed(&send, lines.as_bytes()).ok().json();
    assert_eq!(sent, serde_json::json!({ "sent": 2_501, "transactions": 3 }));
    let bodies: Vec<String> =
        drain(&folder).iter().map(|line| line["body"].as_str().unwrap().to_owned()).collect();
    let expected: Vec<String> = (0..2_500).map(|n| n.to_string()).chain([String::new()]).collect();
    assert_eq!(bodies, expected);

    let none = folder.feed(&send, b"").ok().json();
    assert_eq!(none["sent"], 0);
    let one = folder.feed(&["send", "--topic", "t", "--lines"], b"one\n").ok();
    assert_eq!(one.out, "sent 1 message in 1 transaction\n");
}

#[test]
fn an_ordinary_text_file_gets_a_warning_unless_it_is_read_as_text() {
    let (raw, text) = (Folder::with_store(), Folder::with_store());
    let send = ["send", "--topic", "t", "--key", "k", "--lines", "--text"];
    let utf16 =
        Vec::from_iter("\u{feff}crêpe\r\n pan \r\n".encode_utf16().flat_map(u16::to_le_bytes));
    let files = [
        ("\u{feff}crêpe\n pan \n".as_bytes(), "line 1 starts with a byte order mark"),
        (&utf16[..], "line 1 looks like UTF-16"),
        ("crêpe\r pan \r".as_bytes(), "line 1 has a carriage return"),
        ("crêpe\r\n pan ".as_bytes(), "line 1 has a carriage return"),
        ("crêpe\n\n pan \n \n".as_bytes(), "line 2 is blank"),
    ];
    for (file, warning) in files {
        let log = raw.feed(&send[..6], file).ok().err;
        assert!(log.contains(warning) && log.matches("--text").count() == 1, "{log}");
        assert_eq!(text.feed(&send, file).ok().err, "");
    }
    assert_eq!(raw.feed(&send[..6], "crêpe\n pan \n".as_bytes()).ok().err, "");
    let bodies = Vec::from_iter(drain(&text).iter().map(|line| line["body"].clone()));
    assert_eq!(bodies, ["crêpe", " pan "].repeat(files.len()));
}

#[test]
fn text_in_another_encoding_is_refused_with_line_numbers_that_count_blank_lines() {
    let folder = Folder::with_store();
    let send = ["send", "--topic", "t", "--lines", "--text", "--per-transaction", "2", "--json"];
    let output = folder.feed(&send, b"a\n\nb\n\ncr\xeape\n");
    let error = output.error().to_string();
    assert!(error.contains("(line 5)") && error.contains("continue with line 4"), "{error}");
    assert_eq!(output.code, 2);
    assert_eq!(status(&folder)["pending"], 2);
}

#[test]
fn lines_that_fail_half_way_say_what_is_committed() {
    let folder = Folder::with_store();
    let mut lines = "x\n".repeat(1_499);
    lines.push_str("this one is too long\n");
    lines.push_str(&"x\n".repeat(1_000));
    let output = folder.feed(
        &["send", "--topic", "t", "--lines", "--body-bytes-max", "5", "--json"],
        lines.as_bytes(),
    );
    assert_eq!(output.code, 2, "{output:?}");
    let error = output.error().to_string();
    assert!(error.contains("line 1500"), "{error}");
    assert!(
        error.contains("the first 1000 lines are committed, continue with line 1001"),
        "{error}"
    );
    assert_eq!(status(&folder)["pending"], 1_000);
}

#[test]
fn lines_that_are_stopped_say_what_is_committed() {
    let folder = Folder::with_store();
    let command = folder.command(&["send", "--topic", "t", "--lines", "--per-transaction", "2"]);
    let (process, mut input) = Process::spawn_with_input(command);
    input.write_all(b"one\ntwo\nthree\n").unwrap();
    until("two are committed", || status(&folder)["pending"] == 2);
    process.signal(Signal::INT);
    let output = process.wait();
    assert_eq!(output.code, 4, "{output:?}");
    assert!(
        output.err.contains("the first 2 lines are committed, continue with line 3"),
        "{output:?}"
    );
    assert_eq!(status(&folder)["pending"], 2);
}

#[test]
fn a_second_send_of_the_same_source_and_id_is_refused() {
    let folder = Folder::with_store();
    let send = ["send", "--topic", "t", "--id", "one", "body", "--json"];
    folder.run(&send).ok();
    let output = folder.run(&send);
    assert_eq!(
        (output.code, &output.error()["kind"]),
        (1, &Value::from("duplicate")),
        "{output:?}"
    );
    let other = ["send", "--topic", "t", "--id", "one", "--source", "other", "body"];
    folder.run(&other).ok();
    assert_eq!(status(&folder)["pending"], 2);
}

#[test]
fn a_due_time_holds_a_message_back_and_is_no_reason_to_wait() {
    let folder = Folder::with_store();
    let send = ["send", "--topic", "t", "--id", "later", "--at", "+1h", "body"];
    folder.run(&send).ok();
    folder
        .run(&["send", "--topic", "t", "--id", "past", "--at", "2001-01-01T00:00:00Z", "body"])
        .ok();
    let delivered = drain(&folder);
    assert_eq!(delivered.len(), 1);
    assert_eq!(delivered[0]["id"], "past");
    let now = status(&folder);
    assert_eq!((&now["pending"], &now["due"]), (&Value::from(1), &Value::from(0)));
    let shown = folder.run(&["show", "later", "--json"]).ok().json();
    assert_eq!(shown["messages"][0]["place"], "due_later");
}

#[test]
fn status_has_its_integers_and_published_survives() {
    let folder = Folder::with_store();
    folder.run(&["send", "--topic", "t", "body"]).ok();
    let before = status(&folder);
    for name in ["pending", "held", "quarantined", "published"] {
        assert!(before[name].is_u64(), "{name}: {before}");
    }
    assert_eq!((&before["pending"], &before["published"]), (&Value::from(1), &Value::from(0)));
    drain(&folder);
    let after = status(&folder);
    assert_eq!((&after["pending"], &after["published"]), (&Value::from(0), &Value::from(1)));
    let text = folder.run(&["status"]).ok().out;
    assert!(text.contains("published    1\n"), "{text}");
}

#[test]
fn show_says_where_a_message_is_and_why() {
    let folder = Folder::with_store();
    folder.run(&["send", "--topic", "t", "--id", "one", "body"]).ok();
    let shown = folder.run(&["show", "one", "--json"]).ok().json();
    assert_eq!(shown["messages"][0]["place"], "ready");
    assert!(shown["messages"][0]["why"].as_str().unwrap().contains("for a relay"), "{shown}");
    drain(&folder);
    let shown = folder.run(&["show", "one"]).ok().out;
    assert!(shown.contains("place    gone\n"), "{shown}");

    let output = folder.run(&["show", "never", "--json"]);
    assert_eq!((output.code, &output.error()["kind"]), (6, &Value::from("not_found")));
}
