//! Files and values as people and partners write them.

use sendoff_conformance::servers::Calls;
use serde_json::{Value, json};

use crate::program::folder::{Folder, until};
use crate::program::stores::on_each;

const HOST: &str = "[db]\nurl = 'sqlite:shop.db'\n[queue]\nurl = 'store:'\n[tenant.acme]\n\
                    scripts = '.'\nqueue = true\n";

/// The text as Notepad and PowerShell save it.
fn from_windows(text: &str) -> [Vec<u8>; 2] {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()]
}

fn counts(folder: &Folder) -> Value {
    let status = folder.state("b");
    json!([status["resolved"], status["failed"], status["pending"]])
}

fn host(script: &str) -> Folder {
    let folder = Folder::with_store();
    folder.write("host.toml", HOST);
    folder.write("default.lua", format!("function on_queue(ctx, ev) {script} end"));
    folder
}

#[cfg(feature = "dynamodb")]
#[test]
fn an_unreadable_answer_stays_pending_and_why_names_the_file() {
    let test = |folder: &Folder| {
        folder.create("b", &["extra", "cut", "old"], &["--probe-keys", "folder:ack-"]);
        folder.write("ack-extra", "\u{feff}{\"ok\":false,\"sent\":1}");
        folder.write("ack-cut", r#"{"ok":false,"err"#);
        folder.write("ack-old", r#"{"ok":true,"run":"earlier"}"#);
        folder.write("ack-stranger", "{");
        folder.barrier(&["reconcile", "b"]).ok();
        assert_eq!(counts(folder), json!([1, 1, 2]));
        let why = folder.run(&["barrier", "why", "b"]).ok().out;
        assert!(why.contains("ack-cut: invalid JSON") && why.contains("another run"), "{why}");
        assert!(!why.contains("stranger"), "{why}");
        let evidence = &folder.barrier(&["why", "b"]).ok().json()["evidence"][0];
        assert!(evidence["kind"] == "unusable" && evidence["channel"] == "probe", "{evidence}");
        folder.write("ack-cut", r#"{"ok":false}"#);
        folder.barrier(&["reconcile", "b"]).ok();
        assert_eq!(counts(folder), json!([2, 2, 1]));
    };
    on_each(test);
    let (folder, aws) = (Folder::new(), Calls::start().unwrap());
    let store = format!("store = 'dynamodb://{}/probe?endpoint={}'", aws.region(), aws.url());
    folder.write("sendoff.toml", store);
    folder.run(&["migrate"]).ok();
    test(&folder);
}

#[test]
fn a_sqlite_probe_does_not_take_a_rejection_for_a_success() {
    let folder = Folder::with_store();
    let query = "VALUES ('a', 'FALSE'), ('b', 0.0), ('c', 'rejected'), ('d', 'True')";
    folder.create("b", &["a", "b", "c", "d"], &["--probe-sql", query]);
    folder.barrier(&["reconcile", "b"]).ok();
    assert_eq!(counts(&folder), json!([3, 2, 1]));
}

#[test]
fn an_ack_is_refused_with_its_cause() {
    on_each(|folder| {
        folder.create("b", &["\u{e9}"], &[]);
        for (more, exit, code, why) in [
            (&["e\u{301}"][..], 8, "unknown_member", "Unicode normalization"),
            (&["\u{e9}", "--result", r#""\ud83d""#], 2, "invalid", "surrogate"),
            (&["\u{e9}", "--run", "earlier"], 8, "conflict", "another run"),
        ] {
            let error = folder.refused(&[&["ack", "b"], more].concat(), exit, code).to_string();
            assert!(error.contains(why), "{error}");
        }
        let lines = |run: &str| {
            folder
                .feed(&["barrier", "ack", "b", "--lines", "--run", run], br#"{"member":"\u00e9"}"#)
        };
        assert_eq!((lines("earlier").code, counts(folder)), (8, json!([0, 0, 1])));
        lines(folder.state("b")["run"].as_str().unwrap()).ok();
    });
}

#[test]
fn a_doubtful_members_file_gets_a_warning() {
    let folder = Folder::with_store();
    for (id, flag, content, warning) in [
        ("empty", "--members-file", "", "list.csv lists no members"),
        ("json", "--members-json", "[]", "list.csv lists no members"),
        ("title", "--members-file", "Open invoices\n\na.xml\nb.xml\n", "line 1 of list.csv looks"),
    ] {
        folder.write("list.csv", content);
        let err = folder.run(&["barrier", "create", id, flag, "list.csv"]).ok().err;
        assert!(err.contains(warning), "{err}");
    }
}

#[test]
fn an_ack_that_has_ok_may_have_extra_fields_and_any_error() {
    let folder = Folder::with_store();
    folder.create("b", &["a", "b", "c"], &[]);
    let long = format!(r#"{{"member":"b","ok":false,"error":"{}"}}"#, "x".repeat(9_000));
    let lines = [
        r#"{"member":"a","ok":false,"error":{"code":7},"sent":"today"}"#,
        &long,
        r#"{"member":"c","status":"rejected"}"#,
        r#"{"member":"c","error":{}}"#,
        r#"{"member":"c","ok":false,"ok":true}"#,
    ];
    let acked = folder.feed(&["barrier", "ack", "b", "--lines"], lines.join("\n").as_bytes());
    assert_eq!((acked.code, counts(&folder)), (8, json!([2, 2, 1])), "{}", acked.out);
}

#[cfg(feature = "script")]
#[test]
fn a_host_warns_of_settings_without_effect() {
    let folder = host("print('handled')");
    let doubtful = "schedule = { nightly = '0 3 * * *' }
        buckets.Out = { url = 'folder:out', events = false, quiet_ms = 500 }
        [postgres]\nschema = 'other'\n[admin]\nbodies = 'operators'";
    folder.write("host.toml", format!("{HOST}{doubtful}"));
    folder.run(&["send", "--topic", "acme.go", "x"]).ok();
    let mut running = folder.start(&["host"]);
    until("the script has run", || running.err().contains("handled") || !running.is_running());
    let log = running.err();
    for part in [
        "a script that does not exist",
        "buckets.Out: with `events = false`",
        "postgres.schema (host.toml:11) is ignored",
        "admin.bodies (host.toml:13) is ignored",
        "handled",
    ] {
        assert!(log.contains(part), "{part}: {log}");
    }

    folder.write("host.toml", format!("{HOST}http.allow = ['https://a:hush@h']"));
    let refusal = folder.run(&["host"]).err;
    assert!(refusal.contains("http.allow, entry 1") && !refusal.contains("hush"), "{refusal}");
}

#[cfg(feature = "script")]
#[test]
fn an_event_that_only_resembles_a_message_or_an_object_is_passed_on() {
    let folder = host("print(ev.bucket or ev.topic)");
    for (event, expected) in [
        (json!({ "bucket": "Unknown", "key": "a" }), "info Unknown"),
        (json!({ "source": "host.acme", "topic": "orders" }), "info orders"),
    ] {
        let line = json!({ "event": event }).to_string();
        let output = folder.feed(&["host", "test", "--tenant", "acme", "--json"], line.as_bytes());
        let output = output.ok().json();
        assert!(output["did"]["logs"][0] == expected && output["warning"].is_string(), "{output}");
    }
}

#[cfg(feature = "script")]
#[test]
fn files_saved_on_windows_give_the_same_result() {
    for form in 0..2 {
        let folder = Folder::with_store();
        let saved = |text: &str| from_windows(text)[form].clone();
        folder.write("sendoff.toml", saved("store = 'sqlite:shop.db'\n"));
        for (id, flag, list) in [
            ("l", "--members-file", "\u{e9}\n\nb\n"),
            ("j", "--members-json", "[\"\u{e9}\",\n\"b\"]"),
        ] {
            folder.feed(&["barrier", "create", id, flag, "-"], &saved(list)).ok();
            let acks = saved("{\"member\":\"\u{e9}\"}\n\n{\"member\":\"b\"}\n");
            folder.feed(&["barrier", "ack", id, "--lines"], &acks).ok();
            assert_eq!(folder.state(id)["complete"], true);
        }
        folder.write("host.toml", saved(&format!("{HOST}buckets.In = 'folder:in'\n")));
        std::fs::create_dir(folder.path("in")).unwrap();
        folder.write("in/a", saved("[7]\n"));
        let script = "function on_queue(_, key)\nprint(native.json.decode(native.bucket.In.get(key))[1]) end";
        folder.write("default.lua", saved(script));
        let events = saved("{\"event\":\"a\"}\n");
        let output = folder.feed(&["host", "test", "--tenant", "acme", "--json"], &events);
        assert_eq!(output.ok().json()["did"]["logs"], json!(["info 7"]));
    }
}

#[cfg(feature = "script")]
#[test]
fn an_oversized_file_is_refused_with_the_limit() {
    for name in ["sendoff.toml", "host.toml", "default.lua"] {
        let folder = host("");
        std::fs::File::create(folder.path(name)).unwrap().set_len(64 << 20).unwrap();
        let output = folder.feed(&["host", "test", "--tenant", "acme"], b"{}");
        let expected = format!("{name}: it exceeds the limit of 1048576 bytes");
        assert!(output.code != 0 && format!("{output:?}").contains(&expected), "{output:?}");
    }
}

#[cfg(feature = "script")]
#[test]
fn a_script_reads_a_result_that_an_earlier_version_stored() {
    let folder = host("print('got ' .. native.barrier.hydrate({ barrier = 'b' }):get('a').result)");
    folder.create("b", &["a"], &["--tenant", "acme"]);
    folder.barrier(&["--tenant", "acme", "ack", "b", "a"]).ok();
    let stored = r#"UPDATE sendoff_barrier_member SET outcome = '{"ok":true,"result":[1e999]}'"#;
    folder.database().execute(stored, []).unwrap();
    folder.run(&["send", "--topic", "acme.go", "x"]).ok();
    let running = folder.start(&["host"]);
    until("the script has read the result", || running.err().contains("got [1e999]"));
}

#[cfg(feature = "script")]
#[test]
fn text_cannot_forge_a_line_or_an_escape() {
    const TEXT: &str = "x\u{1b}[2J\u{9b}\u{2028}\r\nFORGED";
    let check = |text: String| {
        assert!(text.contains("FORGED") && !text.contains("\nFORGED"), "{text:?}");
        assert!(!text.contains(['\u{1b}', '\u{9b}', '\u{2028}', '\r']), "{text:?}");
    };
    for format in ["text", "json"] {
        let folder = host("print(ev.body)");
        folder.run(&["send", "--topic", "acme.go", TEXT]).ok();
        let running = folder.start(&["host", "--log-format", format]);
        until("the script has logged", || running.err().contains("FORGED"));
        check(running.err());
    }
    let folder = host("print(ev) error(ev)");
    check(
        folder
            .feed(
                &["host", "test", "--tenant", "acme"],
                json!({ "event": TEXT }).to_string().as_bytes(),
            )
            .out,
    );
    check(
        folder
            .feed(&["barrier", "ack", "b", "--lines"], json!({ TEXT: 1 }).to_string().as_bytes())
            .out,
    );
    check(folder.run(&["status", "--config", TEXT]).err);
    check(folder.run(&[TEXT]).err);
    folder.create("b", &["a"], &[]);
    folder.barrier(&["ack", "b", "a", "--error", TEXT, "--result", "[\r\n1]"]).ok();
    check(folder.barrier(&["results", "b"]).out);
}
