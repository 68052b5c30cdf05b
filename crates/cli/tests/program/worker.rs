//! `sendoff worker`, with the test as its application. The clients' tests cover the rest.

use std::io::Write;
use std::process::{ChildStdin, Command};
use std::time::Duration;

use sendoff_core::backend::Options;
use serde_json::{Value, json};

use crate::program::folder::{Folder, Process, until};
use crate::program::http::{exchange, log_in, text_with};
use crate::program::monitoring::listening_port;
use crate::program::serve::Server;
use crate::program::stores::on_each;

pub(crate) const TOKEN: &str = "a-read-only-token-of-the-tests";

pub(crate) fn start(changes: &Value) -> Value {
    let mut billing = json!({ "name": "billing", "topics": ["orders.>"], "timeout_ms": 60_000 });
    for (name, value) in changes.as_object().unwrap() {
        billing[name] = value.clone();
    }
    json!({ "type": "start", "protocol": 6, "concurrency": 1, "subscribers": [billing] })
}

pub(crate) struct Application {
    pub(crate) relay: Process,
    pub(crate) input: ChildStdin,
    lines_read: usize,
}

impl Application {
    pub(crate) fn start(folder: &Folder) -> Self {
        Self::start_with(folder, &json!({}))
    }

    /// Changes the options of its subscriber, or the `protocol`.
    pub(crate) fn start_with(folder: &Folder, changes: &Value) -> Self {
        let mut command = folder.command(&["worker", "--log-format", "json"]);
        command.env("SENDOFF_RELAY_LISTEN", "127.0.0.1:0");
        command.env("SENDOFF_ADMIN_READ_TOKENS", format!("on-call:{TOKEN}"));
        let mut application = Self::spawn(command, &start(changes));
        assert_eq!(application.read()["type"], "ready");
        application
    }

    pub(crate) fn spawn(command: Command, start: &Value) -> Self {
        let (relay, input) = Process::spawn_with_input(command);
        let mut application = Self { relay, input, lines_read: 0 };
        application.write(start);
        application
    }

    /// Skips the lines of other types.
    pub(crate) fn next(&mut self, kind: &str) -> Value {
        let mut lines = std::iter::repeat_with(|| self.read()).take(100);
        lines.find(|line| line["type"] == kind).unwrap()
    }

    pub(crate) fn stop(mut self) {
        self.write(&json!({ "type": "stop" }));
        drop(self.input);
        self.relay.wait().ok();
    }

    pub(crate) fn write(&mut self, line: &Value) {
        writeln!(self.input, "{line}").unwrap();
    }

    pub(crate) fn read(&mut self) -> Value {
        until("the relay writes a line", || self.relay.out().lines().count() > self.lines_read);
        self.lines_read += 1;
        serde_json::from_str(self.relay.out().lines().nth(self.lines_read - 1).unwrap()).unwrap()
    }

    /// Returns the lines that have arrived, without waiting for more.
    pub(crate) fn unread(&mut self) -> Vec<Value> {
        let output = self.relay.out();
        let lines = output.lines().skip(self.lines_read);
        let unread = Vec::from_iter(lines.map(|line| serde_json::from_str(line).unwrap()));

        self.lines_read += unread.len();
        unread
    }

    /// Answers the next delivery, and returns its message's id.
    pub(crate) fn answer(&mut self, outcome: &str) -> Value {
        self.handle(outcome)["id"].clone()
    }

    /// Answers the next delivery, and returns its message.
    pub(crate) fn handle(&mut self, outcome: &str) -> Value {
        let delivery = self.read();
        self.write(&json!({
            "type": "result", "id": delivery["id"], "outcome": outcome,
            "error": "no <amount>", "stack": "at <charge>", "detail": "no amount in\n<a-body> at pg://me:hunter2@db",
        }));
        delivery["messages"][0].clone()
    }
}

pub(crate) fn run(folder: &Folder, line: &str) -> Value {
    folder.run(&line.split(' ').chain(["--json"]).collect::<Vec<_>>()).ok().json()
}

