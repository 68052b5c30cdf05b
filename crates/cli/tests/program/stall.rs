//! Stalls and their causes in the log, the metrics, `status` and `doctor`.

use std::io::Write;
use std::process::{ChildStdin, Command};

use sendoff_conformance::servers::{Postgres, free_port, fresh_database, nats};
use serde_json::Value;

use crate::program::folder::{Folder, Process, until};
use crate::program::http;

const TOKEN: &str = "0123456789abcdef";
const MODES: [&[&str]; 3] = [&[], &["--mode", "row-locks"], &["--layout", "messaging"]];
const EXTERNAL_ROW: &str = r#"INSERT INTO messaging_outbox (source, id, header) VALUES ('/s', '1',
    '{"ce-specversion":["1.0"],"ce-id":["1"],"ce-source":["/s"],"ce-type":["t"]}')"#;

/// A store with one due message in the outbox. Stalls are reported after 300 ms.
fn folder(url: &str) -> Folder {
    let folder = Folder::new();
    configure(&folder, url, "file:out.jsonl");
    folder.run(&["migrate"]).ok();
    folder.run(&["migrate", "--layout", "messaging"]).ok();
    folder.run(&["send", "--topic", "t", "--key", "k", "--id", "1", "x"]).ok();
    folder
}

fn configure(folder: &Folder, url: &str, to: &str) {
    let settings =
        "[relay]\nalert_every = \"100ms\"\ncancel_after = \"1s\"\n[log]\nformat = \"json\"";
    folder.write("sendoff.toml", format!("store = \"{url}\"\nto = \"{to}\"\n{settings}\n"));
}

/// Runs `sql` in a session that stays open, and returns its pid.
fn session(url: &str, sql: &str) -> (u32, Process, ChildStdin) {
    let mut command = Command::new("psql");
    command.args([url, "-XqAt", "-v", "ON_ERROR_STOP=1"]);
    let (mut psql, mut input) = Process::spawn_with_input(command);
    writeln!(input, "{sql};\nSELECT 'pid ' || pg_backend_pid();").unwrap();
    until("psql answers", || {
        assert!(psql.is_running(), "{}", psql.err());
        psql.out().contains("pid ")
    });
    (psql.out().rsplit_once("pid ").unwrap().1.trim().parse().unwrap(), psql, input)
}

/// Waits for a log event, with this cause if it has one.
fn logged(process: &Process, event: &str, cause: &str) -> Value {
    let mut found = None;
    until(&format!("{event} {cause} is logged"), || {
        let log = process.err();
        let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        found = lines
            .find(|line| line["event"] == event && line["cause"].as_str().unwrap_or("") == cause);
        found.is_some()
    });
    found.unwrap()
}

/// Starts a subcommand that serves HTTP, and returns its port.
fn serving(folder: &Folder, arguments: &[&str]) -> (Process, u16) {
    let mut command = folder.command(arguments);
    command.env("SENDOFF_SERVE_TOKENS", TOKEN).env("SENDOFF_RELAY_ALERT_EVERY", "100ms");
    let process = Process::spawn(command);
    let port = || {
        let text = process.out() + &process.err();
        text.split_once("http://127.0.0.1:")?.1.split_once('/')?.0.parse().ok()
    };
    until("it listens", || port().is_some());
    let port = port().unwrap();
    (process, port)
}

fn await_metric(port: u16, sample: &str) {
    let header = format!("authorization: Bearer {TOKEN}\r\n");
    until(sample, || http::text_with(port, "/metrics", &header).contains(sample));
}

#[test]
fn status_and_doctor_answer_under_a_table_lock_and_name_its_holder() {
    let url = fresh_database().unwrap();
    let folder = folder(&url);
    let holder = session(&url, "BEGIN; LOCK sendoff.outbox, messaging_outbox");
    for layout in [MODES[0], MODES[2]] {
        let doctor = folder.start(&[&["doctor", "--json"], layout].concat());
        let status = folder.run(&[&["status", "--json"], layout].concat());
        assert_eq!((status.code, &status.error()["kind"]), (1, &"locked".into()));
        assert!(status.err.contains(&format!("pid {} ", holder.0)), "{status:?}");
        let doctor = doctor.wait();
        assert_eq!(
            (doctor.code, &doctor.json()["stall"]["blocker"]["pid"]),
            (11, &holder.0.into())
        );
    }
}

