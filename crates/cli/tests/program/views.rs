//! In each state, `status`, `show`, `doctor`, the admin API, the metrics and the console agree.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use sendoff_conformance::cases::scaled;
use sendoff_core::time::Clock;
use serde_json::{Value, json};

use crate::program::folder::{Folder, Process, until};
use crate::program::{http, stores};

const TOKEN: &str = "0123456789abcdef";
/// The keys of the counts. The metrics and the console's labels are named after them.
const COUNTS: [&str; 8] = [
    "due",
    "retrying",
    "postponed",
    "delayed",
    "held",
    "paused",
    "quarantined",
    "inbox_quarantined",
];
/// The checks that depend on the messages rather than on the server's settings.
const CHECKS: [&str; 8] =
    ["held", "inbox-quarantined", "lanes", "pauses", "quarantined", "retrying", "stall", "target"];

/// What every view must say.
#[derive(Default)]
struct Expected {
    /// The counts that are not zero.
    counts: &'static [(&'static str, u64)],
    cause: Option<&'static str>,
    summary: &'static str,
    /// Where the banner's button leads, below `/console`.
    link: Option<&'static str>,
    /// The state of message `first`.
    state: &'static str,
    /// The [`CHECKS`] that do not pass.
    checks: &'static [&'static str],
    is_stalled: bool,
}

/// A process that serves the console, and the commands of its store.
struct Views<'a> {
    folder: &'a Folder,
    to: String,
    port: u16,
    _process: Option<Process>,
}

impl<'a> Views<'a> {
    fn start(folder: &'a Folder, command: &str, to: &str) -> Self {
        let mut views = Self { folder, to: to.to_owned(), port: 0, _process: None };
        let process = views.spawn(&[command, "--listen", "127.0.0.1:0"]);
        let port = || {
            let text = process.out() + &process.err();
            text.split_once("/console")?.0.rsplit_once(':')?.1.parse().ok()
        };
        until("it listens", || port().is_some());
        views.port = port().unwrap();
        Self { _process: Some(process), ..views }
    }

    fn spawn(&self, arguments: &[&str]) -> Process {
        let mut command = self.folder.command(arguments);
        command.envs([
            ("SENDOFF_TO", self.to.as_str()),
            ("SENDOFF_ADMIN_READ_TOKENS", &format!("reader:admin-{TOKEN}")),
            ("SENDOFF_SERVE_TOKENS", TOKEN),
            // A stall takes 300 ms, and a failed message stays as it is.
            ("SENDOFF_RELAY_ALERT_EVERY", "100ms"),
            ("SENDOFF_RELAY_BACKOFF_FIRST", "10m"),
            ("SENDOFF_RELAY_BACKOFF_MAX", "10m"),
        ]);
        Process::spawn(command)
    }

    fn cli(&self, arguments: &[&str]) -> Value {
        self.spawn(&[arguments, &["--json"]].concat()).wait().json()
    }

    fn api(&self, path: &str) -> Value {
        let bearer = format!("authorization: Bearer admin-{TOKEN}\r\n");
        http::request_with(self.port, "GET", path, &bearer, b"").value
    }

    fn page(&self, path: &str) -> String {
        let session = http::log_in(self.port, &format!("admin-{TOKEN}"));
        http::text_with(self.port, &format!("/console{path}"), &session)
    }

