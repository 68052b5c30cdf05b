//! What `sendoff worker` does so that its clients need not.

use std::io::Write;

use serde_json::json;

use crate::program::folder::Folder;
use crate::program::stores::on_each;
use crate::program::worker::{Application, await_counts, configure, run, send};

#[test]
fn a_long_error_is_cut_and_from_version_2_loses_its_values() {
    for (protocol, expected) in [(1, "no user 'ada' here é"), (2, "no user ... here\"")] {
        let folder = Folder::with_store();
        let mut application = Application::start_with(&folder, &json!({ "protocol": protocol }));
        send(&folder, "a1");
        let (id, long) = (application.read()["id"].take(), "é".repeat(1 << 20));
        application.write(&json!({
            "type": "result", "id": id, "outcome": "rejected",
            "error": format!("no user 'ada' here\n{long}"), "detail": long,
        }));
        await_counts(&folder, &[("quarantined", 1)]);
        let shown = run(&folder, "messages show a1").to_string();
        assert!(shown.contains(expected), "{shown}");
        application.stop();
    }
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
