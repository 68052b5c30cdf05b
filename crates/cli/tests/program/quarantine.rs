//! `quarantine`, and what it holds back.

use serde_json::Value;

use crate::program::folder::{Folder, Process};
use crate::program::messages::confirm;

/// A store with an undecodable row, a later one with its key, and one with another key.
fn with_an_odd_row() -> Folder {
    let folder = Folder::with_store();
    folder
        .database()
        .execute_batch(
            "INSERT INTO sendoff_outbox (id, source, topic, key, headers)
                  VALUES ('odd', 'shop', 't', 'ada', '{\"n\": [3]}');
             INSERT INTO sendoff_outbox (id, source, topic, key) VALUES ('next', 'shop', 't', 'ada');
             INSERT INTO sendoff_outbox (id, source, topic, key) VALUES ('other', 'shop', 't', 'bob');",
        )
        .unwrap();
    folder
}

fn once(folder: &Folder) -> (i32, Value) {
    let output = folder.run(&["relay", "--once", "--to", "file:out.jsonl", "--json"]);
    (output.code, output.json())
}

fn ids(folder: &Folder) -> Vec<String> {
    let deliveries = folder.deliveries("out.jsonl");
    let id = |line: &Value| line["id"].as_str().unwrap().to_owned();
    deliveries.iter().map(id).collect()
}

#[test]
fn undecodable_row_is_quarantined_reported_and_requeued_in_order() {
    let folder = with_an_odd_row();
    let (code, answer) = once(&folder);
    assert_eq!((code, &answer["end"]), (3, &Value::from("quarantined")), "{answer}");
    let status = folder.run(&["status", "--json"]).ok().json();
    assert_eq!((&status["quarantined"], &status["held"]), (&Value::from(1), &Value::from(1)));

    let list = folder.run(&["quarantine", "list", "--json"]).ok().json();
    let odd = &list["messages"][0];
    assert_eq!((&odd["id"], &odd["reason"]), (&Value::from("odd"), &Value::from("undecodable")));
    assert_eq!(odd["holds"], 1);
    assert!(folder.run(&["quarantine", "list"]).ok().out.contains("undecodable"));

    let shown = folder.run(&["quarantine", "show", "odd", "--json"]).ok().json();
    assert_eq!(shown["messages"][0]["id"], "odd");
    assert!(
        folder.run(&["quarantine", "show", "odd"]).ok().out.contains("requeue odd --source shop")
    );
    let held = folder.run(&["show", "next", "--json"]).ok().json();
    assert_eq!(
        (&held["messages"][0]["place"], &held["messages"][0]["held_behind"]),
        (&Value::from("held"), &Value::from("odd"))
    );

    let repair = "UPDATE sendoff_outbox SET headers = '{}' WHERE id = 'odd'";
    folder.database().execute(repair, []).unwrap();
    let resolved = folder.run(&["quarantine", "requeue", "odd", "--json"]).ok().json();
    assert_eq!(
        (&resolved["done"], &resolved["messages"]),
        (&Value::from("requeued"), &Value::from(1))
    );
    assert_eq!(once(&folder).0, 0);
    assert_eq!(ids(&folder), ["other", "odd", "next"]);
}

#[test]
fn discard_releases_held_messages() {
    let folder = with_an_odd_row();
    assert_eq!(once(&folder).0, 3);
    let resolved =
        folder.run(&["quarantine", "discard", "--reason", "undecodable", "--json"]).ok().json();
    assert_eq!((&resolved["messages"], &resolved["released"]), (&Value::from(1), &Value::from(1)));
    assert_eq!(once(&folder).0, 0);
    assert_eq!(ids(&folder), ["other", "next"]);
}

#[test]
fn all_selects_every_message_and_an_unknown_id_is_reported() {
    let folder = with_an_odd_row();
    for command in ["show", "requeue", "discard"] {
        let output = folder.run(&["quarantine", command, "other", "--json"]);
        assert_eq!(output.code, 6, "{output:?}");
        assert!(
            output.error()["next"].as_str().unwrap().contains("messages show other`"),
            "{output:?}"
        );
    }
    let none = folder.run(&["quarantine", "requeue", "--all", "--json"]).ok().json();
    assert_eq!(none["messages"], 0);
    assert_eq!(once(&folder).0, 3);
    let one = folder.run(&["quarantine", "discard", "--all", "--json"]).ok().json();
    assert_eq!(one["messages"], 1);

    assert_eq!(folder.run(&["quarantine", "requeue"]).code, 2);
    assert_eq!(folder.run(&["quarantine", "requeue", "odd", "--all"]).code, 2);
    assert_eq!(folder.run(&["quarantine", "requeue", "--reason", "bad-luck"]).code, 2);
}

