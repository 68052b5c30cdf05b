//! Every command works on PostgreSQL under the role that the manual gives it.

mod logins;

use rustix::process::Signal;
use sendoff_conformance::servers::Nats;
use serde_json::{Value, json};

use self::logins::{Logins, read};
use crate::program::folder::{Process, until};
use crate::program::http::{log_in, request_with, text_with};
use crate::program::serve::{SECRET, TOKEN};
use crate::program::worker::{Application, start};

#[test]
fn every_command_runs_under_its_documented_role() {
    let logins = Logins::new();
    logins.folder.write("members", "a\nb\n");
    logins.folder.write("more", "c\n");
    logins.folder.write(
        "sendoff.toml",
        format!("[serve]\ntokens = '{TOKEN}'\ncallback_secret = '{SECRET}'"),
    );

    run_steps(&logins, "steps.txt");
    an_acker_reads_all_but_the_saved_state(&logins);
    run_consumers(&logins);
    run_host(&logins);
    run_worker(&logins);
    run_steps(&logins, "steps-with-subscribers.txt");
    run_servers(&logins);

    // It warns that no relay is running. A failed check has another exit code.
    let doctor = logins.start("doctor").wait();
    assert!(doctor.code == 10 && !doctor.out.contains("denied"), "{doctor:?}");

    logins.assert_all_commands_ran();
}

fn run_steps(logins: &Logins, file: &str) {
    let steps = read(&format!("tests/program/roles/{file}"));
    for line in steps.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.strip_prefix("sql: ") {
            Some(sql) => logins.sql(sql),
            None => drop(logins.run(line)),
        }
    }
}

fn wait_for(logins: &Logins, line: &str, text: &str) {
    until(&format!("`{line}` shows {text}"), || logins.run(line).out.contains(text));
}

/// A service only logs a statement that was refused, and carries on.
fn stop(service: Process) {
    service.signal(Signal::TERM);
    let log = service.wait().ok().err;
    assert!(!log.contains("denied"), "{log}");
}

fn port_of(service: &Process) -> u16 {
    until("it listens", || service.out().contains('\n'));
    let started: Value = serde_json::from_str(service.out().lines().next().unwrap()).unwrap();
    started["port"].as_u64().unwrap().try_into().unwrap()
}

fn an_acker_reads_all_but_the_saved_state(logins: &Logins) {
    let mut whole = logins
        .run(&format!("barrier status child --json --store {}", logins.url("coordinator")))
        .json();
    let mut partial = logins.run("barrier status child --json").json();

    assert_eq!(whole["state_value"].take(), 7);
    assert_eq!(partial["state_value"].take(), Value::Null);
    assert_eq!(partial, whole);
}

fn run_consumers(logins: &Logins) {
    let nats = Nats::start().unwrap();
    let broker = format!("{}/ACKS?create=true", nats.url());
    logins.run("barrier create remote --members-file more");
    logins.run("send --topic acks --id malformed x");
    logins.run(r#"send --topic acks {"barrier":"remote","member":"c"}"#);
    logins.run(&format!("relay --once --to {broker}"));

    let acks = logins.start(&format!("barrier consume --from {broker}"));
    wait_for(logins, "barrier status remote --json", r#""complete":true"#);
    wait_for(logins, "messages list --inbox", "malformed");
    stop(acks);

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap();
    let rejecting =
        axum::Router::new().fallback(async || axum::http::StatusCode::UNPROCESSABLE_ENTITY);
    runtime.spawn(async move { axum::serve(listener, rejecting).await });

    let mut command =
        logins.command(&format!("consume --from {broker} --to http://{address} --consumer shop"));
    command.env("SENDOFF_WEBHOOK_SECRETS", format!("whsec_{}", "abcd".repeat(11)));
    let consumer = Process::spawn(command);
    wait_for(logins, "messages list --inbox --consumer shop", "malformed");
    stop(consumer);

    logins.run("messages requeue --inbox --consumer shop --all");
    logins.run("quarantine discard --inbox --consumer barrier-acks --all");
}

fn run_host(logins: &Logins) {
    let folder = &logins.folder;
    let url = logins.url(logins.role_of("host"));
    folder.write(
        "host.toml",
        format!("[db]\nurl = '{url}'\nmigrate = false\n[tenant.acme]\nscripts = 'scripts'"),
    );
    std::fs::create_dir(folder.path("scripts")).unwrap();
    folder.write("scripts/router.lua", "function on_route() return 'order' end");
    folder.write(
        "scripts/order.lua",
        "function on_queue()
           native.db.put('k', 1)
           native.barrier.create({ id = 'scripted', members = { 'a' } })
           native.barrier.ack('scripted', 'a')
         end",
    );

    let host = logins.start("host");
    logins.run("send --topic acme.orders {}");
    wait_for(logins, "barrier list --tenant acme", "scripted");
    stop(host);
}

fn run_worker(logins: &Logins) {
    let mut start = start(&json!({}));
    let report = json!({ "name": "report", "topics": [], "timeout_ms": 60_000, "schedule": { "cron": "0 3 29 FEB *" } });
    start["subscribers"].as_array_mut().unwrap().push(report);
    let mut application = Application::spawn(logins.command("worker"), &start);
    application.next("ready");
    // Messages would otherwise also wait for the relay of the earlier steps.
    logins.run("subscribers remove sendoff.relay");

    logins.run("barrier create batch --members-file more");
    logins.run("send --topic orders.placed --key k --id c --header sendoff-batch=batch x");
    assert_eq!(application.answer("rejected"), "c");
    wait_for(logins, "barrier status batch --json", r#""complete":true"#);
    logins.run("barrier why batch");
    logins.run("barrier retry batch");
    assert_eq!(application.answer("applied"), "c");

    logins.run("send --topic orders.placed --key k --id order x");
    for repair in ["messages retry order --yes", "messages requeue order"] {
        assert_eq!(application.answer("rejected"), "order");
        wait_for(logins, "messages list --state quarantined --json", r#""order""#);
        logins.run(repair);
    }
    assert_eq!(application.answer("applied"), "order");

    logins.run("subscribers run report");
    assert_eq!(application.handle("rejected")["key"], "report");
    wait_for(logins, "messages list --state quarantined", "report@");
    logins.run("messages requeue --subscriber report --all");
    assert_eq!(application.handle("applied")["key"], "report");

    logins.run("messages resend --subscriber billing --id published --yes");
    assert_eq!(application.answer("applied"), "published");

    application.write(&json!({ "type": "stop" }));
    drop(application.input);
    let log = application.relay.wait().ok().err;
    assert!(!log.contains("denied"), "{log}");
}

fn run_servers(logins: &Logins) {
    let server = logins.start("serve --json --listen 127.0.0.1:0");
    let bearer = format!("authorization: Bearer {TOKEN}\r\n");
    let plan = br#"{"id":"served","members":["a"]}"#;
    let created = request_with(port_of(&server), "POST", "/v1/barriers", &bearer, plan);
    assert_eq!(created.status, 201, "{}", created.value);
    stop(server);

    let console = logins.start("console --json --port 0");
    let port = port_of(&console);
    let started: Value = serde_json::from_str(&console.out()).unwrap();
    let (_, ticket) = started["login"].as_str().unwrap().split_once('#').unwrap();
    let session = log_in(port, ticket);
    for page in ["", "/messages", "/subscribers", "/barriers?id=batch"] {
        let text = text_with(port, &format!("/console{page}"), &session);
        assert!(!text.contains("denied"), "{page}: {text}");
    }
    stop(console);
}