    fn agree(&self, expected: &Expected) {
        let count =
            |key: &str| expected.counts.iter().find(|one| one.0 == key).map_or(0, |one| one.1);
        let counts = |of: &Value| COUNTS.map(|key| of[key].as_u64());
        let wanted =
            (COUNTS.map(|key| Some(count(key))), json!(expected.cause), json!(expected.summary));
        let agrees = |of: &Value, health: &Value| {
            eprintln!("{of} {health}");
            (counts(of), health["cause"].clone(), health["summary"].clone()) == wanted
        };
        let (mut api, mut status) = (Value::Null, Value::Null);
        until("the API reports the state", || {
            api = self.api("/v1/status");
            agrees(&api["counts"], &api["health"])
        });
        until("status reports the state", || {
            status = self.cli(&["status"]);
            agrees(&status, &status["health"]) && status["stall"].is_object() == expected.is_stalled
        });
        for key in ["grade", "advice", "message_id"] {
            assert_eq!(status["health"][key], api["health"][key], "{key}");
        }
        let text = self.spawn(&["status"]).wait().ok().out;
        assert!(text.contains(&format!("health       {}\n", expected.summary)), "{text}");
        for holder in status["holders"].as_array().unwrap() {
            assert_eq!(
                (&holder["id"], &holder["place"]),
                (&json!("first"), &json!(expected.state))
            );
        }
        self.metrics_agree(expected, count);
        self.overview_agrees(expected, count);
        self.doctors_agree(expected);
        self.message_agrees(expected);
    }

    fn metrics_agree(&self, expected: &Expected, count: impl Fn(&str) -> u64) {
        let bearer = format!("authorization: Bearer {TOKEN}\r\n");
        let metrics = || http::text_with(self.port, "/metrics", &bearer);
        let page = metrics();
        for key in COUNTS {
            let table = if key.starts_with("inbox") { "" } else { "outbox_" };
            let line = format!("\nsendoff_{table}{key}_messages {}\n", count(key));
            assert!(page.contains(&line), "{line} in {page}");
        }
        let stalled = expected.cause.filter(|_| expected.is_stalled);
        until("the metrics name the cause", || {
            let page = metrics();
            let mut causes = page.lines().filter_map(|line| {
                line.strip_prefix("sendoff_stalled{cause=\"")?.strip_suffix("\"} 1")
            });
            causes.next() == stalled
        });
    }

    fn overview_agrees(&self, expected: &Expected, count: impl Fn(&str) -> u64) {
        let page = self.page("");
        let banner = between(&page, "id=\"health\"", "id=\"history\"").unwrap();
        assert!(banner.contains(&format!("<h2>{}</h2>", expected.summary)), "{banner}");
        assert_eq!(between(banner, "href=\"/console", "\""), expected.link, "{banner}");
        assert!(!banner.contains("; "), "{banner}");
        let totals = between(&page, "id=\"totals\"", "</section>").unwrap().to_lowercase();
        for key in COUNTS {
            let label = key.replace("_quarantined", " quarantine");
            let fact = between(&totals, &format!("<dt>{label}</dt><dd><a href=\"/console"), "</a>");
            let (link, shown) = fact.map_or(("", "0"), |fact| fact.split_once("\">").unwrap());
            assert_eq!(shown, count(key).to_string(), "{key} in {totals}");
            if let Some(query) = link.strip_prefix("/messages?") {
                let listed = self.api(&format!("/v1/messages?{query}"));
                assert_eq!(
                    listed["messages"].as_array().unwrap().len() as u64,
                    count(key),
                    "{link}"
                );
            }
        }
    }

    fn doctors_agree(&self, expected: &Expected) {
        let mut wanted: BTreeSet<_> = expected.checks.iter().copied().collect();
        let mut cli = Value::Null;
        until("doctor reports the state", || {
            cli = self.cli(&["doctor"]);
            eprintln!("{cli}");
            problems(&cli) == wanted
        });
        // A relay reports its own outage in place of the stall.
        if wanted.contains("target") {
            wanted.remove("stall");
        }
        let (api, page) = (self.api("/v1/doctor"), self.page("/doctor"));
        assert_eq!(problems(&api), wanted, "{api}");
        assert!(wanted.is_empty() || !page.contains("All checks passed"), "{page}");
        for check in wanted.into_iter().filter(|check| !["target", "stall"].contains(check)) {
            let found = |of: &Value| {
                let mut findings = of["findings"].as_array().unwrap().iter();
                findings.find(|one| one["check"] == check).unwrap()["found"]
                    .as_str()
                    .unwrap()
                    .to_owned()
            };
            assert_eq!(found(&cli), found(&api));
            assert!(page.contains(&found(&api)), "{check} in {page}");
        }
    }