#[test]
fn a_long_list_comes_in_pages() {
    let folder = Folder::with_store();
    let mut rows = String::new();
    for number in 0..5 {
        rows.push_str(&format!(
            "INSERT INTO sendoff_outbox (id, source, topic, headers)
                  VALUES ('odd-{number}', 'shop', 't', '[]');"
        ));
    }
    folder.database().execute_batch(&rows).unwrap();
    assert_eq!(once(&folder).0, 3);
    let (mut seen, mut after) = (Vec::new(), "0".to_owned());
    loop {
        let list = ["quarantine", "list", "--limit", "2", "--after", &after, "--json"];
        let page = folder.run(&list).ok().json();
        seen.extend(page["messages"].as_array().unwrap().iter().map(|m| m["id"].to_string()));
        match page["next_after"].as_i64() {
            Some(seq) => after = seq.to_string(),
            None => break,
        }
    }
    assert_eq!(seen.len(), 5, "{seen:?}");
}

#[test]
fn id_shared_by_two_sources_is_resolved_only_for_the_named_one() {
    let folder = Folder::with_store();
    let rows = "INSERT INTO sendoff_outbox (id, source, topic, headers)
         VALUES ('1', 'billing', 't', '{\"n\": [3]}'), ('1', 'shop', 't', '{\"n\": [3]}');";
    folder.database().execute_batch(rows).unwrap();
    assert_eq!(once(&folder).0, 3);
    for command in ["discard", "requeue"] {
        let output = folder.run(&["quarantine", command, "1"]);
        assert_eq!(output.code, 2, "{}", output.err);
        assert!(output.err.contains("billing or shop"), "{}", output.err);
        for many in ["--all", "--reason=undecodable"] {
            assert_eq!(folder.run(&["quarantine", command, many, "--source", "shop"]).code, 2);
        }
    }
    folder.run(&["quarantine", "discard", "1", "--source", "shop"]).ok();
    let left = folder.run(&["quarantine", "list", "--json"]).ok().json();
    assert_eq!(left["messages"][0]["source"], "billing");
}

#[test]
fn no_command_prints_a_credential_from_a_header() {
    let folder = Folder::with_store();
    let headers = r#"{"Authorization": "Bearer hush", "region": "eu"}"#;
    let request = r#"{"X-Partner": "hush", "sendoff-url": "https://shop.example/a?code=hush"}"#;
    let rows = format!(
        "INSERT INTO sendoff_outbox (id, source, topic, headers)
         VALUES ('1', 'shop', 't', '{headers}'), ('1', 'host.acme', 'acme.$request', '{request}'),
                ('1', 'odd', 't', '{{\"token\": [\"hush\"]}}');
         INSERT INTO sendoff_inbox_quarantine
                (consumer, source, id, topic, headers, body, reason, error, attempts, quarantined_at)
         VALUES ('billing', 'shop', '1', 't', '{headers}', x'', 'permanent', 'refused', 1, 0);"
    );
    folder.database().execute_batch(&rows).unwrap();
    // No route matches, so the relay quarantines every row.
    super::routes::add_routes(&folder);
    let relay = folder.run(&["relay", "--once", "--log-level", "trace"]);
    assert_eq!(relay.code, 3, "{relay:?}");
    assert!(!format!("{relay:?}").contains("hush"), "{relay:?}");

    for command in ["quarantine list", "quarantine show 1", "show 1 --bodies", "tail", "status"] {
        for flags in ["", "--json", "--inbox", "--inbox --json"] {
            if command.starts_with("quarantine") || !flags.contains("inbox") {
                let line = format!("{command} {flags}");
                let output = folder.run(&line.split_whitespace().collect::<Vec<_>>()).ok();
                assert!(!format!("{output:?}").contains("hush"), "{line}: {output:?}");
            }
        }
    }
    let masked = serde_json::json!({ "Authorization": "***", "region": "eu" });
    for list in
        [&["quarantine", "list", "--json"][..], &["quarantine", "list", "--inbox", "--json"]]
    {
        let listed = folder.run(list).ok().json();
        let mut messages = listed["messages"].as_array().unwrap().iter();
        assert_eq!(messages.find(|one| one["source"] == "shop").unwrap()["headers"], masked);
    }
}