/// Sends an order for each id, with its first letter as the key.
pub(crate) fn send(folder: &Folder, ids: &str) {
    for id in ids.split(' ') {
        run(
            folder,
            &format!(
                "send --source shop --topic orders.placed --key {} --id {id} a-body",
                &id[..1]
            ),
        );
    }
}

/// Waits until `status` has these counts.
pub(crate) fn await_counts(folder: &Folder, counts: &[(&str, u64)]) {
    until(&format!("the status has {counts:?}"), || {
        let status = folder.run(&["status", "--json"]).json();
        counts.iter().all(|(name, count)| status[name] == *count)
    });
}

/// Replaces every setting but the store.
pub(crate) fn configure(folder: &Folder, settings: &str) {
    folder.write("sendoff.toml", format!("store = '{}'\n{settings}", folder.store()));
}

#[test]
fn the_console_links_a_batch_to_its_deliveries() {
    let folder = Folder::with_store();
    let mut application = Application::start_with(&folder, &json!({ "backoff_first_ms": 600_000 }));
    folder.create("b", &["a1", "a2"], &[]);
    run(&folder, "send --source shop --topic orders.placed --header sendoff-batch=b --id a1 x");
    assert_eq!(application.answer("failed"), "a1");
    send(&folder, "a2");
    await_counts(&folder, &[("retrying", 1)]);
    let port = listening_port(&application.relay);
    let page = text_with(port, "/console/barriers?id=b", &log_in(port, TOKEN));
    for shown in ["Retrying", "no &lt;amount&gt;", "/messages?id=a1&amp;source="] {
        assert!(page.contains(shown), "{shown}: {page}");
    }
    assert!(!page.contains("/messages?id=a2"), "it has no header");
}

#[test]
fn a_replica_takes_the_address_over_from_one_that_stops() {
    let folder = Folder::with_store();
    let old = Application::start(&folder);
    let port = listening_port(&old.relay);

    let mut command = folder.command(&["worker", "--log-format", "json"]);
    command.env("SENDOFF_RELAY_LISTEN", format!("127.0.0.1:{port}"));
    let mut new = Application::spawn(command, &start(&json!({})));
    assert_eq!(new.read()["type"], "ready");
    until("it warns", || new.relay.err().contains("not_listening"));

    old.stop();
    assert_eq!(listening_port(&new.relay), port);
    assert!(text_with(port, "/metrics", "").contains("sendoff_"));
    new.stop();
}