    fn message_agrees(&self, expected: &Expected) {
        let (cli, api) = (self.cli(&["show", "first"]), self.api("/v1/messages?id=first"));
        let (cli, api) = (&cli["messages"][0], &api["messages"][0]);
        assert_eq!([&cli["place"], &api["state"]], [expected.state; 2], "{cli} {api}");
        // The relay and the command each quote the error of their own attempt.
        if expected.cause != Some("target") && expected.state != "gone" {
            assert_eq!(cli["why"], api["waiting_for"]);
        }
        let word = expected.state.replace("due_later", "delayed");
        let text = self.spawn(&["show", "first"]).wait().ok().out;
        assert!(text.contains(&format!(" {word}\n")), "{text}");
        let page = self.page("/messages?id=first").to_lowercase();
        assert!(between(&page, "class=\"badge", "</span>").unwrap().ends_with(&word), "{page}");
    }
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

fn problems(doctor: &Value) -> BTreeSet<&'static str> {
    let findings = doctor["findings"].as_array().unwrap();
    let fails =
        |check: &&str| findings.iter().any(|one| one["check"] == *check && one["grade"] != "ok");
    CHECKS.into_iter().filter(fails).collect()
}

/// Starts a webhook that responds with the status in each request's body, and returns its URL.
fn receiver() -> String {
    fn respond(stream: TcpStream) -> Option<()> {
        let (mut reader, mut line, mut status) = (BufReader::new(stream), String::new(), [0; 3]);
        while !line.ends_with("\r\n\r\n") {
            reader.read_line(&mut line).ok().filter(|read| *read > 0)?;
        }
        reader.read_exact(&mut status).ok()?;
        let response = [b"HTTP/1.1 ", &status[..], b" \r\nconnection: close\r\n\r\n"].concat();
        reader.get_mut().write_all(&response).ok()
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || listener.incoming().flatten().filter_map(respond).count());
    url
}

/// Sends `first`, which gets this status from the [`receiver`], and `behind` more with its key.
fn send(folder: &Folder, status: &str, behind: usize, more: &[&str]) {
    let send = ["send", "--topic", "orders", "--key", "ada"];
    folder.run(&[&send[..], &["--id", "first", status], more].concat()).ok();
    for _ in 0..behind {
        folder.run(&[&send[..], &["204"]].concat()).ok();
    }
}

/// Runs `test` on SQLite, and in the full run on every SQL store.
fn on_stores(test: impl Fn(&Folder)) {
    if scaled(false, true) { stores::on_each(test) } else { test(&Folder::with_store()) }
}

#[test]
fn healthy() {
    on_stores(|folder| {
        send(folder, "204", 1, &[]);
        let expected = Expected { summary: "Nothing is due", state: "gone", ..Expected::default() };
        Views::start(folder, "relay", &receiver()).agree(&expected);
    });
}

#[test]
fn delayed() {
    on_stores(|folder| {
        send(folder, "204", 0, &["--at", "2999-01-01T00:00:00Z"]);
        Views::start(folder, "relay", &receiver()).agree(&Expected {
            counts: &[("delayed", 1)],
            summary: "Nothing is due",
            state: "due_later",
            ..Expected::default()
        });
    });
}

#[test]
fn retrying() {
    on_stores(|folder| {
        send(folder, "500", 2, &[]);
        Views::start(folder, "relay", &receiver()).agree(&Expected {
            counts: &[("due", 1), ("retrying", 1), ("held", 2)],
            cause: Some("publish"),
            summary: "A message keeps failing",
            link: Some("/messages?id=first"),
            state: "retrying",
            checks: &["held", "retrying", "stall"],
            is_stalled: true,
        });
    });
}

#[test]
fn target_down() {
    on_stores(|folder| {
        // A bound port that does not listen refuses connections.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let to = format!("http://{}/", socket.local_addr().unwrap());
        send(folder, "204", 0, &[]);
        Views::start(folder, "relay", &to).agree(&Expected {
            counts: &[("due", 1)],
            cause: Some("target"),
            summary: "Target default is down",
            link: Some("/doctor"),
            state: "ready",
            checks: &["stall", "target"],
            is_stalled: true,
        });
    });
}

