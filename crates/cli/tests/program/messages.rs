//! `messages` and `show`, beside a relay that publishes to a webhook.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};

use sendoff_conformance::cases::scaled;
use sendoff_conformance::servers::{Postgres, PostgresConfig, fresh_database};
use serde_json::{Value, json};

use crate::program::folder::{Folder, Process, RunOutput, until};
use crate::program::mysql::Shop;
use crate::program::stores::{on_each, on_each_with_retention};

/// A webhook that fails every body that starts with `bad`.
#[derive(Default)]
struct Receiver {
    requests: Mutex<Vec<String>>,
    /// While this is locked, no request gets a response.
    gate: Mutex<()>,
}

impl Receiver {
    /// Starts one, and a relay that leaves a failed message alone for ten minutes.
    fn with_relay(folder: &Folder) -> (Arc<Self>, Process) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let receiver = Arc::new(Self::default());
        let shared = Arc::clone(&receiver);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let receiver = Arc::clone(&shared);
                std::thread::spawn(move || receiver.respond(stream));
            }
        });
        let relay = "relay --backoff-first 10m --backoff-max 10m --lease 3m --publish-timeout 1m";
        (receiver, folder.start(&relay.split(' ').chain(["--to", &url]).collect::<Vec<_>>()))
    }

    fn respond(&self, stream: TcpStream) -> Option<()> {
        let (mut reader, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            reader.read_line(&mut head).ok().filter(|read| *read > 0)?;
        }
        let length = head.split_once("content-length: ")?.1.lines().next()?.parse().ok()?;
        let mut body = String::new();
        reader.by_ref().take(length).read_to_string(&mut body).ok()?;
        let body = body.trim_matches('"');
        self.requests.lock().unwrap().push(body.to_owned());
        drop(self.gate.lock());
        let status = if body.starts_with("bad") { 500 } else { 200 };
        let head = format!("HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: 16\r\n\r\n");
        reader.get_mut().write_all((head + "unknown currency").as_bytes()).ok()
    }

    #[track_caller]
    fn has_received(&self, expected: &[&str]) {
        until("the requests arrive", || self.requests.lock().unwrap().len() >= expected.len());
        assert_eq!(*self.requests.lock().unwrap(), expected);
    }
}

/// Runs a command whose arguments have no spaces.
fn run(folder: &Folder, line: &str) -> RunOutput {
    folder.run(&line.split(' ').collect::<Vec<_>>())
}

fn ask(folder: &Folder, line: &str) -> Value {
    run(folder, &format!("{line} --json")).ok().json()
}

fn listed(folder: &Folder, filter: &str) -> Vec<String> {
    let page = ask(folder, format!("messages list {filter}").trim());
    let messages = page["messages"].as_array().unwrap().iter();
    messages.map(|message| message["id"].as_str().unwrap().to_owned()).collect()
}

/// Sends messages with one key. Each has its id as its body.
fn send(folder: &Folder, ids: &[&str]) {
    for id in ids {
        run(folder, &format!("send --topic orders.eu --key ada --id {id} {id}")).ok();
    }
}

fn unblocks_a_key(folder: &Folder, send: impl Fn(&[&str])) {
    send(&["bad-1", "a", "bad-2", "b"]);
    let (receiver, _relay) = Receiver::with_relay(folder);
    let counts = json!([
        { "topic": "orders.eu", "state": "retrying", "messages": 1 },
        { "topic": "orders.eu", "state": "held", "messages": 3 },
    ]);
    until("the key is held", || ask(folder, "messages count")["groups"] == counts);
    assert_eq!(listed(folder, "--topic orders.* --error 500"), ["bad-1"]);
    assert!(listed(folder, "--error currency").is_empty(), "responses are private");

    assert_eq!(ask(folder, "messages retry bad-1")["changed"], 1);
    let mut shown = Value::Null;
    until("it fails again", || {
        shown = ask(folder, "show bad-1")["messages"][0].take();
        shown["attempts"] == 2
    });
    assert_eq!(shown["failures"].as_array().unwrap().len(), 2, "{shown}");
    assert_eq!((&shown["waiting_cause"], &shown["held"]), (&json!("backoff"), &json!(3)));
    assert!(!shown.to_string().contains("currency"), "{shown}");
    assert!(run(folder, "show bad-1 --bodies").ok().out.contains("response unknown currency\n"));

    let quarantined = ask(folder, "messages quarantine bad-1");
    assert_eq!((&quarantined["changed"], &quarantined["released"]), (&json!(1), &json!(3)));
    until("the next one fails", || listed(folder, "--state retrying --error 500") == ["bad-2"]);
    // The message behind it becomes the key's first, and must not be taken for a match.
    let discarded = run(folder, "messages discard --state retrying --yes").ok();
    assert_eq!(discarded.out, "discarded 1 message, released 1 held one\n");
    assert!(discarded.err.contains("messages_deleted") && discarded.err.contains("bad-2"));
    receiver.has_received(&["bad-1", "bad-1", "a", "bad-2", "b"]);
    assert_eq!(ask(folder, "quarantine discard --reason operator")["messages"], 1);
}

