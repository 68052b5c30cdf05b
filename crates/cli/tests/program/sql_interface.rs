//! What applications in other languages do with plain SQL on MySQL and SQLite.

use serde_json::{Value, json};

use crate::program::folder::{Folder, until};
use crate::program::mysql::Shop;

/// A store, and an application's connection to it.
struct Application<'a> {
    folder: &'a Folder,
    execute: &'a dyn Fn(&str),
}

fn on_both(test: impl Fn(&Application<'_>)) {
    let folder = Folder::with_store();
    test(&Application {
        folder: &folder,
        execute: &|sql| folder.database().execute_batch(sql).unwrap(),
    });
    let shop = Shop::migrated();
    test(&Application { folder: &shop.folder, execute: &|sql| drop(shop.sql(sql)) });
}

impl Application<'_> {
    /// Inserts commands, each an operation, a barrier and a body, and ends the transaction.
    fn transaction(&self, commands: &[(&str, &str, &str)], end: &str) {
        let rows = commands.iter().map(|(operation, barrier, body)| {
            let id = fastrand::u64(..);
            format!(
                "('{id}', 'shop', '$sendoff.barrier.{operation}', 'barrier:{barrier}', '{body}')"
            )
        });
        (self.execute)(&format!(
            "BEGIN; INSERT INTO sendoff_outbox (id, source, topic, `key`, body) VALUES {}; {end}",
            rows.collect::<Vec<_>>().join(", ")
        ));
    }

    fn commit(&self, commands: &[(&str, &str, &str)]) {
        self.transaction(commands, "COMMIT");
    }

    /// Drains the outbox, and returns the errors of the quarantined messages.
    fn relay(&self, mode: &str) -> Vec<String> {
        self.folder.run(&["relay", "--once", "--mode", mode, "--to", "file:out.jsonl"]);
        let status = self.folder.run(&["status", "--json"]).json();
        assert_eq!((&status["due"], &status["held"]), (&json!(0), &json!(0)), "{status}");
        let list = self.folder.run(&["quarantine", "list", "--json"]).ok().json();
        let messages = list["messages"].as_array().unwrap();
        messages.iter().map(|message| message["error"].as_str().unwrap().to_owned()).collect()
    }

    fn continuations(&self) -> Vec<Value> {
        let deliveries = self.folder.deliveries("out.jsonl");
        deliveries
            .iter()
            .map(|line| serde_json::from_str(line["body"].as_str().unwrap()).unwrap())
            .collect()
    }
}

