//! `doctor`: its exit codes, its findings on settings and targets, and that it changes nothing.

use rustix::process::Signal;
use sendoff_conformance::servers;
use serde_json::Value;

use crate::program::folder::{Folder, RunOutput, until};
use crate::program::stores::on_each;
use crate::program::worker::{Application, configure};

/// Returns a check's grade and finding.
fn grade(output: &RunOutput, check: &str) -> (String, String) {
    let findings = output.json()["findings"].clone();
    let found = findings.as_array().unwrap().iter().find(|finding| finding["check"] == check);
    let found = found.unwrap_or_else(|| panic!("no check {check}: {output:?}"));
    (found["grade"].as_str().unwrap().to_owned(), found["found"].as_str().unwrap().to_owned())
}

fn is(output: &RunOutput, check: &str, expected: &str) -> String {
    let (grade, found) = grade(output, check);
    assert_eq!(grade, expected, "{check}: {output:?}");
    found
}

#[test]
fn the_exit_code_is_that_of_the_worst_finding() {
    on_each(|folder| {
        let output = folder.run(&["doctor", "--json", "--to", "file:out.jsonl"]);
        assert_ne!(output.code, 0, "no relay runs: {output:?}");
        assert!(is(&output, "lanes", "warning").contains("0 workers or relays"));
        is(&output, "schema", "ok");
        is(&output, "relay-settings", "ok");
        is(&output, "target", "ok");
        assert!(!folder.path("out.jsonl").exists(), "it changes nothing");
        folder.run(&["send", "--topic", "t", "x"]).ok();
        let output = folder.run(&["doctor", "--json"]);
        assert_eq!(output.code, 11, "{output:?}");
        assert!(is(&output, "lanes", "failure").contains("1 message is due"));
        let text = folder.run(&["doctor"]);
        assert_eq!(text.code, 11, "{text:?}");
        assert!(text.out.contains("FAILURE  lanes") && text.out.contains("-> start"), "{text:?}");
    });
    let folder = Folder::with_store();
    let relay = folder.start(&["relay", "--to", "file:out.jsonl"]);
    let mut output = folder.run(&["doctor", "--json"]);
    until("the relay has its lane", || {
        output = folder.run(&["doctor", "--json"]);
        grade(&output, "lanes").0 == "ok"
    });
    assert_eq!(output.code, 0, "{output:?}");
    drop(relay);
}

#[test]
fn lanes_that_pass_to_another_process_are_no_fault() {
    on_each(|folder| {
        let status = || folder.run(&["status", "--json"]).json();
        let mut old = folder.start(&["relay", "--to", "stdout:"]);
        until("the first relay has every lane", || status()["lanes_leased"] == status()["lanes"]);

        for _deploy in 0..2 {
            let new = folder.start(&["relay", "--to", "stdout:"]);
            until("the new relay has joined", || status()["relays"] == 2);

            old.signal(Signal::TERM);
            old.wait().ok();
            is(&folder.run(&["doctor", "--json"]), "lanes", "ok");
            old = new;
        }
    });
}

#[test]
fn lanes_that_pass_to_a_spare_worker_are_no_fault() {
    on_each(|folder| {
        configure(folder, "");
        let status = || folder.run(&["status", "--json"]).json();
        let relay = folder.start(&["relay", "--to", "stdout:"]);
        until("the relay has every lane", || status()["lanes_leased"] == status()["lanes"]);

        // It has no target, so it leaves the lanes to the relay.
        let _billing = Application::start(folder);

        relay.signal(Signal::TERM);
        relay.wait().ok();
        is(&folder.run(&["doctor", "--json"]), "lanes", "ok");
    });
}

#[test]
fn missing_store_is_a_finding_and_unset_store_an_error() {
    let folder = Folder::new();
    let output = folder.run(&["doctor", "--json", "--store", "sqlite:nowhere.db"]);
    assert_eq!(output.code, 11, "{output:?}");
    is(&output, "reachable", "failure");
    let output =
        folder.run(&["doctor", "--json", "--store", "postgres://me:hush@127.0.0.1:1/shop"]);
    assert_eq!(output.code, 11, "{output:?}");
    is(&output, "reachable", "failure");
    assert!(!format!("{output:?}").contains("hush"));
    assert_eq!(folder.run(&["doctor"]).code, 2);
}