#[test]
fn a_key_continues_once_its_failing_message_is_removed() {
    let test = |folder: &Folder| unblocks_a_key(folder, |ids| send(folder, ids));
    // The quick run leaves SQLite and PostgreSQL to the tests below.
    if scaled(false, true) { on_each(test) } else { test(&Shop::migrated().folder) }
}

#[test]
fn a_key_continues_in_wal_mode() {
    let settings = vec![("wal_level".to_owned(), "logical".to_owned())];
    let server =
        Postgres::start_with(PostgresConfig { settings, ..PostgresConfig::default() }).unwrap();
    let folder = Folder::new();
    folder.write("sendoff.toml", format!("store = '{}'\nrelay.mode = 'wal'", server.url()));
    run(&folder, "wal init").ok();
    unblocks_a_key(&folder, |ids| {
        let emit = |id| {
            format!(
                "SELECT sendoff.emit('orders.eu', key => 'ada', id => '{id}', body => '\"{id}\"');"
            )
        };
        server.execute("postgres", &ids.iter().map(emit).collect::<String>()).unwrap();
    });
    let unknown = run(&folder, "show never-waited");
    assert!(unknown.code == 6 && unknown.err.contains("still in the slot"), "{unknown:?}");
}

#[cfg(feature = "dynamodb")]
#[test]
fn on_dynamodb_a_failing_message_shows_what_it_holds_and_no_command_that_would_be_refused() {
    let (folder, aws) = (Folder::new(), sendoff_conformance::servers::Calls::start().unwrap());
    let url = format!("dynamodb://{}/outbox?endpoint={}", aws.region(), aws.url());
    folder.write("sendoff.toml", format!("store = '{url}'\nsource = 'shop'\nrelay.poll = '5s'"));
    run(&folder, "migrate").ok();
    send(&folder, &["bad", "a"]);
    let (_receiver, _relay) = Receiver::with_relay(&folder);
    let mut shown = String::new();
    until("it fails", || {
        shown = run(&folder, "show bad").ok().out;
        shown.contains("retrying")
    });
    assert!(shown.contains("holds    1 ") && !shown.contains("sendoff messages"), "{shown}");
}

#[test]
fn a_message_in_flight_is_reported_and_kept() {
    let folder = Folder::with_store();
    let (receiver, _relay) = Receiver::with_relay(&folder);
    let gate = receiver.gate.lock().unwrap();
    send(&folder, &["bad", "a"]);
    receiver.has_received(&["bad"]);
    let busy = run(&folder, "messages discard bad --yes --wait 300ms");
    assert!(busy.code == 9 && busy.out.contains("0 messages; 1 is in flight"), "{busy:?}");
    assert!(!busy.err.contains("messages_deleted") && !busy.out.contains("version"), "{busy:?}");
    drop(gate);
    let hint = busy.out.split_once("next: `sendoff ").unwrap().1.trim_end_matches(['`', '\n']);
    assert_eq!(ask(&folder, hint)["changed"], 1);
    receiver.has_received(&["bad", "a"]);
}

