//! Schedules in the worker protocol, and what the person on call sees of them.

use serde_json::{Value, json};

use crate::program::folder::{Folder, until};
use crate::program::http::{log_in, request_with, text, text_with};
use crate::program::monitoring::listening_port;
use crate::program::worker::{Application, configure, run, start};

const OPERATOR: &str = "an-operator-token-of-the-tests";
/// So rare that no tick comes by itself.
const LEAP_DAY: &str = "0 3 29 FEB *";

fn start_line(cron: &str, zone: &str) -> Value {
    let schedule = json!({ "cron": cron, "zone": zone });
    start(&json!({ "name": "report", "topics": [], "schedule": schedule }))
}

fn application(folder: &Folder) -> Application {
    let mut command = folder.command(&["worker", "--log-format", "json"]);
    command.env("SENDOFF_RELAY_LISTEN", "127.0.0.1:0");
    command.env("SENDOFF_ADMIN_OPERATOR_TOKENS", format!("ops:{OPERATOR}"));
    let mut application = Application::spawn(command, &start_line(LEAP_DAY, "Europe/Oslo"));
    assert_eq!(application.read()["type"], "ready");
    application
}

#[test]
fn an_operator_sees_a_schedule_and_runs_it_now() {
    let folder = Folder::with_store();
    application(&folder).stop();
    let schedule = || run(&folder, "subscribers")["subscribers"][0]["schedule"].take();
    assert_eq!(schedule()["last_at"], Value::Null);
    assert!(schedule()["next_at"].as_str().unwrap().ends_with("-02-29T02:00:00Z"));

    let [first, second] = [(); 2].map(|()| run(&folder, "subscribers run report"));
    assert_eq!(schedule()["last_at"], second["at"]);
    let mut report = application(&folder);
    let running = report.read();
    assert_eq!(running["messages"][0]["id"], second["id"]);
    until("the first tick is superseded", || {
        run(&folder, "messages list --state superseded")["outcomes"][0]["id"] == first["id"]
    });

    let port = listening_port(&report.relay);
    let bearer = format!("authorization: Bearer {OPERATOR}\r\n");
    let post = |name: &str| {
        request_with(port, "POST", &format!("/v1/subscribers/{name}/run"), &bearer, b"").status
    };
    assert_eq!([post("report"), post("other"), post("%00")], [409, 404, 400]);
    report.write(&json!({ "type": "result", "id": running["id"], "outcome": "applied" }));
    until("another tick is accepted", || post("report") == 200);
    assert_ne!(report.answer("applied"), second["id"]);
    until("the change is logged", || report.relay.err().contains("run_schedule"));

    let session = log_in(port, OPERATOR);
    let page = |path: &str| text_with(port, &format!("/console/{path}"), &session);
    assert!(page("subscribers?name=report").contains("/confirm/run-schedule?name=report"));
    assert!(page("confirm/run-schedule?name=report").contains("Run the schedule now?"));
    for shown in [
        page("subscribers"),
        page("subscribers?name=report"),
        folder.run(&["subscribers"]).ok().out,
        folder.run(&["subscribers", "show", "report"]).ok().out,
    ] {
        assert!(shown.contains(LEAP_DAY) && shown.contains("Europe/Oslo"), "{shown}");
    }
    let overdue = "sendoff_schedule_overdue_seconds{subscriber=\"report\"} ";
    until("it has gauges", || text(port, "/metrics").contains(overdue));
}

#[test]
fn a_worker_with_schedules_off_makes_no_tick() {
    let folder = Folder::with_store();
    let every_second = json!({ "name": "report", "topics": [], "schedule": { "every_ms": 1_000 } });

    configure(&folder, "relay.schedules = 'off'");
    let staging = Application::start_with(&folder, &every_second);
    std::thread::sleep(std::time::Duration::from_millis(1_500));
    assert!(!staging.relay.out().contains("$sendoff.tick"), "{}", staging.relay.out());
    staging.stop();

    configure(&folder, "");
    let mut production = Application::start_with(&folder, &every_second);
    assert_eq!(production.handle("applied")["topic"], "$sendoff.tick");
}

#[test]
fn a_drain_runs_the_tick_that_it_names() {
    let folder = Folder::with_store();
    let mut report = application(&folder);
    let drain = |name: &str| {
        let tick = json!({ "name": name, "at": "2024-02-29T02:00:00Z" });
        json!({ "type": "drain", "tick": tick })
    };
    for _ in 0..2 {
        report.write(&drain("report"));
        let tick = report.handle("applied");
        assert_eq!(
            [&tick["source"], &tick["topic"], &tick["key"]],
            ["sendoff.schedule", "$sendoff.tick", "report"]
        );
        assert!(tick["id"].as_str().unwrap().starts_with("report@2024-02-29T02:00:00"), "{tick}");
        assert_eq!(report.next("drained")["error"], Value::Null);
    }
    report.write(&drain("other"));
    assert!(report.next("drained")["error"].is_string());
}

#[test]
fn a_bad_schedule_is_refused_by_name() {
    let folder = Folder::with_store();
    for (cron, zone, expected) in [
        ("*/90 * * * *", "UTC", "only its first value"),
        ("0 25 * * *", "UTC", "hour"),
        ("0 3 * * *", "Europe/Olso", "Europe/Olso"),
        ("0 0 30 2 *", "UTC", "date"),
    ] {
        let output = folder.feed(&["worker"], format!("{}\n", start_line(cron, zone)).as_bytes());
        let error = output.json()["error"].to_string();
        assert!(
            output.code != 0 && error.contains("report") && error.contains(expected),
            "{error}"
        );
    }
}
