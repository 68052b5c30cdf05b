//! Whatever keeps a subscriber or a target from its messages is named, and never shown as `ok`.

use std::io::Write;
use std::net::TcpStream;
use std::process::{ChildStdin, Command};

use sendoff_conformance::cases::scaled;
use sendoff_conformance::servers::free_port;
use serde_json::{Value, json};

use crate::program::folder::{Folder, Process, until};
use crate::program::http::{log_in, text, text_with};
use crate::program::monitoring::listening_port;
use crate::program::mysql::Shop;
use crate::program::stores::{on_each, postgres};
use crate::program::worker::{Application, TOKEN, await_counts, configure, run, send};

/// Runs `sql` in a session that stays open, and returns the session's name as Sendoff writes it.
fn session(folder: &Folder, sql: &str) -> (String, Process, ChildStdin) {
    let url = folder.store();
    let (command, script) = if let Some(rest) = url.strip_prefix("mysql://root@127.0.0.1:") {
        let (port, database) = rest.split_once('/').unwrap();
        let mut command = Command::new("mariadb");
        command.args(["--no-defaults", "-Nn", "-uroot", "-h127.0.0.1", "-P", port, database]);
        (command, format!("{sql}; SELECT concat('is connection ', connection_id());"))
    } else {
        let mut command = Command::new("psql");
        command.args([&url, "-XqAt", "-v", "ON_ERROR_STOP=1"]);
        (
            command,
            format!(
                "{}; SELECT 'is pid ' || pg_backend_pid();",
                sql.replace("sendoff_", "sendoff.")
            ),
        )
    };
    let (mut client, mut input) = Process::spawn_with_input(command);
    writeln!(input, "BEGIN; {script}").unwrap();
    until("the session has its lock", || {
        assert!(client.is_running(), "{}", client.err());
        client.out().contains("is ")
    });
    (format!("{} (", client.out().rsplit_once("is ").unwrap().1.trim()), client, input)
}

/// Each subscriber has one delivery, in the condition that its name says. No worker changes them.
fn add_deliveries(folder: &Folder) {
    for (line, name, ready_at, claim) in [
        (2, "claimed", "NULL", "1"),
        (2, "next", "NULL", "NULL"),
        (6, "ready", "1", "NULL"),
        (8, "unlocked", "1", "NULL"),
    ] {
        folder.sql(&format!(
            "INSERT INTO sendoff_outbox_subscriber (name, topic, seen_at) VALUES ('{name}', 't', 0);
             INSERT INTO sendoff_outbox_delivery
                 (line, run_at, ready_at, claim, message_seq, sent_at, size, subscriber, queue, id, source, topic, headers, body)
             VALUES ({line}, 1, {ready_at}, {claim}, 1, 1, 2, '{name}', '{name}', '{name}', 's', 't', '{{}}', '')"
        ));
    }
}

/// Whether `sendoff subscribers` says of each subscriber that this session blocks it.
fn blocked_by(folder: &Folder, holder: &str) -> Vec<bool> {
    let is_blocked =
        |one: &Value| one["state"] == "blocked" && one["detail"].as_str().unwrap().contains(holder);
    run(folder, "subscribers")["subscribers"].as_array().unwrap().iter().map(is_blocked).collect()
}

/// Takes each lock in turn. The second value says whether the lock blocks every subscriber.
fn names_each_holder(folder: &Folder, locks: &[(&str, bool)]) {
    add_deliveries(folder);
    for &(sql, blocks_all) in locks.iter().take(scaled(1, 9)) {
        let (holder, _client, _input) = session(folder, sql);
        until(sql, || blocked_by(folder, &holder) == [true, true, true, blocks_all]);
        for command in ["status", "doctor"].into_iter().take(scaled(0, 2)) {
            until(command, || folder.run(&[command]).out.contains(&holder));
        }
    }
    until("the lock has ended", || blocked_by(folder, "") == [false; 4]);
}

#[test]
fn a_session_that_blocks_deliveries_is_named_on_postgres() {
    let rows = "UPDATE sendoff_outbox_delivery SET body = 'x' WHERE seq = 1;
        SAVEPOINT s; SELECT FROM sendoff_outbox_delivery WHERE seq IN (2, 3) FOR SHARE; RELEASE s";
    names_each_holder(
        &postgres(),
        &[
            (rows, false),
            ("SELECT pg_advisory_xact_lock(7236834120711234160)", true),
            ("SELECT pg_advisory_xact_lock(7236834120711234150)", true),
            ("LOCK sendoff_outbox_outcome IN SHARE MODE", true),
        ],
    );
}

