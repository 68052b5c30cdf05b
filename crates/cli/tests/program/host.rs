//! `sendoff host` with the example scripts and a partner that replies with files.

#[cfg(target_os = "linux")]
mod uploads;

use std::fs;
use std::io::Read;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::program::folder::Folder;
use crate::program::worker::Application;

/// Generous enough for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A temporary copy of the example.
struct Fixture {
    folder: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/host");
        fs::create_dir(folder.path().join("scripts")).unwrap();
        fs::copy(example.join("host.toml"), folder.path().join("host.toml")).unwrap();
        for script in fs::read_dir(example.join("scripts")).unwrap() {
            let script = script.unwrap();
            fs::copy(script.path(), folder.path().join("scripts").join(script.file_name()))
                .unwrap();
        }
        Self { folder }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Shortens the script limits, so that a killed host is taken over sooner.
    fn short_lease(self) -> Self {
        let text = fs::read_to_string(self.path("host.toml")).unwrap();
        let text = text.replace("queue = true", "queue = true\nwall_ms = 1500\ncpu_ms = 1000");
        fs::write(self.path("host.toml"), text).unwrap();
        self
    }

    fn sendoff(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sendoff"));
        command.args(arguments).current_dir(self.folder.path());
        command
    }

    fn start(&self) -> Host {
        let log = fs::OpenOptions::new().create(true).append(true).open(self.path("log")).unwrap();
        let mut child = self
            .sendoff(&["host", "--config", "host.toml"])
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .unwrap();
        // It prints nothing until it has started.
        let started = child.stdout.as_mut().unwrap().read_exact(&mut [0]);
        let host = Host(child);
        assert!(started.is_ok(), "{}", self.log());
        host
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    fn answer(&self, arguments: &[&str]) -> String {
        let output = self.sendoff(arguments).output().unwrap();
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    fn order(&self, batch: &str, names: &[&str]) {
        let docs: Vec<String> =
            names.iter().map(|name| format!("\"{name}\":\"<{name}>\"")).collect();
        let body = format!(r#"{{"batch":"{batch}","ref":"r-7","docs":{{{}}}}}"#, docs.join(","));
        self.answer(&["send", "--store", "sqlite:host.db", "--topic", "acme.orders", &body]);
    }

    /// Replies to a document as the partner would, with a file named after it.
    fn partner(&self, batch: &str, doc: &str, answer: &str) {
        let folder = self.path("buckets/Acks").join(batch);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(format!("{doc}.json")), answer).unwrap();
    }

    fn wait(&self, what: &str, is: impl Fn() -> bool) {
        let begun = Instant::now();
        while !is() {
            assert!(begun.elapsed() < TIMEOUT, "{what}; the log:\n{}", self.log());
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// A host that is killed on drop.
struct Host(Child);

impl Drop for Host {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn example_scripts_send_wait_and_continue() {
    let fixture = Fixture::new();
    let _host = fixture.start();
    fixture.order("batch-1", &["a.xml", "b.xml", "c.xml"]);
    // They are written concurrently.
    let there = |name: &str| fixture.path("buckets/In/batch-1").join(name).exists();
    fixture.wait("the documents are there", || ["a.xml", "b.xml", "c.xml"].into_iter().all(there));
    assert_eq!(fs::read_to_string(fixture.path("buckets/In/batch-1/a.xml")).unwrap(), "<a.xml>");
    fixture.partner("batch-1", "a", r#"{"status":"ok"}"#);
    fixture.partner("batch-1", "b", r#"{"status":"no","error":"no such customer"}"#);
    fixture.partner("batch-1", "a", r#"{"status":"ok"}"#);
    fixture.partner("batch-1", "c", r#"{"status":"ok"}"#);
    fixture.wait("the barrier has gone on", || fixture.log().contains("2 of 3 went well"));
    let log = fixture.log();
    assert!(log.contains("b.xml: no such customer"), "{log}");
    assert_eq!(log.matches("went well").count(), 1, "{log}");
    let barriers = ["barrier", "list", "--tenant", "acme", "--store", "sqlite:host.db"];
    assert!(fixture.answer(&barriers).contains("batch-1"));
    let status = fixture.answer(&["status", "--store", "sqlite:host.db", "--json"]);
    assert!(status.contains("\"quarantined\":0"), "{status}");
}

#[test]
fn a_subscriber_gets_the_messages_of_a_host() {
    let (fixture, folder) = (Fixture::new(), Folder::new());
    let _host = fixture.start();
    folder.write("sendoff.toml", format!("store = 'sqlite:{}'", fixture.path("host.db").display()));
    let mut application =
        Application::start_with(&folder, &serde_json::json!({ "topics": ["acme.orders"] }));
    for batch in ["batch-1", "batch-2"] {
        fixture.order(batch, &["a.xml"]);
        assert_eq!(application.handle("applied")["topic"], "acme.orders");
        fixture.wait("the script has run too", || fixture.path("buckets/In").join(batch).exists());
    }
}

#[test]
fn killed_host_resumes() {
    let fixture = Fixture::new().short_lease();
    let names: Vec<String> = (0..12).map(|n| format!("d{n:02}.xml")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut host = fixture.start();
    fixture.order("batch-2", &names);
    for (n, name) in names.iter().enumerate() {
        let document = fixture.path("buckets/In/batch-2").join(name);
        fixture.wait("the document is there", || document.exists());
        fixture.partner("batch-2", name.trim_end_matches(".xml"), r#"{"status":"ok"}"#);
        if n % 4 == 1 {
            drop(host);
            host = fixture.start();
        }
    }
    fixture.wait("the barrier has gone on", || fixture.log().contains("12 of 12 went well"));
    drop(host);
    let why = fixture.answer(&["status", "--store", "sqlite:host.db", "--json"]);
    assert!(why.contains("\"quarantined\":0"), "{why}");
}

#[test]
fn unhandled_event_is_quarantined_with_the_reason() {
    let fixture = Fixture::new();
    fs::write(
        fixture.path("scripts/router.lua"),
        "function on_route(_, e) if e.topic == 'acme.nil' then return nil end return 'nobody' end",
    )
    .unwrap();
    let _host = fixture.start();
    for topic in ["acme.nil", "acme.other"] {
        fixture.answer(&["send", "--store", "sqlite:host.db", "--topic", topic, "x"]);
    }
    let list = || fixture.answer(&["quarantine", "list", "--store", "sqlite:host.db"]);
    fixture.wait("both are quarantined", || {
        list().contains("returned nil") && list().contains("no script nobody")
    });
}

#[test]
fn broken_router_does_not_fall_back_to_another_script() {
    let fixture = Fixture::new();
    fs::write(fixture.path("scripts/router.lua"), "function on_route(").unwrap();
    let _host = fixture.start();
    fixture.answer(&["send", "--store", "sqlite:host.db", "--topic", "acme.x", "x"]);
    fixture.wait("it is quarantined", || {
        let list = fixture.answer(&["quarantine", "list", "--store", "sqlite:host.db"]);
        list.contains("the router does not compile")
    });
}

#[test]
fn request_to_an_unavailable_partner_uses_no_attempt() {
    let fixture = Fixture::new();
    let partner = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = partner.local_addr().unwrap();
    drop(partner);
    let post = format!("function on_queue() native.http.post('http://{address}/hook', 'x') end");
    fs::write(fixture.path("scripts/default.lua"), post).unwrap();
    let text = fs::read_to_string(fixture.path("host.toml")).unwrap();
    let http = "queue = true\nhttp = { allow = [\"127.0.0.1\"], private = true }";
    fs::write(fixture.path("host.toml"), text.replace("queue = true", http)).unwrap();
    let _host = fixture.start();
    fixture.answer(&["send", "--store", "sqlite:host.db", "--topic", "acme.x", "x"]);
    fixture.wait("the partner is missed", || fixture.log().contains("its events are postponed"));
    std::thread::sleep(Duration::from_secs(2));
    let store = rusqlite::Connection::open(fixture.path("host.db")).unwrap();
    let attempts = "SELECT attempts FROM sendoff_outbox";
    assert_eq!(store.query_row(attempts, [], |row| row.get::<_, i64>(0)).unwrap(), 0);
    let partner = TcpListener::bind(address).unwrap();
    let (mut request, _) = partner.accept().unwrap();
    let mut head = [0; 10];
    request.read_exact(&mut head).unwrap();
    assert_eq!(&head, b"POST /hook");
}

#[test]
fn failing_script_is_retried_then_quarantined_with_its_line() {
    let fixture = Fixture::new();
    fs::write(
        fixture.path("scripts/default.lua"),
        "function on_queue(ctx, ev)\n  native.log('info', 'tried')\n  error('no ' .. ev.id .. ' ada@example.com')\nend",
    )
    .unwrap();
    let _host = fixture.start();
    let row = "7,ada@example.com";
    fixture.answer(&["send", "--store", "sqlite:host.db", "--topic", "acme.x", "--id", "m-1", row]);
    fixture.wait("it is tried", || fixture.log().contains("INFO script: tried"));
    let begun = Instant::now();
    fixture.wait("it is tried again", || fixture.log().matches("INFO script: tried").count() > 1);
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
    fixture.wait("the error lacks the body's value", || fixture.log().contains(":3: no m-1 ..."));
    // Fix the script while the event waits. The host reloads it.
    fs::write(
        fixture.path("scripts/default.lua"),
        "function on_queue(ctx, ev) native.log('info', 'mended ' .. ev.id) end",
    )
    .unwrap();
    fixture.wait("the fixed script takes it", || fixture.log().contains("mended m-1"));
}

#[test]
fn objects_added_during_downtime_raise_one_event_each() {
    let fixture = Fixture::new().short_lease();
    fs::write(
        fixture.path("scripts/ack.lua"),
        "function on_queue(ctx, ev) native.log('info', 'object ' .. ev.key) end",
    )
    .unwrap();
    let host = fixture.start();
    fixture.partner("b", "one", "{}");
    fixture.wait("it is an event", || fixture.log().contains("object b/one.json"));
    drop(host);
    fixture.partner("b", "two", "{}");
    fs::write(fixture.path("buckets/Acks/b/part.tmp"), "x").unwrap();
    fs::write(fixture.path("buckets/Acks/b/.hidden"), "x").unwrap();
    let _host = fixture.start();
    fixture.wait("it is an event", || fixture.log().contains("object b/two.json"));
    fixture.partner("b", "three", "{}");
    fixture.wait("the next is one", || fixture.log().contains("object b/three.json"));
    let log = fixture.log();
    assert_eq!(log.matches("object b/one.json").count(), 1, "{log}");
    assert!(!log.contains("part.tmp") && !log.contains("hidden"), "{log}");
}

/// A host killed between a call's commit and its message's settlement gets the message again.
#[test]
fn a_message_that_comes_again_after_its_commit_is_not_logged_twice() {
    let fixture = Fixture::new().short_lease();
    fs::write(
        fixture.path("scripts/default.lua"),
        "function on_queue(ctx, ev) native.log('info', 'did ' .. ev.id) end",
    )
    .unwrap();
    fixture.answer(&["migrate", "--store", "sqlite:host.db"]);
    for id in ["m-1", "m-2"] {
        fixture.answer(&[
            "send",
            "--store",
            "sqlite:host.db",
            "--topic",
            "acme.x",
            "--id",
            id,
            "x",
        ]);
    }
    let store = rusqlite::Connection::open(fixture.path("host.db")).unwrap();
    let committed = "INSERT INTO sendoff_inbox (consumer, source, id) \
                     SELECT 'host.acme', source, id FROM sendoff_outbox WHERE id = 'm-1'";
    assert_eq!(store.execute(committed, []).unwrap(), 1);
    let _host = fixture.start();
    fixture.wait("both are settled", || {
        let left = "SELECT count(*) FROM sendoff_outbox";
        store.query_row(left, [], |row| row.get::<_, i64>(0)).unwrap() == 0
    });
    let log = fixture.log();
    assert!(log.contains("did m-2") && !log.contains("did m-1"), "{log}");
}

#[test]
fn host_test_runs_events_without_side_effects() {
    let fixture = Fixture::new();
    let events = [
        r#"{"event":{"source":"s","id":"1","body":"{\"batch\":\"b\",\"ref\":\"r\",\"docs\":{\"a.xml\":\"<a>\"}}"}}"#,
        r#"{"script":"ack","event":{"bucket":"Acks","key":"b/a.json"}}"#,
        r#"{"script":"finalize","event":{"barrier":"b"}}"#,
        r#"{"script":"ack","event":{"key":"nowhere/a.json"}}"#,
    ];
    fs::write(fixture.path("events"), events.join("\n")).unwrap();
    let output = fixture
        .sendoff(&[
            "host",
            "test",
            "--config",
            "host.toml",
            "--tenant",
            "acme",
            "--events",
            "events",
        ])
        .output()
        .unwrap();
    let (stdout, errors) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(1), "{stdout}{errors}");
    for words in [
        "1: default",
        "acme.$put",
        "b/a.xml",
        "2: ack",
        "\"complete\":true",
        "3: finalize",
        "0 of 1 went well",
        "4: ",
        "there is no barrier",
    ] {
        assert!(stdout.contains(words), "{words}: {stdout}{errors}");
    }
    assert!(!fixture.path("buckets/In/b").exists() && !fixture.path("host.db").exists());
}

/// If a barrier result differs from the prediction, the call is rerun, as it would be on a host.
#[test]
fn host_test_reports_what_a_host_would_do() {
    let fixture = Fixture::new();
    let script = "function on_queue(_, ev) \
        local barrier = native.barrier \
        if ev.s == 1 then for _, id in { 'a', 'b' } do barrier.create({ id = id, members = { 'x' } }) end end \
        if ev.s == 2 then native.log('info', 'grows') native.db.put('k', 1) \
            pcall(barrier.grow, 'a', { 'y' }) barrier.grow('b', { 'y' }) end \
        if ev.s == 3 then assert(barrier.ack('a', 'x').complete and barrier.ack('b', 'x').complete) end \
        if ev.s == 4 then native.log('info', 'k is ' .. tostring(native.db.get('k'))) end end";
    fs::write(fixture.path("scripts/default.lua"), script).unwrap();
    let events: Vec<String> =
        (1..=4).map(|s| format!(r#"{{"script":"default","event":{{"s":{s}}}}}"#)).collect();
    fs::write(fixture.path("events"), events.join("\n")).unwrap();
    let test = ["host", "test", "--config", "host.toml", "--tenant", "acme", "--events", "events"];
    let output = fixture.sendoff(&test).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{stdout}");
    let line = |n: u8| stdout.split(&format!("\n{n}: ")).nth(1).unwrap().to_owned();
    assert!(line(2).contains("sealed") && line(2).contains("log info grows"), "{stdout}");
    assert!(line(3).contains("\"complete\":true"), "{stdout}");
    assert!(line(4).contains("k is nil"), "{stdout}");
}