#[test]
fn weak_settings_of_sqlite_and_of_the_relay_are_named() {
    let folder = Folder::with_store();
    let output = folder.run_with(
        &["doctor", "--json"],
        &[("SENDOFF_SQLITE_SYNCHRONOUS", "normal"), ("SENDOFF_RELAY_PUBLISH_TIMEOUT", "20s")],
    );
    assert!(is(&output, "synchronous", "warning").contains("NORMAL"));
    assert!(is(&output, "relay-settings", "failure").contains("lease"), "{output:?}");
    folder.database().pragma_update(None, "journal_mode", "delete").unwrap();
    let output = folder.run(&["doctor", "--json"]);
    assert!(is(&output, "journal-mode", "warning").contains("delete"));
    folder.database().execute_batch("DROP INDEX sendoff_outbox_ready").unwrap();
    let output = folder.run(&["doctor", "--json"]);
    assert!(is(&output, "schema", "failure").contains("sendoff_outbox_ready"));
    folder.write("broken.db", "no database at all, and long enough to be told from one");
    let output = folder.run(&["doctor", "--json", "--store", "sqlite:broken.db"]);
    is(&output, "reachable", "failure");
}

#[test]
fn each_target_of_the_file_is_examined() {
    let folder = Folder::with_store();
    crate::program::routes::add_routes(&folder);
    let file = folder.read("sendoff.toml").replace("file:mail.jsonl", "file:nowhere/mail.jsonl");
    folder.write("sendoff.toml", file);
    let output = folder.run(&["doctor", "--json"]);
    assert_eq!(output.code, 11, "{output:?}");
    let findings = output.json()["findings"].clone();
    let of_targets: Vec<(String, String)> = (findings.as_array().unwrap().iter())
        .filter(|finding| finding["check"] == "target")
        .map(|finding| (finding["grade"].to_string(), finding["found"].to_string()))
        .collect();
    assert_eq!(of_targets.len(), 2, "{output:?}");
    assert!(of_targets[0].0.contains("ok") && of_targets[0].1.contains("`orders`"), "{output:?}");
    assert!(
        of_targets[1].0.contains("failure") && of_targets[1].1.contains("`mail`"),
        "{output:?}"
    );
}

#[cfg(feature = "nats")]
#[test]
fn stream_problems_are_reported() {
    let folder = Folder::with_store();
    let url = servers::nats().unwrap();
    let stream = format!("DOCTOR{}", std::process::id());
    let doctor = |target: &str| folder.run(&["doctor", "--json", "--to", target]);
    let target = format!("{url}/{stream}");
    assert!(is(&doctor(&target), "stream", "failure").contains("no stream"));
    is(&doctor(&format!("{target}?create=true")), "stream", "ok");
    is(&doctor(&target), "stream", "failure");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let client = async_nats::connect(&url).await.unwrap();
        let context = async_nats::jetstream::new(client);
        let config = async_nats::jetstream::stream::Config {
            name: stream.clone(),
            subjects: vec![format!("{stream}.>")],
            storage: async_nats::jetstream::stream::StorageType::Memory,
            duplicate_window: std::time::Duration::from_secs(30),
            ..Default::default()
        };
        context.create_stream(config).await.unwrap();
    });
    let output = doctor(&target);
    is(&output, "subjects", "ok");
    // A 10 s lease plus up to 60 s of backoff.
    let window = is(&output, "duplicate-window", "warning");
    assert!(window.contains("30 s") && window.contains("70 s"), "{window}");
    assert!(is(&output, "storage", "warning").contains("memory"));
    let elsewhere = doctor(&format!("{target}?prefix=elsewhere"));
    assert!(is(&elsewhere, "subjects", "failure").contains("elsewhere.>"));
    let output = doctor(&format!("nats://me:hush@127.0.0.1:1/{stream}"));
    assert_eq!(output.code, 11, "{output:?}");
    is(&output, "target", "failure");
    assert!(!format!("{output:?}").contains("hush"));
    runtime.block_on(async {
        let client = async_nats::connect(&url).await.unwrap();
        async_nats::jetstream::new(client).delete_stream(&stream).await.unwrap();
    });
}

