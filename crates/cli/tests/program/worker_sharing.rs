//! Workers and relays on one outbox.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use sendoff_conformance::servers::{Postgres, PostgresConfig};
use serde_json::{Value, json};

use crate::program::folder::{Folder, until};
use crate::program::stores::on_each;
use crate::program::worker::{Application, await_counts, configure, run, send};

#[test]
fn no_relay_takes_a_message_from_a_stopped_subscriber() {
    on_each(|folder| {
        configure(folder, "");
        Application::start(folder).stop();
        send(folder, "a1 a2");
        let locks =
            folder.run(&["relay", "--once", "--mode", "row-locks", "--to", "file:out.jsonl"]);
        assert!(locks.code != 0 && locks.err.contains("it has subscribers"), "{locks:?}");
        assert_eq!(folder.arrived("orders.placed").len(), 2);

        // Nor does the worker take one from the stopped relay.
        send(folder, "a3");
        let mut application = Application::start(folder);
        assert_eq!([(); 3].map(|()| application.answer("applied")), ["a1", "a2", "a3"]);
        let _relay = folder.start(&["relay", "--to", "file:out.jsonl"]);
        await_counts(folder, &[("pending", 0), ("held", 0)]);
        assert_eq!(folder.deliveries("out.jsonl").len(), 3);
    });
}

#[test]
fn a_running_row_lock_relay_gives_way_to_a_new_subscriber() {
    on_each(|folder| {
        configure(folder, "[relay]\npublish_timeout = '1s'");
        let relay = folder.start(&["relay", "--mode", "row-locks", "--to", "file:out.jsonl"]);
        send(folder, "a1");
        await_counts(folder, &[("pending", 0)]);
        Application::start(folder).stop();
        send(folder, "a2");
        until("the relay says why it waits", || relay.err().contains("it has subscribers"));
        assert_eq!(Application::start(folder).answer("applied"), "a2");
    });
}

#[test]
fn a_silent_target_stops_no_subscriber() {
    let target = TcpListener::bind("127.0.0.1:0").unwrap();
    on_each(|folder| {
        configure(folder, "");
        let relay =
            folder.start(&["relay", "--to", &format!("http://{}/", target.local_addr().unwrap())]);
        until("the relay has a lease", || run(folder, "status")["relays"] == 1);
        let mut application = Application::start(folder);
        for id in ["a1", "a2", "a3"] {
            send(folder, id);
            assert_eq!(application.answer("applied"), id);
        }
        assert!(run(folder, "messages list").to_string().contains("a1"), "{}", relay.err());
    });
}

#[test]
fn emitted_messages_reach_subscribers_through_a_wal_relay() {
    let settings = vec![("wal_level".to_owned(), "logical".to_owned())];
    let server =
        Postgres::start_with(PostgresConfig { settings, ..PostgresConfig::default() }).unwrap();
    let folder = Folder::new();
    folder.write("sendoff.toml", format!("store = '{}'", server.url()));
    run(&folder, "migrate");
    run(&folder, "wal init");
    let _relay = folder.start(&["relay", "--mode", "wal", "--to", "file:out.jsonl"]);
    let has_published =
        |id| std::fs::read_to_string(folder.path("out.jsonl")).is_ok_and(|out| out.contains(id));
    folder.sql("SELECT sendoff_emit('orders.placed', id => 'before')");
    until("the relay reads the slot", || has_published("before"));
    let mut application = Application::start(&folder);
    folder.sql("SELECT sendoff_emit('orders.placed', id => 'after')");
    assert_eq!(application.answer("applied"), "after");
    until("the target has it too", || has_published("after"));
}

/// Starts a worker whose subscriber takes these topics, and sends a message to each of `sent`.
fn deploy(folder: &Folder, topics: &[&str], sent: &[&str]) {
    let mut application = Application::start_with(folder, &json!({ "topics": topics }));

    for topic in sent {
        run(folder, &format!("send --topic {topic} a-body"));
        if topics.contains(topic) {
            assert_eq!(application.handle("applied")["topic"], *topic);
        }
    }

    await_counts(folder, &[("pending", 0), ("held", 0), ("quarantined", 0)]);
    application.stop();
}

fn published_topics(folder: &Folder) -> Vec<String> {
    let deliveries = folder.deliveries("out.jsonl");
    Vec::from_iter(deliveries.iter().map(|one| one["topic"].as_str().unwrap().to_owned()))
}

#[test]
fn a_new_subscriber_shares_only_the_topics_that_went_to_the_workers_target() {
    on_each(|folder| {
        configure(folder, "to = 'file:out.jsonl'");
        deploy(folder, &["mail"], &["mail", "orders"]);
        deploy(folder, &["mail", "orders", "jobs"], &["jobs", "orders"]);
        assert_eq!(published_topics(folder), ["orders", "orders"]);
        assert!(folder.run(&["subscribers"]).ok().out.contains("takes them: orders\n"));

        run(folder, "subscribers remove sendoff.published");
        deploy(folder, &["orders"], &["orders"]);
        assert_eq!(published_topics(folder), ["orders", "orders"]);
    });
}