#[test]
fn the_console_aborts_a_batchs_running_handler() {
    const OPERATOR: &str = "an-operators-token-of-the-tests";
    let folder = Folder::with_store();
    configure(&folder, &format!("admin.operator_tokens = 'operator:{OPERATOR}'"));
    let mut application = Application::start_with(&folder, &json!({}));

    folder.create("plain", &["p1"], &[]);
    folder.create("b", &["a1"], &[]);
    run(&folder, "send --source shop --topic orders.placed --header sendoff-batch=b --id a1 x");
    let delivery = application.next("deliver");

    let port = listening_port(&application.relay);
    let session = log_in(port, OPERATOR);
    let abort = "/console/confirm/abort-batch?id=b";
    assert!(!text_with(port, "/console/barriers?id=plain", &session).contains("Abort"));
    assert!(text_with(port, "/console/barriers?id=b", &session).contains(abort));

    let question = text_with(port, abort, &session);
    let (_, rest) = question.split_once(r#"name="csrf" value=""#).unwrap();
    let form = format!("csrf={}", rest.split('"').next().unwrap());
    let headers = format!("{session}content-type: application/x-www-form-urlencoded\r\n");
    let (head, _) = exchange(port, "POST", abort, &headers, form.as_bytes());

    assert!(head.contains("/console/barriers?id=b"), "{head}");
    assert_eq!(application.next("abort")["id"], delivery["id"]);
}

#[test]
fn at_a_terminal_it_explains_itself_in_plain_text() {
    let folder = Folder::with_store();
    let (worker, _keyboard) = Process::spawn_with_input(folder.at_terminal("worker"));

    let shown = worker.wait().out;
    assert!(
        shown.contains("an application starts this command") && !shown.contains('{'),
        "{shown}"
    );
}

#[test]
fn a_member_that_ends_after_its_batch_has_a_late_outcome_everywhere() {
    let folder = Folder::with_store();
    let mut application = Application::start(&folder);
    folder.create("b", &["a1"], &[]);
    run(&folder, "send --source shop --topic orders.placed --header sendoff-batch=b --id a1 x");
    application.answer("rejected");

    let results = || folder.run(&["barrier", "results", "b"]).ok().out;
    until("the member has failed", || results().contains("failed"));
    assert!(!results().contains("late"));

    run(&folder, "messages retry a1 --yes");
    application.answer("applied");
    until("its success shows", || results().contains("late: ok"));

    let served = Server::start(&folder, &[]).ok("GET", "/v1/barriers/b/results", "", 200);
    for member in [&served["members"][0], &run(&folder, "barrier results b")["members"][0]] {
        assert_eq!([&member["ok"], &member["late"]["ok"]], [false, true], "{member}");
    }

    let port = listening_port(&application.relay);
    let page = text_with(port, "/console/barriers?id=b", &log_in(port, TOKEN));
    assert!(page.contains("Late: ok"), "{page}");
}

#[test]
fn the_console_shows_the_subscriber_and_its_error_and_stack_as_text() {
    on_each(|folder| {
        let mut application = Application::start(folder);
        run(folder, "send --topic orders.placed --id a secret");
        assert_eq!(application.answer("rejected"), "a");
        until("it is quarantined", || run(folder, "status")["quarantined"] == 1);
        let port = listening_port(&application.relay);
        let page = text_with(port, "/console/messages?id=a", &log_in(port, TOKEN));
        for shown in ["Subscriber", "billing", "no &lt;amount&gt;", "at &lt;charge&gt;"] {
            assert!(page.contains(shown), "{shown}: {page}");
        }
        assert!(!page.contains("secret"));
        run(folder, "messages retry a --yes");
        assert_eq!(application.answer("applied"), "a");
    });
}

#[test]
fn any_text_passes_the_pipes() {
    on_each(|folder| {
        let (mut application, key) = (Application::start(folder), "a\u{85}\u{2028}\u{2029}z");
        run(folder, &format!("send --topic orders.placed --id a --key {key} x"));
        let delivery = application.read();
        assert_eq!(delivery["messages"][0]["key"], key);
        assert!(application.relay.out().is_ascii());

        let head = format!(r#"{{"type":"result","id":{},"outcome":"rejected","#, delivery["id"]);
        let text = br#""stack":"\u0000\ud83d","error":"\u0000 \\ud83d \ud83d\ud83d\ude00\ude00"#;
        application.input.write_all(&[head.as_bytes(), text, b"\xff\"}\n"].concat()).unwrap();
        until("it is quarantined", || run(folder, "status")["quarantined"] == 1);
        let shown = run(folder, "messages show a").to_string();
        assert!(shown.contains("\\ud83d \u{fffd}\u{1f600}\u{fffd}\u{fffd}"), "{shown}");
    });
}

#[test]
fn a_bad_start_gets_one_error_line() {
    let folder = Folder::with_store();
    let (mut older, mut newer) = (start(&json!({})), start(&json!({})));
    (older["protocol"], newer["protocol"]) = (5.into(), 7.into());
    let advice = concat!("install version ", env!("CARGO_PKG_VERSION"), " of the client");
    for (line, expected) in [
        ("{\"secret\n".to_owned(), "malformed"),
        (json!({ "type": "stop" }).to_string(), "the first line"),
        (older.to_string(), advice),
        (newer.to_string(), "protocol 7"),
        (r#"{"type": "start", "protocol": 6, "protocol": 7}"#.to_owned(), "protocol 7"),
        (format!("\n \r\n{newer}"), "protocol 7"),
        (start(&json!({ "batch_max": 1.5 })).to_string(), "batch_max: invalid type"),
        (start(&json!({ "name": "a.b" })).to_string(), "name must be"),
        (start(&json!({ "topics": [] })).to_string(), "needs a topic"),
        (start(&json!({ "batch_max": 101 })).to_string(), "batch_max"),
        (start(&json!({ "concurrency": 1_001 })).to_string(), "concurrency"),
        (start(&json!({ "backoff_first_ms": 9, "backoff_max_ms": 8 })).to_string(), "backoff"),
        (start(&json!({ "transaction": false, "batch_max": 2 })).to_string(), "batch_max"),
        (start(&json!({ "timeout_ms": 0 })).to_string(), "timeout_ms"),
    ] {
        let output = folder.feed(&["worker"], format!("{line}\n").as_bytes());
        let error = output.json()["error"].to_string();
        assert!(output.code != 0 && error.contains(expected), "{line}: {output:?}");
        assert!(!error.contains("secret"));
    }
}

#[test]
fn items_are_replaced_deleted_and_expired_within_their_tenant() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    on_each(|folder| {
        let mut url = folder.store();
        if let Some(file) = url.strip_prefix("sqlite:") {
            url = format!("sqlite:{}", folder.path(file).display());
        }
        runtime.block_on(async {
            let store = sendoff_stores::store_drivers().open(&url, &Options::default()).unwrap();
            let items = store.items().unwrap();
            let (brief, long) = (Some(Duration::from_millis(1)), Some(Duration::from_secs(600)));
            for (tenant, key, value, ttl) in [
                ("t", "b", "1", brief),
                ("t", "b", "\"it's \\\\ é\"", None),
                ("t", "B", "3", long),
                ("t", "expired", "4", brief),
                ("t", "deleted", "5", None),
                ("T", "deleted", "6", None),
            ] {
                items.put_item(tenant, key, value, ttl).await.unwrap();
            }
            items.delete_item("t", "deleted").await.unwrap();
            tokio::time::sleep(Duration::from_millis(10)).await;
            let listed = json!(items.list_items("t").await.unwrap());
            assert_eq!(listed, json!([["B", "3"], ["b", "\"it's \\\\ é\""]]));
            assert_eq!(items.delete_expired_items(10).await.unwrap(), 1);
            assert_eq!(json!(items.list_items("T").await.unwrap()), json!([["deleted", "6"]]));
        });
    });
}

/// Whether a worker whose store turns TLS off asks for it anyway. `describe_pool` gets the server's URL.
fn asks_for_tls(describe_pool: impl Fn(&mut Command, &str)) -> bool {
    const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

    let (folder, server) = (Folder::new(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("postgres://shop@{}/shop", server.local_addr().unwrap());
    let mut command = folder.command(&["worker", "--log-format", "json"]);
    command.env("SENDOFF_STORE", format!("{url}?sslmode=disable"));
    describe_pool(&mut command, &url);
    let (_relay, mut input) = Process::spawn_with_input(command);
    writeln!(input, "{}", start(&json!({}))).unwrap();

    let mut connection = None;
    server.set_nonblocking(true).unwrap();
    until("it connects", || {
        connection = server.accept().ok();
        connection.is_some()
    });

    let (mut connection, _) = connection.unwrap();
    let mut first_bytes = [0; 8];
    connection.set_nonblocking(false).unwrap();
    std::io::Read::read_exact(&mut connection, &mut first_bytes).unwrap();
    first_bytes == TLS_REQUEST
}

#[test]
fn a_store_with_weaker_tls_than_the_pool_gets_the_pools() {
    for (pool, expected) in [
        ("sslmode=require&sslmode=verify-full", true),
        ("ssl=require", true),
        ("sslmode=prefer", false),
    ] {
        let has_asked = asks_for_tls(|command, url| {
            command.env("SENDOFF_POOL_URL", format!("{url}?{pool}"));
        });
        assert_eq!(has_asked, expected, "{pool}");
    }
}

#[test]
fn a_store_gets_the_tls_mode_of_a_pool_without_a_url() {
    assert!(asks_for_tls(|command, _| {
        command.env("SENDOFF_POOL_TLS", "require");
    }));
}