#[test]
fn committed_commands_are_applied_in_order_and_repeats_change_nothing() {
    let create =
        r#"{"members":["a"],"continue_with":"done","state":{"ref":17},"sealed":0,"at_least":null}"#;
    let commands = [
        ("create", "b", create),
        ("ack", "b", r#"{"member":"a","result":[1]}"#),
        ("grow", "b", r#"{"members":[7]}"#),
        ("ack", "b", r#"{"member":7,"ok":0,"error":"no"}"#),
        ("seal", "b", ""),
    ];
    for mode in ["lanes", "row-locks"] {
        on_both(|application| {
            application.commit(&commands[..1]);
            application.transaction(&[("cancel", "b", "{}")], "ROLLBACK");
            application.commit(&commands[1..]);
            assert_eq!(application.relay(mode), [""; 0]);
            // As after a relay's crash, before it has deleted the rows.
            application.commit(&commands);
            assert_eq!(application.relay(mode), [""; 0]);
            let done = json!({ "barrier": "b", "epoch": 1, "reason": "all" });
            assert_eq!(application.continuations(), [done]);
            assert_eq!(application.folder.state("b")["state_value"], json!({ "ref": 17 }));
            let results = application.folder.barrier(&["results", "b"]).ok().json();
            assert_eq!(results["members"][0]["error"], "no");
            assert_eq!(results["members"][1]["result"], json!([1]));
        });
    }
}

#[test]
fn a_create_command_gives_the_continuation_headers() {
    let create = r#"{"members":[],"continue_with":"done","headers":{"tenant":"acme"}}"#;
    on_both(|application| {
        application.commit(&[
            ("create", "b", create),
            ("create", "b", create),
            ("create", "b", &create.replace("acme", "other")),
            ("create", "c", &create.replace("tenant", "sendoff-batch")),
            ("cancel", "b", ""),
        ]);
        let mut errors = application.relay("lanes");
        errors.sort();
        let codes: Vec<_> = errors.iter().map(|error| error.split(':').next().unwrap()).collect();
        assert_eq!(codes, ["conflict", "invalid"]);

        let continuations = application.folder.deliveries("out.jsonl");
        assert_eq!(continuations.len(), 1);
        assert_eq!(continuations[0]["headers"]["tenant"], "acme");
    });
}

#[test]
fn a_refused_command_is_quarantined_and_holds_back_nothing() {
    on_both(|application| {
        application.commit(&[
            ("ack", "b", r#"{"member":"a"}"#),
            ("create", "b", r#"{"members":["a","b"],"continue_with":"done"}"#),
            ("create", "b", r#"{"members":["c"]}"#),
            ("grow", "b", r#"{"members":["a","c"]}"#),
            ("ack", "b", r#"{"member":"B"}"#),
            ("ack", "b", "{"),
            ("ack", "b", r#"{"member":"b"}"#),
        ]);
        let errors = application.relay("lanes");
        let codes: Vec<_> = errors.iter().map(|error| error.split(':').next().unwrap()).collect();
        assert_eq!(codes, ["not_found", "conflict", "conflict", "unknown_member", "invalid"]);
        assert!(errors[3].contains(r#"did you mean "b""#), "{errors:?}");
        assert_eq!(application.folder.state("b")["pending"], 1);

        application.folder.run(&["quarantine", "requeue", "--all"]).ok();
        assert_eq!(application.relay("lanes").len(), 4);
        assert_eq!(application.continuations().len(), 1);
    });
}

#[test]
fn acknowledgements_after_a_quorum_or_cancellation_need_no_operator() {
    on_both(|application| {
        application.commit(&[
            ("create", "quorum", r#"{"members":["a","b"],"at_least":1,"continue_with":"done"}"#),
            ("ack", "quorum", r#"{"member":"a"}"#),
            ("ack", "quorum", r#"{"member":"b"}"#),
            ("create", "dropped", r#"{"members":["a"],"continue_with":"done"}"#),
            ("cancel", "dropped", ""),
            ("cancel", "dropped", ""),
            ("ack", "dropped", r#"{"member":"a"}"#),
        ]);
        assert_eq!(application.relay("lanes"), [""; 0]);
        let done = json!({ "barrier": "quorum", "epoch": 1, "reason": "policy" });
        assert_eq!(application.continuations(), [done]);
        let why = application.folder.barrier(&["why", "quorum"]).ok().json();
        assert_eq!(why["evidence"][0]["kind"], "late", "{why}");
        assert_eq!(application.folder.state("dropped")["state"], "cancelled");
    });
}

#[test]
fn acknowledgements_sent_in_time_count_although_no_relay_ran_until_the_deadline() {
    let names: Vec<String> = (0..50).map(|n| n.to_string()).collect();
    let bodies: Vec<String> = names.iter().map(|name| format!(r#"{{"member":{name}}}"#)).collect();
    let acks: Vec<_> = bodies.iter().map(|body| ("ack", "b", body.as_str())).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    on_both(|application| {
        // Inserted first, so that they are in time however slow the machine is.
        application.commit(&acks[1..]);
        let options = ["--deadline", "1s", "--on-deadline", "continue", "--continue-with", "done"];
        application.folder.create("b", &names, &options);
        until("it is overdue", || application.folder.state("b")["overdue"] == true);
        assert_eq!(application.relay("lanes"), [""; 0]);
        let status = application.folder.state("b");
        assert_eq!((&status["resolved"], &status["missing"]), (&json!(49), &json!(1)));
    });
}

#[test]
fn acknowledgements_of_a_child_that_were_sent_in_time_count_for_its_parent() {
    let names: Vec<String> = (0..20).map(|n| n.to_string()).collect();
    let bodies: Vec<String> = names.iter().map(|name| format!(r#"{{"member":{name}}}"#)).collect();
    let acks: Vec<_> = bodies.iter().map(|body| ("ack", "child", body.as_str())).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    on_both(|application| {
        application.commit(&acks);
        application.folder.create("b", &["c"], &["--deadline", "1s", "--on-deadline", "continue"]);
        application.folder.create("child", &names, &["--parent", "b", "--parent-member", "c"]);
        until("it is overdue", || application.folder.state("b")["overdue"] == true);
        assert_eq!(application.relay("lanes"), [""; 0]);
        assert_eq!(application.folder.state("b")["reason"], "all");
    });
}

#[test]
fn sqlite_refuses_a_due_time_in_another_unit() {
    let folder = Folder::with_store();
    let send = "INSERT OR IGNORE INTO sendoff_outbox (id, source, topic, due_at) VALUES ('1', 's', 't', ?1)";
    let seconds = 1_900_000_000_i64;
    for wrong in [seconds, seconds * 1_000, 20_300_317, 2030] {
        let error = folder.database().execute(send, [wrong]).unwrap_err();
        assert!(error.to_string().contains("due_at must be in microseconds"), "{wrong}: {error}");
    }
    let sent = folder.run(&["send", "--topic", "t", "--at", "1970-01-20T00:00:00Z", "--json", "x"]);
    assert_eq!(sent.error()["kind"], "invalid", "not a duplicate: {sent:?}");
    assert_eq!(folder.database().execute(send, [seconds * 1_000_000]).unwrap(), 1);
}

#[test]
fn an_admission_on_sqlite_deletes_rows_that_nothing_has_swept() {
    let folder = Folder::with_store();
    let database = folder.database();
    let admit = "INSERT INTO sendoff_inbox (consumer, source, id) VALUES ('c', 's', ?1)
                 ON CONFLICT (consumer, source, id) DO NOTHING";
    let age = "UPDATE sendoff_inbox SET handled_at = handled_at - ?2 * 86400000000 WHERE id = ?1";
    for (id, days) in [("recent", 6), ("old", 9)] {
        database.execute(admit, [id]).unwrap();
        database.execute(age, (id, days)).unwrap();
    }
    let admitted = ["old", "new", "recent", "old"].map(|id| database.execute(admit, [id]).unwrap());
    assert_eq!(admitted, [0, 1, 0, 1]);
}
