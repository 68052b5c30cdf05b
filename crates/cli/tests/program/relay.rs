//! `relay`: how it exits, what it logs and which failures it survives.

use rustix::process::Signal;
use serde_json::Value;

use crate::program::folder::{Folder, until};

#[test]
fn a_signal_stops_it_gracefully_after_it_has_published() {
    for signal in [Signal::TERM, Signal::INT] {
        let folder = Folder::with_store();
        folder.run(&["send", "--topic", "t", "before"]).ok();
        let relay = folder.start(&["relay", "--to", "file:out.jsonl", "--json"]);
        folder.run(&["send", "--topic", "t", "while"]).ok();
        until("both have arrived", || {
            let path = folder.path("out.jsonl");
            std::fs::read_to_string(path).is_ok_and(|text| text.lines().count() == 2)
        });
        relay.signal(signal);
        let output = relay.wait().ok();
        assert_eq!(output.json()["end"], "stopped");
        assert_eq!(output.json()["tally"]["settled"], 2);
        let status = folder.run(&["status", "--json"]).ok().json();
        assert_eq!(
            (&status["published"], &status["lanes_leased"]),
            (&Value::from(2), &Value::from(0))
        );
    }
}

#[test]
fn a_second_signal_ends_it_at_once() {
    let folder = Folder::with_store();
    let body = "x".repeat(1 << 20);
    folder.feed(&["send", "--topic", "t", "-"], body.as_bytes()).ok();
    // Standard output is never read, so the pipe fills and the publish stays in flight.
    let mut command = folder.command(&[
        "relay",
        "--to",
        "stdout:",
        "--cancel-after",
        "1h",
        "--lease",
        "2h",
        "--publish-timeout",
        "1h",
    ]);
    let (reader, writer) = std::io::pipe().unwrap();
    command.stdout(writer).stderr(std::process::Stdio::piped());
    let mut child = command.spawn().unwrap();
    drop(command);
    until("a publish is in flight", || rustix::io::ioctl_fionread(&reader).unwrap() > 0);
    let pid = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process(pid, Signal::TERM).unwrap();
    let mut err = std::io::BufReader::new(child.stderr.take().unwrap());
    let mut line = String::new();
    while !line.contains("a second signal") {
        line.clear();
        assert!(
            std::io::BufRead::read_line(&mut err, &mut line).unwrap() > 0,
            "it ended too early"
        );
    }
    assert!(child.try_wait().unwrap().is_none(), "it did not wait for what is in flight");
    let mut status = None;
    until("it has ended", || {
        // Repeat the signal, because one that follows the first too soon is ignored.
        rustix::process::kill_process(pid, Signal::TERM).unwrap();
        status = child.try_wait().unwrap();
        status.is_some()
    });
    assert_eq!(status.unwrap().code(), Some(143));
    drop(reader);
}

#[test]
fn immediately_repeated_signal_counts_once() {
    let folder = Folder::with_store();
    let relay = folder.start(&["relay", "--to", "file:out.jsonl", "--json"]);
    until("it has begun", || relay.err().contains("the relay starts"));
    for _ in 0..10 {
        relay.signal(Signal::TERM);
    }
    assert_eq!(relay.wait().ok().json()["end"], "stopped");
}

#[test]
fn stdout_target_moves_the_result_to_stderr() {
    let folder = Folder::with_store();
    folder.run(&["send", "--topic", "t", "--id", "one", "body"]).ok();
    let output = folder.run(&["relay", "--once", "--to", "stdout:", "--json"]).ok();
    assert_eq!(output.json()["id"], "one");
    assert!(output.err.contains("\"end\":\"drained\""), "{output:?}");
}

#[test]
fn it_ends_once_nobody_reads_its_standard_output_any_more() {
    let folder = Folder::with_store();
    let (reader, writer) = std::io::pipe().unwrap();
    let mut command = folder.command(&["relay", "--to", "stdout:"]);
    let mut child = command.stdout(writer).stderr(std::process::Stdio::null()).spawn().unwrap();
    drop(command);
    folder.run(&["send", "--topic", "t", "--id", "first", "x"]).ok();
    let mut line = String::new();
    std::io::BufRead::read_line(&mut std::io::BufReader::new(reader), &mut line).unwrap();
    assert!(line.contains("first"), "{line}");
    let mut ended = None;
    until("it ends", || {
        ended = child.try_wait().unwrap();
        ended.is_some()
    });
    assert_eq!(ended.and_then(|status| status.code()), Some(0));
    folder.run(&["send", "--topic", "t", "--id", "second", "x"]).ok();
    assert_eq!(folder.run(&["status", "--json"]).ok().json()["pending"], 1);
}

#[cfg(feature = "nats")]
#[test]
fn it_gives_up_after_max_wait_with_its_own_code_and_loses_nothing() {
    let folder = Folder::with_store();
    folder.run(&["send", "--topic", "t", "body"]).ok();
    // A closed port.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let to = format!("nats://u:secret@{}/S", listener.local_addr().unwrap());
    drop(listener);
    let output = folder.run(&["relay", "--once", "--max-wait", "1s", "--to", &to, "--json"]);
    assert_eq!((output.code, &output.json()["end"]), (4, &Value::from("gave_up")), "{output:?}");
    assert!(output.err.contains("target unavailable"), "{output:?}");
    assert!(!format!("{output:?}").contains("secret"), "{output:?}");
    assert_eq!(folder.run(&["status", "--json"]).ok().json()["pending"], 1);
}