/// Each quarantine's flag, and an insert that lacks only the id.
fn quarantines() -> [(&'static str, &'static str); 3] {
    let outbox = "sendoff_outbox (source, topic, quarantine_reason, quarantined_at, id)
                  VALUES ('s', 't', 'permanent', 1,";
    let inbox = "sendoff_inbox_quarantine
                 (consumer, source, topic, headers, body, reason, error, attempts, quarantined_at, id)
                 VALUES ('c', 's', 't', '{}', x'', 'permanent', 'no', 1, 1,";
    let table = "messaging_outbox (source, header, quarantined_at, id)
                 VALUES ('s', '{}', CURRENT_TIMESTAMP,";
    [("", outbox), ("--inbox", inbox), ("--layout=messaging", table)]
}

#[test]
fn discard_asks_only_at_a_terminal_and_logs_ids() {
    for (flag, insert) in quarantines() {
        let folder = Folder::with_store();
        folder.run(&["migrate", "--layout", "messaging"]).ok();
        let add = |id: &str| folder.sql(&format!("INSERT INTO {insert} '{id}')"));
        let run = |line: &str| folder.run(&line.split_whitespace().collect::<Vec<_>>()).ok();
        let is_left = |id: &str| run(&format!("quarantine list {flag}")).out.contains(id);
        let discard = format!("quarantine discard --all {flag}");
        add("first");
        let declined = confirm(&folder, &discard, "\n", || {});
        assert!(declined.code == 4 && declined.out.contains("first"), "{declined:?}");
        assert!(is_left("first"), "{flag}");
        confirm(&folder, &discard, "y\n", || add("late"));
        assert!(is_left("late"), "{flag}");
        confirm(&folder, &discard, "y\n", || {}).ok();
        assert!(!is_left("first") && !is_left("late"), "{flag}");
        add("scripted");
        let log = run(&discard).err;
        assert!(log.contains("messages_deleted") && log.contains("scripted"), "{flag}: {log}");
    }
}

#[test]
fn messages_reaches_every_quarantine_and_ignores_no_filter() {
    let wal = ("--layout=debezium --mode=wal", quarantines()[0].1);
    for (flag, insert) in quarantines().into_iter().chain([wal]) {
        let folder = Folder::with_store();
        folder.run(&["migrate", "--layout", "messaging"]).ok();
        for id in ["first", "second", "third"] {
            folder.sql(&format!("INSERT INTO {insert} '{id}')"));
        }
        let run =
            |line: &str| folder.run(&Vec::from_iter(format!("{line} {flag}").split_whitespace()));
        let is_left = |id| run("messages list --state quarantined").ok().out.contains(id);
        assert!(
            run("messages show first").ok().out.contains("`sendoff messages discard"),
            "{flag}"
        );
        assert_eq!(
            run("messages show first --quarantined").ok().out,
            run("quarantine show first").out
        );
        assert_eq!(run("messages discard first").code, 2, "{flag}");
        for none in [
            "--topic=x",
            "--key=x",
            "--error=x",
            "--source=x",
            "--seq=9",
            "--up-to=0",
            "--reason=attempts",
            "--consumer=x",
        ] {
            run(&format!("messages discard --state quarantined --yes {none}"));
            assert!(is_left("first"), "{flag} {none}");
        }
        run("messages discard --state held --yes");
        run("messages discard first --dry-run");
        run("messages discard first --yes").ok();
        assert!(!is_left("first") && is_left("second"), "{flag}");
        assert_eq!(run("messages requeue second --json").ok().json()["messages"], 1, "{flag}");
        confirm(&folder, &format!("messages discard --state quarantined {flag}"), "y\n", || {})
            .ok();
        assert!(!is_left("third"), "{flag}");
    }
}

#[test]
fn a_summary_omits_zero_counts_only_at_a_terminal() {
    let brief = "(`sendoff messages list --state quarantined`): 1 published, 1 quarantined\r\n";
    let full = "(`sendoff messages list --state quarantined`): 1 published, 0 failed and retried, \
                0 unknown, 1 quarantined, 0 fenced\r\n";
    for (to, summary) in
        [("file:out", brief), ("file:out | cat", full), ("stdout: 2>&1 >/dev/tty | cat", full)]
    {
        let folder = with_an_odd_row();
        let (relay, _keyboard) =
            Process::spawn_with_input(folder.at_terminal(&format!("relay --once --to {to}")));
        let output = relay.wait();
        assert!(output.out.contains(summary), "{to}: {output:?}");
    }
    for (pipe, end) in [("", "0 messages\r\n"), ("| cat", "0 messages, released 0 held ones\r\n")] {
        let folder = Folder::with_store();
        let (requeue, _keyboard) = Process::spawn_with_input(
            folder.at_terminal(&format!("messages requeue --all {pipe}")),
        );
        let output = requeue.wait();
        assert!(output.out.contains(end), "{output:?}");
    }
}
