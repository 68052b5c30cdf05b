//! What `sendoff worker` does so that its clients need not.

use std::io::Write;

use serde_json::json;

use crate::program::folder::{Folder, until};
use crate::program::stores::on_each;
use crate::program::worker::{Application, await_counts, configure, run, send, start};

#[test]
fn a_long_error_is_cut_and_loses_its_values() {
    let folder = Folder::with_store();
    let mut application = Application::start(&folder);
    send(&folder, "a1");
    let (id, long) = (application.read()["id"].take(), "é".repeat(1 << 20));
    application.write(&json!({
        "type": "result", "id": id, "outcome": "rejected",
        "error": format!("no user 'ada' here\n{long}"), "detail": long,
    }));

    await_counts(&folder, &[("quarantined", 1)]);
    let shown = run(&folder, "messages show a1").to_string();
    assert!(shown.contains("no user ... here\""), "{shown}");
    application.stop();
}

#[test]
fn a_broken_line_gets_an_error_and_costs_its_message_nothing() {
    let folder = Folder::with_store();
    send(&folder, "a1");
    let long = format!("[{}1]", "1,".repeat(1 << 19));
    let lines = [
        ("{\"secret", "malformed"),
        (r#"{"type":"result","id":1,"outcome":"secret"}"#, "invalid value"),
        (long.as_str(), "1 MiB"),
    ];
    // As many crashes would quarantine it.
    for (line, expected) in lines.repeat(3) {
        let mut application = Application::start(&folder);
        assert_eq!(application.read()["messages"][0]["attempt"], 1);
        // The relay may exit before it has read all of it.
        let _ = writeln!(application.input, "{line}");
        let error = application.read()["error"].to_string();
        assert!(error.contains(expected) && !error.contains("secret"), "{error}");
        assert_eq!(application.relay.wait().code, 2);
    }
    assert_eq!(run(&folder, "subscribers")["subscribers"][0]["retrying"], 0);
    assert_eq!(Application::start(&folder).answer("applied"), "a1");
}

#[test]
fn a_drain_waits_for_what_handlers_send_but_not_for_a_retry() {
    on_each(|folder| {
        configure(folder, "");
        let mut application =
            Application::start_with(folder, &json!({ "backoff_first_ms": 600_000 }));
        send(folder, "a1 a2");
        application.write(&json!({ "type": "drain" }));
        assert_eq!(application.answer("applied"), "a1");
        let running = application.read();
        send(folder, "b1 b2");
        application.write(&json!({ "type": "result", "id": running["id"], "outcome": "applied" }));
        assert_eq!(application.answer("failed"), "b1");
        assert_eq!(application.read()["type"], "drained");

        run(folder, "send --topic orders.placed --at 2100-01-01T00:00:00Z later");
        run(folder, "send --topic unwanted now");
        application.write(&json!({ "type": "drain" }));
        assert_eq!(application.read()["type"], "drained");
        assert_eq!(run(folder, "status")["quarantined"], 1);
    });
}

#[test]
fn the_log_reaches_the_application_once_unless_it_has_a_format() {
    let (folder, mut line) = (Folder::with_store(), start(&json!({})));
    line["log"] = true.into();
    let mut application = Application::spawn(folder.command(&["worker"]), &line);
    application.next("ready");
    send(&folder, "a1");
    for (outcome, event, level) in
        [("failed", "publish_failed", "debug"), ("rejected", "quarantined", "error")]
    {
        let id = application.next("deliver")["id"].take();
        application.write(
            &json!({ "type": "result", "id": id, "outcome": outcome, "error": "bad zone: a-body" }),
        );
        let mut records = std::iter::repeat_with(|| application.next("log"));
        let record = records.find(|record| record["fields"]["event"] == event).unwrap();
        let (text, fields) = (record["message"].as_str().unwrap(), &record["fields"]);
        assert!(
            text.contains("subscriber billing") && text.contains("topic orders.placed"),
            "{text}"
        );
        assert_eq!(
            [&record["level"], &fields["subscriber"], &fields["topic"], &fields["error"]],
            [level, "billing", "_subscriber.billing.orders.placed", "bad zone: ..."]
        );
    }
    assert_eq!(application.relay.err(), "");

    let mut application =
        Application::spawn(folder.command(&["worker", "--log-format", "text"]), &line);
    assert_eq!(application.read()["type"], "ready");
    until("it logs to standard error", || application.relay.err().contains("started"));
}

#[test]
fn heartbeats_repeat_and_allow_a_silence_of_three_leases() {
    let folder = Folder::with_store();
    let mut line = start(&json!({}));
    line["heartbeat"] = true.into();

    let applications = [("3s", 10_000), ("4s", 12_000)].map(|(lease, silence_max_ms)| {
        let mut command = folder.command(&["worker"]);
        command.env("SENDOFF_RELAY_LEASE", lease).env("SENDOFF_RELAY_PUBLISH_TIMEOUT", "1s");
        (Application::spawn(command, &line), silence_max_ms)
    });

    for (mut application, silence_max_ms) in applications {
        for _ in 0..2 {
            assert_eq!(application.next("heartbeat")["silence_max_ms"], silence_max_ms);
        }
    }
}

#[test]
fn a_result_for_a_lost_claim_is_not_logged() {
    on_each(|folder| {
        let mut application = Application::start(folder);
        send(folder, "lost");
        let id = application.read()["id"].take();
        folder.sql("DELETE FROM sendoff_outbox_delivery");
        application.write(&json!({ "type": "result", "id": id, "outcome": "rejected" }));
        send(folder, "kept");
        assert_eq!(application.answer("rejected"), "kept");
        until("that quarantine is logged", || application.relay.err().contains(r#""id":"kept""#));
        assert!(!application.relay.err().contains(r#""id":"lost""#));
    });
}

#[test]
fn the_next_version_gets_a_body_that_did_not_decode() {
    on_each(|folder| {
        let mut old = Application::start(folder);
        send(folder, "b1");
        assert_eq!(old.answer("rejected"), "b1");
        send(folder, "a1 a2");
        let id = old.read()["id"].take();
        old.write(
            &json!({ "type": "result", "id": id, "outcome": "rejected", "undecodable": true }),
        );
        await_counts(folder, &[("quarantined", 2)]);
        old.stop();
        let mut new = Application::start(folder);
        assert_eq!([new.answer("applied"), new.answer("applied")], ["a1", "a2"]);
        await_counts(folder, &[("quarantined", 1)]);
    });
}