#[test]
fn a_webhook_that_is_down_or_unsigned_and_a_file_that_cannot_be_written_are_named() {
    let folder = Folder::with_store();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let target = format!("http://127.0.0.1:{port}/hook");
    let output = folder.run(&["doctor", "--json", "--to", &target]);
    is(&output, "target", "ok");
    assert!(is(&output, "webhook-secrets", "warning").contains("not signed"));
    is(&output, "encryption", "warning");
    let token = ("SENDOFF_WEBHOOK_BEARER_TOKEN", "token");
    is(&folder.run_with(&["doctor", "--json", "--to", &target], &[token]), "webhook-secrets", "ok");
    let secret = ("SENDOFF_WEBHOOK_SECRETS", "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw");
    let output = folder.run_with(&["doctor", "--json", "--to", &target], &[secret]);
    is(&output, "webhook-secrets", "ok");
    assert!(!format!("{output:?}").contains("MfKQ9r8"), "{output:?}");
    drop(listener);
    let output = folder.run(&["doctor", "--json", "--to", &target]);
    is(&output, "target", "failure");
    let output = folder.run(&["doctor", "--json", "--to", "file:/nowhere/at/all/out.jsonl"]);
    assert_eq!((output.code, Value::from("failure")), (11, output.json()["worst"].clone()));
    is(&output, "target", "failure");
}

#[cfg(feature = "nats")]
#[tokio::test(flavor = "multi_thread")]
async fn short_inbox_retention_is_a_finding_and_nothing_is_created() {
    let nats = servers::Nats::start().unwrap();
    let context = async_nats::jetstream::new(async_nats::connect(nats.url()).await.unwrap());
    let day = std::time::Duration::from_secs(86_400);
    let ever = std::time::Duration::ZERO;
    for (name, max_age) in [("WEEK", day * 7), ("MONTH", day * 30), ("EVER", ever)] {
        let config = async_nats::jetstream::stream::Config {
            name: name.to_owned(),
            subjects: vec![format!("{name}.>")],
            max_age,
            ..Default::default()
        };
        context.create_stream(config).await.unwrap();
    }
    let folder = Folder::with_store();
    let from = |stream: &str| format!("{}/{stream}", nats.url());
    let examine = |stream: &str| {
        folder.run(&["doctor", "--json", "--inbox-from", &from(stream), "--consumer", "billing"])
    };
    is(&examine("WEEK"), "inbox-retention", "ok");
    let output = examine("MONTH");
    assert_eq!(output.code, 11, "{output:?}");
    assert!(is(&output, "inbox-retention", "failure").contains("2592000 s"), "{output:?}");
    assert!(is(&examine("EVER"), "inbox-retention", "warning").contains("forever"));
    is(&examine("NONE"), "inbox-retention", "failure");
    folder.run(&["inbox", "retention", "--keep", "30d"]).ok();
    is(&examine("MONTH"), "inbox-retention", "ok");
    let stream = context.get_stream("MONTH").await.unwrap();
    assert!(stream.consumer_info("billing").await.is_err(), "an examination makes no durable");
    // The existing durable consumer delivers each message five times, a minute apart.
    let config = async_nats::jetstream::consumer::pull::Config {
        durable_name: Some("billing".to_owned()),
        max_deliver: 5,
        ack_wait: std::time::Duration::from_secs(60),
        ..Default::default()
    };
    let ever = context.get_stream("EVER").await.unwrap();
    ever.create_consumer(config).await.unwrap();
    assert!(is(&examine("EVER"), "inbox-retention", "ok").contains("300 s"));
}
