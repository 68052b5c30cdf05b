//! Behind a PgBouncer that no setting mentions, and under an administrator's defaults.

use std::io::Write;
use std::process::Command;

use rustix::process::Signal;
use sendoff_conformance::servers::{
    PgBouncer, Postgres, PostgresConfig, free_port, fresh_database, pooled,
};
use serde_json::json;

use crate::program::folder::{Folder, Process, until};
use crate::program::worker::{Application, configure, run, send, start};

/// Runs each statement as its own transaction.
fn psql(url: &str, statements: &[&str]) -> String {
    let mut command = Command::new(Postgres::psql().unwrap());
    command.args([url, "-XqAt", "-v", "ON_ERROR_STOP=1"]);
    let output = command.args(statements.iter().flat_map(|sql| ["-c", sql])).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// PgBouncer sets the first two excluded settings for each client. The third is reset by every
/// transaction, but keeps its source. A newer PgBouncer manages the statements that it has renamed.
const LEFTOVERS: &str = "SELECT name FROM pg_settings WHERE source = 'session' \
        AND name NOT IN ('application_name', 'client_encoding', 'transaction_isolation') \
    UNION ALL SELECT statement FROM pg_prepared_statements WHERE name !~ '^PGBOUNCER_' \
    UNION ALL SELECT 'an advisory lock' FROM pg_locks WHERE locktype = 'advisory' \
        AND pid = pg_backend_pid() \
    UNION ALL SELECT pg_listening_channels() \
    UNION ALL SELECT 'a temporary object' WHERE pg_my_temp_schema() <> 0";

/// The pooler hands out its 15 connections in turn, so this visits each.
fn assert_clean(url: &str, after: &str) {
    assert_eq!(psql(url, &[LEFTOVERS; 15]), "", "after {after}");
}

fn folder_for(url: &str, settings: &str) -> Folder {
    let folder = Folder::new();
    folder.write("sendoff.toml", format!("store = '{url}'\nto = 'file:out.jsonl'\n{settings}"));
    folder
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

#[cfg(feature = "script")]
#[test]
fn commands_work_and_leave_nothing_on_the_poolers_connections() {
    let direct = fresh_database().unwrap();
    let url = pooled(&direct).unwrap();
    let folder = folder_for(&url, "");
    for command in ["migrate", "send --topic t body", "relay --once", "status", "quarantine list"] {
        folder.run(&words(command)).ok();
    }
    let is_detected = |variables: &[(&str, &str)]| {
        folder.run_with(&["doctor"], variables).out.contains("through a pooler")
    };
    assert!(is_detected(&[]));
    assert!(!is_detected(&[("SENDOFF_STORE", &direct)]));
    assert_clean(&url, "the commands");

    let relay = folder.start(&["relay"]);
    until("the relay polls instead of listening", || relay.err().contains("relying on polling"));
    folder.run(&words("send --topic t late")).ok();
    until("both are delivered", || folder.read("out.jsonl").lines().count() == 2);
    relay.signal(Signal::TERM);
    relay.wait().ok();
    assert_clean(&url, "a relay");

    std::fs::create_dir(folder.path("scripts")).unwrap();
    folder.write("scripts/default.lua", "function on_queue(event) end");
    folder.write("host.toml", format!("[db]\nurl = '{url}'\n[tenant.acme]\nscripts = 'scripts'"));
    let host = folder.start(&["host"]);
    folder.run(&words("send --topic acme.x {}")).ok();
    until("the script has run", || folder.run(&words("status --json")).json()["published"] == 3);
    host.signal(Signal::TERM);
    host.wait().ok();
    assert_clean(&url, "the host");
}

#[test]
fn doctor_warns_if_the_pooler_does_not_keep_prepared_statements() {
    let url = pooled(&fresh_database().unwrap()).unwrap();
    let folder = folder_for(&url, "postgres.pooler = 'prepared'");
    folder.run(&["migrate"]).ok();

    let report = folder.run(&["doctor"]).out;
    let has_warning = report.contains("no pooler seems to keep prepared statements");

    assert_eq!(has_warning, !PgBouncer::keeps_statements().unwrap(), "{report}");
    assert_clean(&url, "doctor");
}

#[test]
fn a_wrong_address_for_wake_ups_is_reported_and_stops_nothing() {
    let url = pooled(&fresh_database().unwrap()).unwrap();
    let closed = format!("postgres://shop:hunter2@127.0.0.1:{}/shop", free_port().unwrap());
    let folder = folder_for(&url, &format!("postgres.listen_url = '{closed}'"));
    folder.run(&["migrate"]).ok();

    let relay = folder.start(&["relay"]);
    until("the wrong address is reported", || relay.err().contains("at postgres.listen_url"));
    folder.run(&words("send --topic t polled")).ok();
    until("a poll finds the message", || folder.read("out.jsonl").lines().count() == 1);
    assert!(!relay.err().contains("hunter2"));
}

#[test]
fn a_full_pooler_is_named_and_no_session_is_blamed() {
    let direct = fresh_database().unwrap();
    let url = pooled(&direct).unwrap();
    let operator = folder_for(&direct, "");
    operator.run(&["migrate"]).ok();

    let replica = folder_for(&url, "");
    configure(&replica, "relay.lease = '3s'\nrelay.publish_timeout = '1s'");

    let mut subscribers = start(&json!({}));
    let mail = start(&json!({ "name": "mail", "topics": ["mail"] }))["subscribers"][0].take();
    subscribers["subscribers"].as_array_mut().unwrap().push(mail);
    let mut application = Application::spawn(replica.command(&["worker"]), &subscribers);
    application.next("ready");
    send(&operator, "a1");
    assert_eq!(application.read()["messages"][0]["id"], "a1");

    // The pooler has 15 connections. One of these transactions is the handler's.
    let open_transaction = |number| {
        let mut command = Command::new(Postgres::psql().unwrap());
        command.args([&url, "-XqAt"]);
        let (client, mut input) = Process::spawn_with_input(command);
        writeln!(input, "BEGIN; INSERT INTO sendoff.inbox (consumer, source, id) VALUES ('billing', 'shop', 'a{number}');").unwrap();
        (client, input)
    };
    let handlers = Vec::from_iter((1..=15).map(open_transaction));

    let all_are = |state: &str| {
        let listed = run(&operator, "subscribers");
        [0, 1].iter().all(|index| listed["subscribers"][index]["state"] == state)
    };
    until("the lease has expired", || all_are("blocked"));
    let shown = operator.run(&["subscribers"]).out;
    assert!(shown.contains("filled the connection pooler"), "{shown}");
    assert!(!shown.contains("pg_terminate") && !shown.contains("subscribers remove"), "{shown}");

    let waiting = operator.run(&[
        "send",
        "--topic",
        "t",
        "x",
        "--store",
        &format!("{url}?connect_timeout=2"),
    ]);
    assert!(waiting.err.contains("pooler is full"), "{waiting:?}");

    drop(handlers);
    until("the worker is back", || all_are("ok"));
}

/// The driver looks up such types with prepared statements of its own.
#[test]
fn an_external_table_with_enums_leaves_nothing_either() {
    let url = pooled(&fresh_database().unwrap()).unwrap();
    psql(
        &url,
        &["CREATE TYPE state AS ENUM ('pending', 'published', 'failed');
           CREATE TYPE body AS ENUM ('on', 'off');
           CREATE DOMAIN no AS int;
           CREATE TABLE switches (no no PRIMARY KEY, topic text, body body, state state);
           INSERT INTO switches VALUES (1, 't', 'on', 'pending'), (2, NULL, 'on', 'pending'),
                                       (3, 't', 'off', 'pending')"],
    );
    let layout = "source = 'shop'\n[layout]\nname = 'custom'\ntable = 'switches'\norder = 'no'\nid = 'no'\n\
                  topic = 'topic'\nbody = 'body'\nstatus = 'state'";
    let folder = folder_for(&url, layout);
    for (command, code) in
        [("doctor", 10), ("relay --once --batch 1", 3), ("show 2", 0), ("quarantine list", 0)]
    {
        let output = folder.run(&words(command));
        assert_eq!(output.code, code, "{command}: {output:?}");
        assert_clean(&url, command);
    }
    assert_eq!(folder.deliveries("out.jsonl").len(), 2);
}

#[test]
fn wal_mode_names_a_pooler_that_refuses_replication() {
    let settings = vec![("wal_level".to_owned(), "logical".to_owned())];
    let config = PostgresConfig { fsync: false, settings, ..PostgresConfig::default() };
    let server = Postgres::start_with(config).unwrap();
    let (direct, pooler) = (server.url(), PgBouncer::start(&server.url()).unwrap());
    let url = pooler.url_of(&direct);
    let table = "CREATE TABLE outboxevent \
                 (id int, aggregatetype text, aggregateid text, type text, payload text)";
    psql(&url, &[table]);
    let folder = folder_for(&url, "source = 'shop'\nlayout.name = 'debezium'\nrelay.mode = 'wal'");
    // PgBouncer passes replication on from 1.23.
    let init = folder.run(&words("wal init"));
    let is_refused = init.code != 0;
    assert_eq!(init.err.contains("connect directly"), is_refused, "{init:?}");
    folder.run(&["wal", "init", "--store", &direct]).ok();
    let doctor = folder.run(&["doctor"]);
    assert!(doctor.out.contains("matches the layout"), "{doctor:?}");
    assert_eq!(doctor.out.contains("does not pass replication on"), is_refused, "{doctor:?}");
    folder.run(&words("wal drop --force")).ok();
    assert_clean(&url, "WAL mode");
}

/// The trigger fails a statement that runs with the defaults, so no timeout has to expire.
const DEFAULTS: &str = "CREATE SCHEMA app;
    CREATE FUNCTION app.to_regclass(text) RETURNS regclass LANGUAGE sql AS 'SELECT NULL::regclass';
    CREATE FUNCTION app.refuse_defaults() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        ASSERT current_setting('transaction_isolation') = 'read committed', 'isolation';
        ASSERT NOT EXISTS (SELECT FROM pg_settings WHERE setting = '77777'), 'a timeout';
        RETURN NULL;
    END $$;
    CREATE TRIGGER refuse_defaults AFTER INSERT OR DELETE ON sendoff.outbox
        EXECUTE FUNCTION app.refuse_defaults();
    DO $$ DECLARE default_ text; BEGIN
        FOR default_ IN
            SELECT name || ' = 77777' FROM pg_settings WHERE name IN ('statement_timeout',
                'lock_timeout', 'idle_in_transaction_session_timeout', 'idle_session_timeout',
                'transaction_timeout')
            UNION VALUES ('default_transaction_isolation = serializable'),
                         ('search_path = app, pg_catalog')
        LOOP
            EXECUTE format('ALTER DATABASE %I SET %s', current_database(), default_);
        END LOOP;
    END $$";

#[test]
fn the_defaults_of_the_database_do_not_apply() {
    let direct = fresh_database().unwrap();
    folder_for(&direct, "").run(&["migrate"]).ok();
    psql(&direct, &[DEFAULTS]);
    for url in [&direct, &pooled(&direct).unwrap()] {
        let folder = folder_for(url, "");
        for command in ["migrate", "send --topic t body", "relay --once --max-wait 30s", "status"] {
            folder.run(&words(command)).ok();
        }
        assert_eq!(folder.deliveries("out.jsonl").len(), 1);
    }
}
