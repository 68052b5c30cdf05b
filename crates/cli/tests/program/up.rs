//! `up`: the demo is killed, restarted and verified.

use rustix::process::Signal;
use serde_json::Value;

use crate::program::folder::{Folder, Process, until};
use crate::program::http::request;

/// A running `up` with `--json`.
pub(crate) struct Up {
    pub(crate) process: Process,
    pub(crate) started: Value,
}

impl Up {
    pub(crate) fn start(folder: &Folder, arguments: &[&str]) -> Self {
        let mut all = vec!["up", "--json"];
        all.extend(arguments);
        let process = folder.start(&all);
        until("it has started", || process.out().contains('\n'));
        let started = serde_json::from_str(process.out().lines().next().unwrap()).unwrap();
        Self { process, started }
    }

    pub(crate) fn port(&self) -> u16 {
        u16::try_from(self.started["port"].as_u64().unwrap()).unwrap()
    }

    pub(crate) fn metrics(&self) -> Value {
        request(self.port(), "GET", "/", b"").1["figures"].clone()
    }

    /// Stops it gracefully and returns its last output line.
    pub(crate) fn stop(self) -> Value {
        self.process.signal(Signal::INT);
        let output = self.process.wait().ok();
        serde_json::from_str(output.out.lines().last().unwrap()).unwrap()
    }
}

fn verify(folder: &Folder) -> Value {
    folder.run(&["verify", "--json"]).ok().json()
}

#[test]
fn killed_in_the_middle_and_started_again_it_loses_nothing() {
    let folder = Folder::new();
    let mut committed = 0;
    for _ in 0..3 {
        let up = Up::start(&folder, &["--port", "0", "--rate", "400"]);
        assert!(up.started["committed"].as_u64().unwrap() >= committed, "it did not go on");
        until("it is in the middle of it", || {
            let metrics = up.metrics();
            metrics["committed_now"].as_u64().unwrap() >= 100
                && metrics["rolled_back_now"].as_u64().unwrap() >= 1
        });
        // `verify` also works while the demo runs.
        assert_eq!(verify(&folder)["ok"], true);
        up.process.signal(Signal::KILL);
        assert_eq!(up.process.wait().code, 137);
        let after_the_kill = verify(&folder);
        assert_eq!(after_the_kill["ok"], true, "{after_the_kill}");
        committed = after_the_kill["committed"].as_u64().unwrap();
        assert!(committed >= 100);
    }
    let up = Up::start(&folder, &["--port", "0", "--rate", "0"]);
    until("all is billed, and the batch has reported", || {
        let handlers = &verify(&folder)["handlers"];
        handlers["billed"] == committed && handlers["imports"] == 1
    });
    assert_eq!(up.metrics()["quarantined"], 1, "the import's failing row");
    assert_eq!(request(up.port(), "GET", "/status", b"").1["quarantined"], 1);
    until("the alert names the store", || up.process.err().contains("quarantined --store sqlite:"));
    assert!(!up.process.err().contains("shop.db is missing"));

    let last = up.stop();
    assert_eq!(last["event"], "stopped");
    assert_eq!(last["figures"]["pending"], 0, "{last}");
    let report = verify(&folder);
    assert_eq!(report["delivered"], report["committed"], "{report}");
    assert_eq!(report["committed"].as_u64(), Some(committed), "{report}");
    assert_eq!(report["lost"], 0);
}

