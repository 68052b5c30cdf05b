//! Runs every example and checks its output.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use sendoff_conformance::servers;

/// Runs a program and returns its output.
fn printed(program: &str, database: Option<&str>) -> String {
    printed_with(program, database.map(|url| ("DATABASE_URL", url)))
}

fn printed_with(program: &str, variable: Option<(&str, &str)>) -> String {
    let mut command = Command::new(program);
    command.envs(variable);
    let output = command.output().unwrap_or_else(|error| panic!("{program}: {error}"));
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{program}: {}\n{errors}", output.status);
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn a_rusqlite_transaction_sends_if_and_only_if_it_commits() {
    assert_eq!(
        printed(env!("CARGO_BIN_EXE_send_rusqlite"), None),
        "ada orders a tent: committed\n\
         bob orders a dragon: rolled back, we do not sell dragons\n\
         orders: 1, messages waiting: 1\n"
    );
}

#[test]
fn an_sqlx_transaction_on_sqlite_sends_if_and_only_if_it_commits() {
    assert_eq!(
        printed(env!("CARGO_BIN_EXE_send_sqlx_sqlite"), None),
        "ada orders a tent: committed\n\
         bob orders a dragon: rolled back, we do not sell dragons\n\
         orders: 1, messages waiting: 1\n"
    );
}

#[test]
fn a_savepoint_that_is_rolled_back_takes_its_message_back() {
    let url = servers::fresh_database().unwrap();
    assert_eq!(
        printed(env!("CARGO_BIN_EXE_send_tokio_postgres"), Some(&url)),
        "order: Ready\n\
         gift: never sent\n\
         the order again: refused\n"
    );
}

#[test]
fn an_sqlx_transaction_on_postgres_sends_if_and_only_if_it_commits() {
    let url = servers::fresh_database().unwrap();
    assert_eq!(
        printed(env!("CARGO_BIN_EXE_send_sqlx_postgres"), Some(&url)),
        "ada orders a tent: committed\n  \
           its message: waiting\n\
         bob orders a dragon: rolled back, we do not sell dragons\n  \
           its message: never sent\n"
    );
}

#[test]
fn a_relay_inside_a_service_delivers_what_the_service_commits() {
    assert_eq!(
        printed(env!("CARGO_BIN_EXE_relay_in_process"), None),
        "confirmed: 3, settled: 3\n\
         waiting: 0\n\
         arrived: placed, packed, shipped\n"
    );
}

#[test]
fn a_consumer_applies_each_delivery_once_in_one_commit_with_its_own_work() {
    let nats = servers::Nats::start().unwrap();
    let url = format!("{}/SHOP?create=true", nats.url());
    assert_eq!(
        printed_with(env!("CARGO_BIN_EXE_consume_rusqlite"), Some(("NATS_URL", &url))),
        "handled: 3, repetitions: 0\n\
         handled: 0, repetitions: 3\n\
         invoices: 3, messages waiting: 3\n"
    );
}

#[tokio::test]
async fn a_stopping_worker_finishes_its_handler() {
    use rustix::process::{Pid, Signal, kill_process};
    let url = servers::fresh_database().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_worker_sqlx"));
    let mut worker = command.env("DATABASE_URL", &url).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(worker.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "ready");
    let admin = sendoff::store_drivers().open(&url, &Default::default()).unwrap().admin();
    let video = sendoff::Message::builder("shop", "videos.uploaded").id("v").body("1");
    admin.send_all(&[video.build().unwrap()]).await.unwrap();
    assert_eq!(lines.next().unwrap(), "handling v");
    kill_process(Pid::from_child(&worker), Signal::TERM).unwrap();
    assert!(worker.wait().unwrap().success());
    let pool = sqlx::PgPool::connect(&url).await.unwrap();
    let done: Vec<String> =
        sqlx::query_scalar("SELECT id FROM done").fetch_all(&pool).await.unwrap();
    assert_eq!((done, admin.stats().await.unwrap().pending), (vec!["v".to_owned()], 0));
}

#[tokio::test]
async fn a_worker_applies_each_message_once_through_a_restart_and_a_kill() {
    let mut server = servers::Postgres::start().unwrap();
    let url = server.create_database("shop").unwrap();
    let admin = sendoff::store_drivers().open(&url, &Default::default()).unwrap().admin();
    admin.migrate().await.unwrap();
    // The videos of one key take a second each, so both faults find work in progress.
    let messages = (0..105).map(|n| {
        let topic = if n < 5 { "videos.uploaded" } else { "orders.placed" };
        sendoff::Message::builder("shop", topic).key("ada").body("1").build().unwrap()
    });
    admin.send_all(&Vec::from_iter(messages)).await.unwrap();
    let start = || {
        let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_worker_sqlx"));
        let command = command.env("DATABASE_URL", &url).stdout(Stdio::null());
        command.kill_on_drop(true).spawn().unwrap()
    };
    let counts = "SELECT count(*) || ' ' || count(DISTINCT id) FROM done";
    let await_rows = |server: &servers::Postgres, rows: u32| {
        let is_reached = |_| {
            std::thread::sleep(std::time::Duration::from_millis(100));
            let answer = server.execute("shop", &format!("SELECT count(*) >= {rows} FROM done"));
            answer.is_ok_and(|answer| answer.trim() == "t")
        };
        assert!((0..1_200).any(is_reached), "{:?}", server.execute("shop", counts));
    };
    let mut first = start();
    await_rows(&server, 1);
    server.kill().unwrap();
    server.restart().unwrap();
    await_rows(&server, 103);
    first.kill().await.unwrap();
    let _second = start();
    await_rows(&server, 105);
    assert_eq!(server.execute("shop", counts).unwrap().trim(), "105 105");
}

#[test]
fn a_custom_publisher_deduplicates_a_repeated_message() {
    assert_eq!(
        printed(env!("CARGO_BIN_EXE_own_publisher"), None),
        "settled: 3\n\
         shop/1: a tent\n\
         shop/2: a rope\n\
         shop/3: a lamp\n"
    );
}

#[test]
fn a_custom_outbox_is_relayed_and_quarantines_rejected_messages() {
    assert_eq!(
        printed(env!("CARGO_BIN_EXE_own_outbox"), None),
        "settled: 2, quarantined: 1\n\
         arrived: orders.placed.1, orders.placed.3\n\
         why/letters.2: no letters here\n"
    );
}

#[test]
fn every_example_is_run_here_and_listed_in_the_readme() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &str| std::fs::read_to_string(folder.join(path)).unwrap();
    let (manifest, readme) = (read("Cargo.toml"), read("README.md"));
    let tests = read("tests/run.rs") + &read("tests/documents/programs.rs");
    let values = |key: &str| -> Vec<String> {
        let lines = manifest.lines().take_while(|line| *line != "[dependencies]");
        let value = |line: &str| line.strip_prefix(key)?.strip_suffix('"').map(str::to_owned);
        // The first name is the package's.
        lines.skip_while(|line| *line != "[[bin]]").filter_map(value).collect()
    };
    let (names, paths) = (values("name = \""), values("path = \""));
    for name in &names {
        assert!(tests.contains(&format!("CARGO_BIN_EXE_{name}\"")), "{name} is not run");
    }
    for path in &paths {
        assert!(readme.contains(&format!("({path})")), "{path} is not in README.md");
    }
    assert!(names.len() >= 8 && names.len() == paths.len(), "{names:?} {paths:?}");
    for entry in std::fs::read_dir(folder).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        assert!(!name.ends_with(".rs") || paths.contains(&name), "{name} is not in Cargo.toml");
    }
}