#[test]
fn paused() {
    on_stores(|folder| {
        folder.run(&["pause", "--topic", "orders"]).ok();
        send(folder, "204", 1, &[]);
        Views::start(folder, "relay", &receiver()).agree(&Expected {
            counts: &[("paused", 1), ("held", 1)],
            cause: Some("paused"),
            summary: "1 active pause",
            link: Some("/pauses"),
            state: "paused",
            checks: &["held", "pauses"],
            is_stalled: false,
        });
    });
}

#[test]
fn quarantined_with_held_messages() {
    on_stores(|folder| {
        send(folder, "422", 2, &[]);
        Views::start(folder, "relay", &receiver()).agree(&Expected {
            counts: &[("quarantined", 1), ("held", 2)],
            cause: Some("quarantined"),
            summary: "1 message in quarantine",
            link: Some("/quarantine"),
            state: "quarantined",
            checks: &["held", "quarantined"],
            is_stalled: false,
        });
    });
}

#[test]
fn quarantined_by_a_consumer() {
    let folder = Folder::with_store();
    send(&folder, "204", 0, &[]);
    let row = "INSERT INTO sendoff_inbox_quarantine
        (consumer, source, id, topic, headers, body, reason, error, attempts, quarantined_at)
        VALUES ('billing', 'shop', '7', 'orders', '{}', x'', 'permanent', 'refused', 1, 0)";
    folder.database().execute(row, []).unwrap();
    Views::start(&folder, "relay", &receiver()).agree(&Expected {
        counts: &[("inbox_quarantined", 1)],
        cause: Some("inbox_quarantined"),
        summary: "1 message quarantined by a consumer",
        link: Some("/inbox"),
        state: "gone",
        checks: &["inbox-quarantined"],
        is_stalled: false,
    });
}

#[test]
fn no_relay() {
    on_stores(|folder| {
        send(folder, "204", 0, &[]);
        Views::start(folder, "serve", &receiver()).agree(&Expected {
            counts: &[("due", 1)],
            cause: Some("no_relay"),
            summary: "No worker or relay is running",
            link: Some("/doctor"),
            state: "ready",
            checks: &["lanes", "stall"],
            is_stalled: true,
        });
    });
}

#[test]
fn the_charts_have_a_past_when_they_are_first_opened() {
    // The first look takes a sample itself, so it cannot be repeated. A busy machine gets longer.
    let has_a_past = |wait_s| {
        let folder = Folder::with_store();
        let views = Views::start(&folder, "relay", "file:out.jsonl");
        std::thread::sleep(Duration::from_secs(wait_s));
        let opened_ms = Clock::system().now().as_millisecond();
        let page = views.page("");
        let first_ms: i64 = between(&page, "hidden>[[", ",").unwrap().parse().unwrap();
        first_ms < opened_ms - 2_000
    };
    assert!([5, 30].into_iter().any(has_a_past));
}

#[test]
fn the_openapi_document_lists_only_routes_that_are_served() {
    let folder = Folder::with_store();
    for command in ["relay", "serve"] {
        let views = Views::start(&folder, command, "file:out.jsonl");
        let document = views.api("/openapi.json");
        let paths = document["paths"].as_object().unwrap();
        assert_eq!(paths.contains_key("/v1/barriers/{id}/acks"), command == "serve");
        for (path, operations) in paths {
            for method in operations.as_object().unwrap().keys() {
                let (method, path) = (method.to_uppercase(), path.replace(['{', '}'], ""));
                let (_, body) = http::exchange(views.port, &method, &path, "", b"");
                let code = serde_json::from_str::<Value>(&body).unwrap_or_default()["code"].take();
                assert!(code != "no_route" && code != "method_not_allowed", "{method} {path}");
            }
        }
    }
}