#[test]
fn an_order_over_http_is_recorded_and_delivered_and_a_rejected_one_never_leaves() {
    let folder = Folder::new();
    let up = Up::start(&folder, &["--port", "0", "--rate", "0"]);
    let port = up.port();
    let body = br#"{"customer":"ada","item":"tea","quantity":2}"#;
    let (status, order) = request(port, "POST", "/orders", body);
    assert_eq!(status, 201, "{order}");
    assert_eq!((&order["customer"], &order["number"]), (&Value::from("ada"), &Value::from(1)));
    let (status, _) = request(port, "POST", "/orders", b"");
    assert_eq!(status, 201);
    let (status, refused) = request(port, "POST", "/orders", br#"{"reject":true}"#);
    assert_eq!(status, 409, "{refused}");
    let rejected = refused["error"]["id"].as_str().unwrap();

    let id = order["id"].as_str().unwrap();
    let mut found = Value::Null;
    until("its message is gone to the file", || {
        found = request(port, "GET", &format!("/orders/{id}"), b"").1;
        found["message"] == "gone"
    });
    assert_eq!(found["order"], order);
    assert_eq!(request(port, "GET", &format!("/orders/{rejected}"), b"").0, 404);
    assert_eq!(up.metrics()["rolled_back_now"], 1);
    assert!(request(port, "GET", "/status", b"").1["published"].is_u64());

    assert_eq!(up.stop()["figures"]["committed"], 2);
    let text = folder.read("sendoff-data/delivered.jsonl");
    assert_eq!(text.lines().count(), 2);
    assert!(text.contains(id) && !text.contains(rejected), "{text}");

    std::fs::remove_file(folder.path("sendoff-data/shop.db")).unwrap();
    let up = Up::start(&folder, &["--port", "0", "--rate", "0"]);
    until("it warns of the stale deliveries", || up.process.err().contains("shop.db is missing"));
    up.stop();
}

#[test]
fn a_paused_subscribers_deliveries_are_counted_as_in_status() {
    let folder = Folder::new();
    let up = Up::start(&folder, &["--port", "0", "--rate", "0"]);
    let store = "--store=sqlite:sendoff-data/shop.db";
    folder.run(&["pause", "--subscriber", "billing", store]).ok();

    // The worker may still bill orders until it learns of the pause.
    until("an order waits for billing", || {
        assert_eq!(request(up.port(), "POST", "/orders", br#"{"customer":"ada"}"#).0, 201);
        up.metrics()["paused"] != 0
    });
    until("the counts agree", || {
        let status = folder.run(&["status", "--json", store]).json();
        let metrics = up.metrics();
        metrics["paused"] == status["paused"] && metrics["held"] == status["held"]
    });
    up.stop();
}

#[test]
fn invalid_order_is_refused_in_json_and_changes_nothing() {
    let folder = Folder::new();
    let up = Up::start(&folder, &["--port", "0", "--rate", "0"]);
    let large = vec![b' '; 65 * 1024];
    for (method, path, body, expected) in [
        ("POST", "/orders", b"{".as_slice(), 400),
        ("POST", "/orders", b"[]", 400),
        ("POST", "/orders", br#"{"quantity":"two"}"#, 400),
        ("POST", "/orders", br#"{"quantity":0}"#, 400),
        ("POST", "/orders", br#"{"quantity":1001}"#, 400),
        ("POST", "/orders", br#"{"customer":""}"#, 400),
        ("POST", "/orders", br#"{"custommer":"ada"}"#, 400),
        ("POST", "/orders", b"\xff", 400),
        ("POST", "/orders", &large, 413),
        ("GET", "/orders", b"", 405),
        ("GET", "/orders/none", b"", 404),
        ("POST", "/uploads", br#"{"documents":0}"#, 400),
        ("POST", "/uploads", br#"{"documents":10001}"#, 400),
        ("POST", "/uploads", br#"{"document":1}"#, 400),
        ("POST", "/uploads", br#"{"deadline_s":0}"#, 400),
        ("GET", "/batches/none", b"", 404),
        ("GET", "/nothing", b"", 404),
    ] {
        let (status, answer) = request(up.port(), method, path, body);
        assert_eq!(status, expected, "{method} {path} {answer}");
        assert!(answer["error"]["message"].is_string(), "{answer}");
    }
    assert_eq!(up.metrics()["committed"], 0);
    up.stop();
}

#[test]
fn busy_port_is_reported_and_the_next_free_one_used() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = taken.local_addr().unwrap().port();
    let folder = Folder::new();
    let up = Up::start(&folder, &["--port", &busy.to_string(), "--rate", "0"]);
    assert_eq!(up.started["port_was_busy"], true);
    assert!(up.port() > busy);
    assert_eq!(request(up.port(), "GET", "/", b"").0, 200);
    up.stop();

    let process = folder.start(&["up", "--port", &busy.to_string(), "--rate", "0"]);
    until("it says so", || process.out().contains(&format!("port {busy} is busy; using ")));
    process.signal(Signal::INT);
    process.wait().ok();
}

#[test]
fn second_demo_in_the_same_folder_is_refused() {
    let folder = Folder::new();
    let up = Up::start(&folder, &["--port", "0", "--rate", "0"]);
    let output = folder.run(&["up", "--port", "0", "--rate", "0", "--json"]);
    assert_eq!((output.code, &output.error()["kind"]), (1, &Value::from("locked")), "{output:?}");
    assert!(output.error().to_string().contains("--data"), "{output:?}");
    assert_eq!(up.metrics()["committed"], 0);
    up.stop();
}

#[test]
fn without_a_terminal_metrics_and_totals_are_plain_lines() {
    let folder = Folder::new();
    let data = ["up", "--data", "proof", "--port", "0", "--rate", "50"];
    let process = folder.start(&data);
    until("metrics are printed", || {
        process.out().lines().any(|line| line.starts_with("orders ") && line.contains("/s)"))
    });
    process.signal(Signal::TERM);
    let output = process.wait().ok();
    assert!(output.out.contains("sendoff verify --data "), "{}", output.out);
    assert!(output.out.contains("stopped: "), "{}", output.out);
    assert!(!output.out.contains('\x1b') && !output.err.contains('\r'), "{output:?}");
    folder.run(&["verify", "--data", "proof"]).ok();
}
