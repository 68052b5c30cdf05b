//! `sendoff barrier consume`: refusals, bad input and crashes, on NATS.

use rustix::process::Signal;
use sendoff_brokers::Target;
use sendoff_conformance::servers::Nats;
use sendoff_core::Message;
use serde_json::{Value, json};

use super::folder::{Folder, Process, until};

fn publish(url: &str, bodies: impl IntoIterator<Item = String>) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let publisher = Target::parse(url).unwrap();
        for body in bodies {
            let message = Message::builder("worker", "acks").body(body).build().unwrap();
            publisher.publish(&message).await.unwrap();
        }
    });
}

pub(super) fn create(folder: &Folder, id: &str, members: usize) {
    let names: String = (0..members).map(|n| format!("{n}\n")).collect();
    let create = ["barrier", "create", id, "--members-file", "-", "--continue-with", "done"];
    folder.feed(&create, names.as_bytes()).ok();
}

pub(super) fn ack(barrier: &str, member: usize) -> String {
    json!({ "barrier": barrier, "member": member.to_string() }).to_string()
}

pub(super) fn status(folder: &Folder, id: &str) -> Value {
    folder.run(&["barrier", "status", id, "--json"]).ok().json()
}

/// Stops a consumer that prints JSON, and returns its summary.
pub(super) fn stop(consumer: Process) -> Value {
    consumer.signal(Signal::TERM);
    serde_json::from_str(consumer.wait().ok().out.lines().last().unwrap()).unwrap()
}

#[test]
fn bad_messages_are_quarantined_and_late_ones_skipped_without_affecting_their_batch() {
    let (nats, folder) = (Nats::start().unwrap(), Folder::with_store());
    let url = format!("{}/ACKS?create=true", nats.url());
    create(&folder, "b", 2);
    create(&folder, "cancelled", 1);
    folder.run(&["barrier", "cancel", "cancelled"]).ok();
    let huge = json!({ "barrier": "b", "member": "1", "result": "hush".repeat(100_000) });
    let bad = [
        (r#""hush""#.to_owned(), "invalid type"),
        (r#"{"member":"1"}"#.to_owned(), "missing field `barrier`"),
        (r#"{"barrier":"b","member":"1","okay":false}"#.to_owned(), "unknown field `okay`"),
        (huge.to_string(), "the limit is"),
        (ack("b", 9), "unknown_member"),
        (ack("later", 0), "not_found"),
    ];
    let good = r#"{"barrier":"b","member":"0","ok":false,"result":1.10,"epoch":1}"#;
    let stale =
        [r#"{"barrier":"b","member":"1","epoch":7}"#, r#"{"barrier":"b","member":"1","run":"x"}"#];
    publish(&url, [good, good, stale[0], stale[1], &ack("cancelled", 0)].map(str::to_owned));
    publish(&url, bad.iter().map(|(body, _)| body.clone()));

    let consumer = folder.start(&["barrier", "consume", "--from", &url, "--json"]);
    let list = || folder.run(&["quarantine", "list", "--inbox", "--json"]).ok();
    until("all are quarantined", || list().json()["messages"].get(bad.len() - 1).is_some());
    let listed = list().out;
    assert!(
        bad.iter().all(|(_, why)| listed.contains(why)) && !listed.contains("hush"),
        "{listed}"
    );

    create(&folder, "later", 1);
    folder.run(&["quarantine", "requeue", "--inbox", "--consumer", "barrier-acks", "--all"]).ok();
    until("the requeued message is applied", || status(&folder, "later")["complete"] == true);
    let summary = stop(consumer);
    assert!(summary["resolved"] == 2 && summary["skipped"].as_u64() >= Some(4), "{summary}");
    assert_eq!(status(&folder, "b")["pending"], 1);
    let winner = folder.run(&["barrier", "ack", "b", "0", "--json"]).ok().out;
    for field in [r#""ok":false"#, r#""result":1.10"#, r#""channel":"nats""#] {
        assert!(winner.contains(field), "{winner}");
    }
}

#[test]
fn a_batch_that_did_not_commit_is_applied_after_a_crash() {
    let (nats, folder) = (Nats::start().unwrap(), Folder::with_store());
    let url = format!("{}/ACKS?create=true", nats.url());
    create(&folder, "b", 200);
    publish(&url, (0..200).map(|n| ack("b", n)));
    // Completing the barrier fails, because its continuation cannot be written.
    let fault = "CREATE TRIGGER fault BEFORE INSERT ON sendoff_outbox BEGIN SELECT json('{'); END";
    folder.database().execute_batch(fault).unwrap();
    let first = folder.start(&["barrier", "consume", "--from", &url]);
    until("the store fails", || first.err().contains("will retry"));
    drop(first);
    assert_eq!(status(&folder, "b")["complete"], false);

    folder.database().execute_batch("DROP TRIGGER fault").unwrap();
    let second = folder.start(&["barrier", "consume", "--from", &url, "--json"]);
    until("the barrier is complete", || status(&folder, "b")["complete"] == true);
    assert_eq!(stop(second)["quarantined"], 0);
    folder.run(&["relay", "--once", "--to", "file:out.jsonl"]).ok();
    assert_eq!(folder.deliveries("out.jsonl").len(), 1);
}

#[test]
fn bad_settings_are_usage_errors() {
    let folder = Folder::with_store();
    for (flags, reason) in [
        (&[][..], "pass --from"),
        (&["--from", "file:acks"], "cannot be consumed"),
        (&["--from", "file:acks", "--batch", "5001"], "between 1 and 5000"),
    ] {
        let output = folder.run(&[&["barrier", "consume"], flags].concat());
        assert!(output.code == 2 && output.err.contains(reason), "{output:?}");
    }
}