#[test]
fn a_session_that_blocks_deliveries_is_named_on_mysql() {
    let rows = "SELECT size FROM sendoff_outbox_delivery WHERE seq = 1 LOCK IN SHARE MODE;
        UPDATE sendoff_outbox_delivery SET body = 'x' WHERE seq = 2;
        DELETE FROM sendoff_outbox_delivery WHERE seq = 3";
    let shop = Shop::migrated();
    shop.sql("INSERT IGNORE INTO sendoff_outbox_worker (id, seen_at, lease_us) VALUES ('', 0, 0)");
    names_each_holder(
        &shop.folder,
        &[
            (rows, false),
            ("SELECT seen_at FROM sendoff_outbox_worker WHERE id = '' FOR UPDATE", true),
            ("SELECT epoch FROM sendoff_lane FOR UPDATE", true),
        ],
    );
}

#[test]
fn the_open_transaction_of_a_dead_worker_is_named() {
    for folder in [&postgres(), &Shop::migrated().folder] {
        add_deliveries(folder);
        let admit =
            "INSERT INTO sendoff_inbox (consumer, source, id) VALUES ('claimed', 's', 'claimed')";
        let (holder, _client, _input) = session(folder, admit);
        until("it is named", || blocked_by(folder, &holder) == [true, false, false, false]);
        assert_eq!(run(folder, "subscribers")["subscribers"][0]["waiting"], 1);
    }
}

#[test]
fn a_lock_on_a_delivery_that_waits_for_its_turn_blocks_nothing() {
    let test = |folder: &Folder| {
        add_deliveries(folder);
        folder.sql("UPDATE sendoff_outbox_delivery SET claim = NULL, ready_at = 1 WHERE seq = 1");
        let _session = session(folder, "DELETE FROM sendoff_outbox_delivery WHERE seq = 2");
        assert_eq!(blocked_by(folder, ""), [false; 4]);
    };
    test(&postgres());
    test(&Shop::migrated().folder);
}

#[test]
fn a_table_lock_blocks_every_subscriber_on_mysql() {
    let shop = Shop::migrated();
    add_deliveries(&shop.folder);
    let _session = session(&shop.folder, "LOCK TABLES sendoff_outbox_outcome READ");
    // A slow command gives up, and reports the lock as its error.
    let output = shop.folder.run(&["subscribers"]);
    assert!(format!("{}{}", output.out, output.err).contains("has locked a table"), "{output:?}");
}

#[cfg(target_os = "linux")]
#[test]
fn a_process_that_keeps_sqlites_write_lock_is_named() {
    let folder = Folder::with_store();
    folder.sql(
        "INSERT INTO sendoff_outbox_subscriber (name, topic, seen_at) VALUES ('billing', 't', 0)",
    );
    let database = folder.database();
    database.execute_batch("BEGIN IMMEDIATE").unwrap();
    let status = run(&folder, "status");
    assert_eq!(status["stall"]["blocker"]["pid"], std::process::id());
    assert_eq!(status["health"]["cause"], "locked");
}

#[test]
fn an_outage_is_named_while_a_subscriber_gets_messages() {
    on_each(|folder| {
        let target = format!("http://127.0.0.1:{}", free_port().unwrap());
        configure(folder, &format!("to = '{target}/'\n[relay]\nalert_every = '200ms'"));
        let mut billing = Application::start(folder);
        run(folder, "send --topic invoices x");
        let mut sent = 0;
        until("status names the target", || {
            let mut status = folder.start(&["status", "--json"]);
            while status.is_running() {
                sent += 1;
                send(folder, &format!("a{sent}"));
                billing.answer("applied");
            }
            let stall = status.wait().json()["stall"].take();
            stall["cause"] == "target" && stall["advice"].as_str().unwrap().contains(&target)
        });
        await_counts(folder, &[("pending", 1), ("published", sent)]);
        until("status has the worker's error", || {
            folder.run(&["status"]).out.contains("Target default is down")
        });
    });
}

fn page(application: &Application, path: &str) -> String {
    let port = listening_port(&application.relay);
    text_with(port, &format!("/console{path}"), &log_in(port, TOKEN))
}

fn billing_of(folder: &Folder) -> Value {
    run(folder, "subscribers")["subscribers"][0].take()
}

#[test]
fn each_kind_of_pause_is_shown_with_its_subscriber() {
    let folder = Folder::with_store();
    let mut billing = Application::start(&folder);
    send(&folder, "a1");
    let id = billing.next("deliver")["id"].take();
    billing.write(
        &json!({ "type": "result", "id": id, "outcome": "throttled", "after_ms": 3_600_000 }),
    );
    until("it is throttled", || billing_of(&folder)["state"] == "throttled");
    let end = billing_of(&folder)["throttled_until"].as_str().unwrap()[..19].to_owned();
    for command in ["subscribers", "status", "doctor", "pauses"] {
        let output = folder.run(&[command]).out;
        assert!(output.contains(&format!("billing has paused itself until {end}")), "{output}");
    }
    assert!(page(&billing, "/pauses").contains(&end));

    run(&folder, "pause --topic orders.>");
    run(&folder, "messages retry --subscriber billing --state retrying --yes");
    until("only the topic is paused", || billing_of(&folder)["state"] == "partly_paused");
    assert!(billing_of(&folder)["detail"].as_str().unwrap().ends_with("topic orders.>"));
}