#[test]
fn a_retry_keeps_the_due_time_of_a_message_that_would_wait() {
    on_each(|folder| {
        send(folder, &["bad"]);
        let (_receiver, _relay) = Receiver::with_relay(folder);
        until("it fails", || listed(folder, "--state retrying") == ["bad"]);
        run(folder, "pause --topic p.>").ok();
        for (id, flags) in [("paused", "p.z --key bob"), ("held", "mail --key ada")] {
            run(folder, &format!("send --id {id} --at +1h --topic {flags} x")).ok();
            let retry = run(folder, &format!("messages retry {id} --json"));
            assert_eq!((retry.code, &retry.json()["messages"][0]["outcome"]), (8, &json!(id)));
        }
        let broad = run(folder, "messages retry --topic mail --yes").ok().out;
        assert!(broad.contains("--state delayed") && !broad.contains("quarantined"), "{broad}");

        run(folder, "pause --target default").ok();
        run(folder, "send --id free --at +1h --topic mail --key cy x").ok();
        let early = run(folder, "messages retry --state delayed --yes").ok().out;
        assert!(early.contains("retried 1 message; 2 skipped; a target is paused"), "{early}");
        assert_eq!(listed(folder, "--state delayed"), ["paused", "held"]);
    });
}

fn others_flow_past_a_failing_message(folder: &Folder, backdate: impl Fn()) {
    send(folder, &["bad"]);
    backdate();
    let (receiver, _relay) = Receiver::with_relay(folder);
    until("it fails", || listed(folder, "--state retrying") == ["bad"]);

    let gate = receiver.gate.lock().unwrap();
    run(folder, "send --topic mail --key bob --id good good").ok();
    backdate();
    receiver.has_received(&["bad", "good"]);
    assert_eq!(ask(folder, "status")["stall"]["cause"], "publish");
    assert_eq!(ask(folder, "show good")["messages"][0]["waiting_cause"], "relay");
    drop(gate);
    until("it is published", || listed(folder, "") == ["bad"]);
    let status = ask(folder, "status");
    assert_eq!((&status["stall"], &status["health"]["cause"]), (&Value::Null, &json!("lagging")));
    assert_eq!(run(folder, "doctor --json").json()["stall"], Value::Null);
}

#[test]
fn a_failing_message_is_no_stall_while_others_are_published() {
    let backdate = "UPDATE sendoff_outbox SET created_at = created_at - 3600000000; \
                    UPDATE sendoff_message_key SET sent_at = sent_at - 3600000000";
    let folder = Folder::with_store();
    others_flow_past_a_failing_message(&folder, || {
        folder.database().execute_batch(backdate).unwrap();
    });
    // Each store waits four seconds for progress, so the quick run has only SQLite.
    if scaled(true, false) {
        return;
    }
    let shop = Shop::migrated();
    others_flow_past_a_failing_message(&shop.folder, || drop(shop.sql(backdate)));

    let (folder, url) = (Folder::new(), fresh_database().unwrap());
    folder.write("sendoff.toml", format!("store = '{url}'"));
    run(&folder, "migrate").ok();
    others_flow_past_a_failing_message(&folder, || {
        let backdate = "UPDATE sendoff.outbox SET created_at = now() - interval '1 hour'; \
                        UPDATE sendoff.message_key SET sent_at = now() - interval '1 hour'";
        let mut psql = Command::new(Postgres::psql().unwrap());
        assert!(psql.args(["-Xq", "-c", backdate, &url]).status().unwrap().success());
    });
}

#[test]
fn an_action_changes_only_what_was_confirmed() {
    let folder = Folder::with_store();
    let remind = |count| {
        let lines = "x\n".repeat(count);
        folder.feed(&["send", "--topic", "mail", "--at", "+1h", "--lines"], lines.as_bytes()).ok();
    };
    let delayed = || ask(&folder, "status")["delayed"].take();
    remind(1_030);
    send(&folder, &["now"]);
    assert_eq!(ask(&folder, "messages retry --topic mail --yes")["changed"], 0);
    let unconfirmed = run(&folder, "messages cancel --topic mail");
    assert!(unconfirmed.code == 2 && unconfirmed.err.contains("--yes"), "{unconfirmed:?}");
    let preview = run(&folder, "messages cancel --topic mail --dry-run").ok().out;
    assert!(preview.contains("would cancel 1,030 messages\n"), "{preview}");
    assert_eq!(delayed(), 1_030);

    remind(2);
    let flags = preview.split_once("replace --dry-run with ").unwrap().1.trim();
    let command = format!("messages cancel --topic mail {flags}");
    let part = run(&folder, &format!("{command} --limit 1025 --json"));
    let (code, part) = (part.code, part.json());
    assert_eq!((code, &part["changed"], &part["left"]), (4, &json!(1_025), &json!(5)), "{part}");
    let rest = format!("{command} --after {}", part["next_after"].as_str().unwrap());
    assert_eq!(ask(&folder, &rest)["changed"], 5);
    assert_eq!(delayed(), 2);

    for (line, code) in [
        ("messages cancel now --yes", 8),
        ("messages discard never --yes", 6),
        ("messages discard --seq 1 --yes", 6),
        ("messages discard now", 2),
        ("messages discard --yes", 2),
        ("messages discard --error= --yes", 2),
        ("messages discard --state published --yes", 2),
        ("messages list --state stuck", 2),
        ("messages list --layout messaging", 2),
    ] {
        assert_eq!(run(&folder, line).code, code, "{line}");
    }
    assert_eq!(listed(&folder, "--state ready"), ["now"]);
}