#[test]
fn every_kind_of_relay_reports_a_locked_row_and_stays_ready() {
    for mode in MODES {
        let url = fresh_database().unwrap();
        let folder = folder(&url);
        let lock = "BEGIN; SELECT FROM sendoff.outbox, messaging_outbox FOR UPDATE";
        let holder = session(&url, &format!("{EXTERNAL_ROW}; {lock}"));
        let (relay, port) =
            serving(&folder, &[&["relay", "--listen", "127.0.0.1:0"], mode].concat());
        assert_eq!(logged(&relay, "stalled", "locked")["blocker_pid"], holder.0, "{mode:?}");
        await_metric(port, "sendoff_stalled{cause=\"locked\"} 1");
        assert_eq!(http::request(port, "GET", "/health/ready", b"").0, 200);
        drop(holder);
        logged(&relay, "resumed", "");
        await_metric(port, "sendoff_stalled{cause=\"locked\"} 0");
    }
}

#[cfg(feature = "nats")]
#[test]
fn serve_reports_a_missing_relay_and_status_an_unavailable_target() {
    for url in ["sqlite:shop.db".to_owned(), fresh_database().unwrap()] {
        let folder = folder(&url);
        let (serve, port) = serving(&folder, &["serve", "--listen", "127.0.0.1:0"]);
        logged(&serve, "stalled", "no_relay");
        await_metric(port, "sendoff_stalled{cause=\"no_relay\"} 1");
        assert!(folder.run(&["status"]).ok().out.contains("STALLED      no_relay: "));
        configure(&folder, &url, &format!("nats://127.0.0.1:{}/S", free_port().unwrap()));
        let relay = folder.start(&["relay"]);
        logged(&relay, "stalled", "target");
        for command in ["status", "doctor"] {
            assert_eq!(folder.run(&[command, "--json"]).json()["stall"]["cause"], "target");
        }
        folder.run(&["pause", "--topic", "t"]).ok();
        logged(&serve, "resumed", "");
    }
}

#[cfg(feature = "script")]
#[test]
fn a_host_reports_a_trigger_that_is_dropped_while_it_runs() {
    let folder = folder("sqlite:shop.db");
    std::fs::create_dir(folder.path("acme")).unwrap();
    let http = format!("[http]\nlisten = \"127.0.0.1:0\"\ntokens = [\"{TOKEN}\"]");
    let rest = "[db]\nurl = \"sqlite:shop.db\"\n[tenant.acme]\nscripts = \"acme\"";
    folder.write("host.toml", format!("{http}\n{rest}\n"));
    let (host, port) = serving(&folder, &["host"]);
    folder.database().execute_batch("DROP TRIGGER sendoff_outbox_pair").unwrap();
    logged(&host, "stalled", "schema");
    await_metric(port, "sendoff_stalled{cause=\"schema\"} 1");
}

#[test]
#[cfg(target_os = "linux")]
fn the_process_with_the_sqlite_write_lock_is_named() {
    let folder = folder("sqlite:shop.db");
    let database = folder.database();
    database.execute_batch(&format!("{EXTERNAL_ROW}; BEGIN IMMEDIATE")).unwrap();
    for layout in [MODES[0], MODES[2]] {
        until("status names this process", || {
            let status = folder.run(&[&["status", "--json"], layout].concat()).ok().json();
            status["stall"]["blocker"]["pid"] == std::process::id()
        });
    }
}

#[test]
fn on_sqlite_a_refused_delete_stops_neither_other_messages_nor_other_cleanup() {
    let folder = folder("sqlite:shop.db");
    folder.run(&["send", "--topic", "t", "--id", "2", "x"]).ok();
    let database = folder.database();
    let refuse = "BEGIN SELECT RAISE(ABORT, 'refused'); END";
    let setup = format!(
        "CREATE TRIGGER one BEFORE DELETE ON sendoff_outbox WHEN old.id = '1' {refuse};
         CREATE TRIGGER keys BEFORE DELETE ON sendoff_message_key {refuse};
         UPDATE sendoff_message_key SET sent_at = 0;
         INSERT INTO sendoff_inbox (consumer, source, id, handled_at) VALUES ('c', 's', 'i', 0)"
    );
    database.execute_batch(&setup).unwrap();
    let count = |table: &str| -> i64 {
        database.query_row(&format!("SELECT count(*) FROM {table}"), [], |row| row.get(0)).unwrap()
    };
    let relay = folder.start(&["relay", "--once"]);
    until("the other message is settled", || count("sendoff_outbox") == 1);
    database.execute_batch("DROP TRIGGER one").unwrap();
    assert!(relay.wait().ok().err.contains("cleanup_failed"));
    assert_eq!((count("sendoff_message_key"), count("sendoff_inbox")), (2, 0));
}