#[test]
fn a_database_that_is_down_at_the_start_does_not_end_it_and_no_password_is_logged() {
    let folder = Folder::new();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let store = format!("postgres://u:secret@{}/d", listener.local_addr().unwrap());
    drop(listener);
    let mut relay = folder.start(&["relay", "--store", &store, "--to", "file:out.jsonl"]);
    until("it has tried twice", || relay.err().matches("not ready").count() >= 2);
    assert!(relay.is_running());
    relay.signal(Signal::TERM);
    let output = relay.wait().ok();
    assert!(!format!("{output:?}").contains("secret"), "{output:?}");

    let wait = ["relay", "--once", "--max-wait", "500ms", "--store", &store, "--to", "file:o"];
    assert_eq!(folder.run(&wait).code, 4);
}

#[test]
fn logs_are_json_where_that_is_asked_for_and_carry_no_body() {
    let folder = Folder::with_store();
    folder
        .database()
        .execute_batch(
            "INSERT INTO sendoff_outbox (id, source, topic, headers, body)
                  VALUES ('odd', 'shop', 't', '{\"n\": [3]}', 'the-payload')",
        )
        .unwrap();
    let output = folder.run(&["relay", "--once", "--to", "file:out.jsonl", "--log-format", "json"]);
    assert_eq!(output.code, 3);
    let lines: Vec<Value> = output.err.lines().map(|l| serde_json::from_str(l).unwrap()).collect();
    let event = lines.iter().find(|line| line["reason"] == "undecodable").unwrap();
    assert!(event["seq"].is_i64(), "{event}");
    assert!(!output.err.contains("the-payload"), "{output:?}");
}

#[test]
fn a_file_that_another_relay_writes_is_refused() {
    let folder = Folder::with_store();
    let relay = folder.start(&["relay", "--to", "file:out.jsonl"]);
    until("it has begun", || relay.err().contains("the relay starts"));
    let output = folder.run(&["relay", "--once", "--to", "file:out.jsonl", "--json"]);
    assert_eq!((output.code, &output.error()["kind"]), (1, &Value::from("locked")), "{output:?}");
    relay.signal(Signal::TERM);
    relay.wait().ok();
}

#[test]
fn a_killed_relay_is_followed_by_another_that_repeats_only_under_the_same_id() {
    let folder = Folder::with_store();
    let lines = "x\n".repeat(3_000);
    let relay = folder.start(&["relay", "--to", "file:out.jsonl"]);
    let send = ["send", "--topic", "t", "--lines", "--per-transaction", "10"];
    let sender = std::thread::scope(|scope| {
        let sender = scope.spawn(|| folder.feed(&send, lines.as_bytes()));
        until("some have arrived", || {
            std::fs::read_to_string(folder.path("out.jsonl"))
                .is_ok_and(|text| text.lines().count() > 100)
        });
        relay.signal(Signal::KILL);
        sender.join().unwrap()
    });
    sender.ok();
    assert_eq!(relay.wait().code, 137);
    folder.run(&["relay", "--once", "--to", "file:out.jsonl"]).ok();
    let ids: std::collections::HashSet<String> =
        folder.deliveries("out.jsonl").iter().map(|line| line["id"].to_string()).collect();
    assert_eq!(ids.len(), 3_000);
}

#[cfg(feature = "nats")]
#[test]
fn a_stop_ends_in_time_beside_a_backlog_that_the_target_does_not_take() {
    let folder = Folder::with_store();
    let lines = "a message\n".repeat(20_000);
    let send = ["send", "--topic", "t", "--lines"];
    folder.feed(&send, lines.as_bytes()).ok();
    // Nothing listens there.
    let relay = folder.start(&[
        "relay",
        "--to",
        "nats://127.0.0.1:1/ORDERS",
        "--json",
        "--cancel-after",
        "10m",
    ]);
    until("it has tried", || relay.err().contains("127.0.0.1:1"));
    until("it has read ahead", || folder.run(&["status", "--json"]).ok().json()["relays"] == 1);
    let asked = std::time::Instant::now();
    relay.signal(Signal::TERM);
    let output = relay.wait().ok();
    assert!(asked.elapsed() < super::folder::TIMEOUT, "it waited for --cancel-after");
    assert_eq!(output.json()["tally"]["settled"], 0);
    let status = folder.run(&["status", "--json"]).ok().json();
    assert_eq!((&status["pending"], &status["retrying"]), (&20_000.into(), &0.into()), "{status}");
}

#[test]
fn drain_ends_while_another_relay_holds_every_lane() {
    let folder = Folder::with_store();
    let other = folder.start(&["relay", "--to", "file:out.jsonl"]);
    folder.run(&["send", "--topic", "t", "one"]).ok();
    let path = folder.path("out.jsonl");
    until("it has left", || std::fs::read(&path).is_ok_and(|bytes| !bytes.is_empty()));
    let output = folder.run(&["relay", "--once", "--to", "file:other.jsonl", "--max-wait", "30s"]);
    assert_eq!(output.code, 0, "{}", output.err);
    drop(other);
}