#[test]
fn a_stuck_worker_is_shown_beside_a_healthy_one() {
    let folder = Folder::with_store();
    let billing = Application::start(&folder);
    folder.sql(
        r#"INSERT INTO sendoff_outbox_worker (id, seen_at, lease_us, running) VALUES ('other', unixepoch() * 1000000, 3600000000,
           '{"billing": {"deliveries": 10, "oldest": [], "is_stuck": true}}')"#,
    );
    assert_eq!(billing_of(&folder)["state"], "stuck");
    assert!(folder.run(&["doctor"]).out.contains("billing is stuck on 1 of"));
    let metrics = text(listening_port(&billing.relay), "/metrics");
    assert!(metrics.contains("sendoff_subscriber_stuck_workers{subscriber=\"billing\"} 1"));
}

#[test]
fn an_application_without_a_free_thread_is_stuck_until_a_handler_succeeds() {
    let folder = Folder::with_store();
    let mut billing = Application::start(&folder);
    send(&folder, "a1");
    let id = billing.next("deliver")["id"].take();
    billing.write(&json!({ "type": "result", "id": id, "outcome": "unavailable", "stuck": true }));
    until("it is stuck", || billing_of(&folder)["state"] == "stuck");
    billing.answer("applied");
    until("it has recovered", || billing_of(&folder)["state"] == "ok");
}

#[test]
fn running_deliveries_are_listed_apart_from_those_without_a_worker() {
    on_each(|folder| {
        configure(folder, "");
        Application::start_with(folder, &json!({ "name": "email" })).stop();
        let mut billing = Application::start(folder);
        send(folder, "a1");
        billing.read();
        await_counts(folder, &[("pending", 2)]);
        let running = run(folder, "messages list --state running")["messages"].take();
        assert_eq!(json!([running[0]["subscriber"], running[1]]), json!(["billing", null]));
        for (state, expected) in [("running", [true, false]), ("ready", [false, true])] {
            let page = page(&billing, &format!("/messages?state={state}"));
            let listed =
                ["billing", "email"].map(|name| page.contains(&format!("<small>for {name}")));
            assert_eq!(listed, expected, "{page}");
            assert!(page.contains("Ready <span class=\"count info\">1<"), "{page}");
        }
        let shown = run(folder, "messages show a1 --subscriber email");
        assert_eq!(shown["messages"][0]["why"], "Waiting while subscriber email has no worker.");

        // A wait that the handler asked for is not lag, even after a failure.
        for (failures, lags) in [(r#"[{"at":1}]"#, true), (r#"[{"asked":true,"at":1}]"#, false)] {
            folder.sql(&format!(
                "UPDATE sendoff_outbox_delivery SET state = 'retrying', attempts = 1, sent_at = 1,
                        failures = '{failures}' WHERE subscriber = 'email'"
            ));
            assert_eq!(run(folder, "status")["oldest_due_ms"].as_u64() > Some(3_600_000), lags);
        }
    });
}

#[test]
fn the_search_looks_past_a_backlog_and_says_when_it_stopped_early() {
    let folder = Folder::with_store();
    let mut billing = Application::start_with(&folder, &json!({ "backoff_first_ms": 600_000 }));
    send(&folder, "a1");
    billing.answer("failed");
    await_counts(&folder, &[("retrying", 1)]);
    folder
        .feed(
            &["send", "--topic", "later", "--at", "+1h", "--lines"],
            "x\n".repeat(2_001).as_bytes(),
        )
        .ok();
    let port = listening_port(&billing.relay);
    for (text, path, expected) in [
        ("a", "/messages?key=a", "no &lt;amount&gt;"),
        ("unknown", "/messages?key=unknown", "The search has not reached the end"),
        ("billing", "/subscribers?name=billing", "<h1>Subscriber billing"),
    ] {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let cookie = log_in(port, TOKEN);
        write!(stream, "GET /console/search?q={text} HTTP/1.0\r\nhost: localhost\r\n{cookie}\r\n")
            .unwrap();
        let response = std::io::read_to_string(stream).unwrap();
        assert!(response.contains(&format!("location: /console{path}\r\n")), "{response}");
        assert!(page(&billing, path).contains(expected), "{path}");
    }
}