/// Runs a command on a pseudo-terminal, calls `meanwhile` once it has listed what it would change,
/// and types `answer`.
pub(super) fn confirm(
    folder: &Folder,
    line: &str,
    answer: &str,
    meanwhile: impl Fn(),
) -> RunOutput {
    let (process, mut keyboard) = Process::spawn_with_input(folder.at_terminal(line));
    until("it asks", || process.out().contains("would "));
    meanwhile();
    keyboard.write_all(answer.as_bytes()).unwrap();
    process.wait()
}

#[test]
fn at_a_terminal_only_a_yes_discards_and_only_what_was_listed() {
    let folder = Folder::with_store();
    send(&folder, &["first"]);
    // The last one is Ctrl-D.
    for answer in ["\n", "no\n", "\x04"] {
        let declined = confirm(&folder, "messages discard first", answer, || {});
        assert!(declined.code == 4 && declined.out.contains("Continue? [y/N]"), "{declined:?}");
    }
    assert_eq!(listed(&folder, ""), ["first"]);
    let late = || send(&folder, &["late"]);
    let agreed = confirm(&folder, "messages discard --key ada", "Y\n", late).ok();
    assert!(agreed.out.contains("discarded 1 message"), "{agreed:?}");
    assert_eq!(listed(&folder, ""), ["late"]);
}

#[test]
fn at_a_terminal_a_discard_skips_what_was_requeued_meanwhile() {
    for discard in ["messages discard --state quarantined", "quarantine discard --all"] {
        let folder = Folder::with_store();
        send(&folder, &["first"]);
        run(&folder, "messages quarantine first").ok();

        let requeue = || drop(run(&folder, "messages retry first").ok());
        let agreed = confirm(&folder, discard, "y\n", requeue);

        assert!(agreed.out.contains("discarded 0 messages"), "{agreed:?}");
        assert_eq!(listed(&folder, ""), ["first"]);
    }
}

#[test]
fn at_a_terminal_a_discard_spares_a_delivery_that_was_requeued_meanwhile() {
    let folder = Folder::with_store();
    let insert = "INSERT INTO sendoff_inbox_quarantine
            (consumer, source, id, topic, headers, body, reason, error, attempts, quarantined_at)
        VALUES ('billing', 'shop', 'first', 't', '{}', x'', 'permanent', 'refused', 1, 0)";
    folder.database().execute(insert, []).unwrap();

    let requeue = || drop(run(&folder, "quarantine requeue --inbox --all").ok());
    let agreed = confirm(&folder, "quarantine discard --inbox --all", "y\n", requeue);

    assert!(agreed.out.contains("nothing was discarded"), "{agreed:?}");
    assert!(run(&folder, "quarantine list --inbox").ok().out.contains("first"));
}

#[test]
fn published_messages_are_listed_and_resent_by_key() {
    on_each_with_retention(|folder| {
        run(folder, "retention --keep 1h").ok();
        send(folder, &["a", "b"]);
        run(folder, "send --topic orders.eu --key bob --id c c").ok();
        run(folder, "relay --once --to file:out.jsonl").ok();
        let first = ask(folder, "messages list --state published --key ada --limit 1");
        assert_eq!(first["messages"][0]["id"], "b");
        let after = first["next_after"].as_str().unwrap();
        assert_eq!(listed(folder, &format!("--state published --key ada --after {after}")), ["a"]);
        let shown = run(folder, "show c").ok().out;
        assert!(shown.contains("published at") && !shown.contains("discarded"), "{shown}");
        for line in ["show c", "tail --json"] {
            assert_eq!(run(folder, &format!("messages {line}")).ok().out, run(folder, line).out);
        }
        run(folder, "messages resend --key ada --yes").ok();
        assert_eq!(listed(folder, ""), ["a", "b"]);
    });
}