#[test]
fn hidden_rows_and_revoked_privileges_never_end_as_drained() {
    let url = fresh_database().unwrap();
    let folder = folder(&url);
    let role = format!("relay_{}", url.rsplit_once('/').unwrap().1);
    folder.run(&["roles", "--relay", &role, "--apply"]).ok();
    session(&url, &format!("ALTER ROLE {role} LOGIN; GRANT ALL ON messaging_outbox TO {role}"));
    configure(
        &folder,
        &format!("postgres://{role}@{}", url.split_once('@').unwrap().1),
        "file:out.jsonl",
    );
    let on_both = |sql: &str| {
        session(
            &url,
            &["sendoff.outbox", "messaging_outbox"].map(|name| sql.replace('@', name)).join(";"),
        )
    };
    let fails = |arguments: &[&str], words: &str| {
        let output = folder.run(arguments);
        let text = format!("{output:?}");
        assert!(output.code != 0 && text.contains(words) && !text.contains("drained"), "{text}");
    };
    on_both("ALTER TABLE @ ENABLE ROW LEVEL SECURITY");
    for mode in MODES {
        fails(&[&["relay", "--once"], mode].concat(), "row-level security");
    }
    for command in ["relay", "status", "doctor"] {
        fails(&[command], "row-level security");
    }
    on_both(&format!("CREATE POLICY relay ON @ TO {role} USING (true)"));
    for mode in MODES {
        folder.run(&[&["relay", "--once"], mode].concat()).ok();
    }
    on_both("CREATE POLICY tenant ON @ AS RESTRICTIVE USING (id = 'x')");
    fails(&["relay", "--once"], "row-level security");
    on_both(&format!(
        "DROP POLICY tenant ON @; REVOKE DELETE ON @ FROM {role}; SELECT sendoff.send('t')"
    ));
    fails(&["relay", "--once"], "permission denied");
    fails(&["doctor"], "no DELETE privilege");
}

#[test]
fn a_move_to_another_cluster_keeps_key_order_and_is_refused_without_the_sequence() {
    let url = fresh_database().unwrap();
    let folder = folder(&url);
    folder.run(&["relay", "--once"]).ok();
    folder.run(&["send", "--topic", "t", "--key", "k", "--id", "2", "x"]).ok();
    let dump = Command::new("pg_dump").arg(&url).output().unwrap();
    assert!(dump.status.success(), "{}", String::from_utf8_lossy(&dump.stderr));
    let dump = String::from_utf8(dump.stdout).unwrap();
    // Logical replication copies the rows, but not the sequences.
    let (sequences, rest): (Vec<_>, Vec<_>) =
        dump.lines().partition(|line| line.starts_with("SELECT pg_catalog.setval("));
    let cluster = Postgres::start().unwrap();
    let moved = cluster.create_database("moved").unwrap();
    session(&moved, &(rest.join("\n") + "\n"));
    configure(&folder, &moved, "file:out.jsonl");
    let refused = folder.run(&["relay", "--once"]);
    assert!(refused.code == 5 && refused.err.contains("setval"), "{refused:?}");
    assert_eq!(folder.run(&["status", "--json"]).json()["stall"]["cause"], "sequence");
    session(&moved, &sequences.join("\n"));
    folder.run(&["send", "--topic", "t", "--key", "k", "--id", "3", "x"]).ok();
    let ids: Vec<Value> = folder.arrived("t").iter().map(|line| line["id"].clone()).collect();
    assert_eq!(ids, ["1", "2", "3"]);
}

#[cfg(feature = "nats")]
#[test]
fn a_resend_that_nats_drops_is_counted_as_a_duplicate() {
    let folder = folder("sqlite:shop.db");
    let stream = format!("resent{}", fastrand::u64(..));
    let to = format!("{}/{stream}?create=true&prefix={stream}", nats().unwrap());
    configure(&folder, "sqlite:shop.db", &to);
    folder.run(&["send", "--topic", "t", "--key", "k", "x"]).ok();
    folder.run(&["retention", "--keep", "1d"]).ok();
    assert_eq!(folder.run(&["relay", "--once", "--json"]).ok().json()["duplicates"], 0);
    for mode in &MODES[..2] {
        folder.run(&["resend", "--from", "1h", "--yes"]).ok();
        let output = folder.run(&[&["relay", "--once"], *mode].concat()).ok();
        assert!(output.out.contains("the target dropped 2 as duplicates"), "{output:?}");
    }
}