#[test]
fn a_new_subscriber_shares_its_topics_with_a_target_that_has_no_records() {
    let folder = Folder::with_store();
    configure(&folder, "to = 'file:out.jsonl'");
    deploy(&folder, &["mail"], &[]);
    folder.sql("DELETE FROM sendoff_outbox_subscriber WHERE topic = '$sendoff.recorded'");

    deploy(&folder, &["mail", "orders"], &["mail", "orders"]);
    assert_eq!(published_topics(&folder), ["orders"]);
}

#[test]
fn a_look_at_the_outbox_through_stdout_takes_nothing_from_a_running_relay() {
    on_each(|folder| {
        configure(folder, "");
        let _relay = folder.start(&["relay", "--to", "file:out.jsonl"]);
        until("the relay has a lease", || run(folder, "status")["relays"] == 1);

        let look = folder.run(&["relay", "--to", "stdout:", "--once"]);
        assert!(look.code != 0 && look.err.contains("other targets: file:out.jsonl"), "{look:?}");
    });
}

#[test]
fn a_relay_that_stands_by_shows_in_the_status_and_does_not_run_once() {
    on_each(|folder| {
        configure(folder, "");
        let _relay = folder.start(&["relay", "--to", "file:out.jsonl"]);
        until("the relay has a lease", || run(folder, "status")["relays"] == 1);

        let other = ["relay", "--to", "http://127.0.0.1:1/"];
        let once = folder.run(&[&other[..], &["--once"]].concat());
        assert!(once.code != 0 && once.err.contains("other targets: file:out.jsonl"), "{once:?}");

        let _standby = folder.start(&other);
        until("the status names the refusal", || health(folder)["cause"] == "targets_differ");
        assert!(folder.run(&["doctor"]).out.contains("other targets: file:out.jsonl"));
    });
}

fn health(folder: &Folder) -> Value {
    folder.run(&["status", "--json"]).json()["health"].clone()
}

#[test]
fn a_new_subscriber_does_not_take_the_messages_that_wait_for_the_workers_target() {
    on_each(|folder| {
        configure(folder, "to = 'http://127.0.0.1:1/'");
        let old = Application::start_with(folder, &json!({ "topics": ["mail"] }));
        run(folder, "send --topic orders a-body");
        until("the target is down", || health(folder)["cause"] == "target");
        old.stop();

        configure(folder, "to = 'file:out.jsonl'");
        let mut new = Application::start_with(folder, &json!({ "topics": ["orders"] }));
        new.answer("applied");

        await_counts(folder, &[("pending", 0), ("held", 0), ("quarantined", 0)]);
        assert_eq!(published_topics(folder), ["orders"]);
    });
}

#[test]
fn the_first_subscriber_shares_its_topics_with_the_target_of_a_relay_that_it_replaces() {
    on_each(|folder| {
        configure(folder, "to = 'file:out.jsonl'");
        run(folder, "send --topic orders a-body");
        folder.run(&["relay", "--once"]).ok();

        deploy(folder, &["orders"], &["orders"]);
        assert_eq!(published_topics(folder), ["orders", "orders"]);
    });
}

#[test]
fn the_first_subscriber_takes_no_message_from_a_relay_that_is_not_running() {
    on_each(|folder| {
        configure(folder, "");
        let publish = || drop(folder.run(&["relay", "--once", "--to", "file:out.jsonl"]).ok());
        send(folder, "a1");
        publish();

        let mut application = Application::start(folder);
        send(folder, "a2");
        assert_eq!(application.answer("applied"), "a2");
        application.stop();

        publish();
        assert_eq!(folder.deliveries("out.jsonl").len(), 2);
    });
}

/// The address of a webhook that answers every request with 404.
fn rejecting_webhook() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());

    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = BufReader::new(stream.try_clone().unwrap()).lines();
            request.find(|line| line.as_ref().is_ok_and(String::is_empty));
            drop(
                stream
                    .write_all(b"HTTP/1.1 404 \r\nconnection: close\r\ncontent-length: 0\r\n\r\n"),
            );
        }
    });
    url
}

#[test]
fn a_target_that_rejects_a_shared_topic_names_the_command_that_ends_the_sharing() {
    const CURE: &str = "subscribers remove sendoff.published";

    on_each(|folder| {
        configure(folder, "to = 'file:out.jsonl'");
        deploy(folder, &["mail"], &["orders"]);

        configure(folder, &format!("to = '{}'", rejecting_webhook()));
        let mut application = Application::start_with(folder, &json!({ "topics": ["orders"] }));
        run(folder, "send --topic orders a-body");
        application.answer("applied");
        until("the status names the cure", || health(folder).to_string().contains(CURE));

        run(folder, CURE);
        await_counts(folder, &[("pending", 0), ("held", 0), ("quarantined", 0)]);
    });
}

#[test]
fn the_status_says_that_a_shared_topic_waits_for_a_target_that_was_removed() {
    let folder = Folder::with_store();
    configure(&folder, "to = 'file:out.jsonl'");
    deploy(&folder, &["mail"], &["orders"]);

    configure(&folder, "");
    let mut application = Application::start_with(&folder, &json!({ "topics": ["orders"] }));
    run(&folder, "send --topic orders a-body");
    application.answer("applied");
    until("the status names the wait", || {
        health(&folder)["summary"] == "Messages wait for a target"
    });

    run(&folder, "subscribers remove sendoff.relay");
    await_counts(&folder, &[("pending", 0), ("held", 0), ("quarantined", 0)]);
}
