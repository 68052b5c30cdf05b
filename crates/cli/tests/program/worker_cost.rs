//! What a worker costs its database, counted in statements, plans and bytes of WAL.

use std::time::{Duration, Instant};

use sendoff_conformance::servers::{PgBouncer, Postgres, PostgresConfig};
use serde_json::json;

use crate::program::folder::{Folder, until};
use crate::program::worker::{Application, configure, send, start};

/// A server that does nothing but what the test asks of it.
struct Server(Postgres);

impl Server {
    fn start() -> Self {
        let settings = [
            ("shared_preload_libraries", "pg_stat_statements"),
            ("pg_stat_statements.track_planning", "on"),
            ("autovacuum", "off"),
            ("checkpoint_timeout", "1h"),
            ("full_page_writes", "off"),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let config = PostgresConfig { fsync: false, settings, ..PostgresConfig::default() };

        let server = Self(Postgres::start_with(config).unwrap());
        server.sql("CREATE EXTENSION pg_stat_statements");
        folder_for(&server.0.url()).run(&["migrate"]).ok();
        server
    }

    fn sql(&self, sql: &str) -> String {
        self.0.execute("postgres", sql).unwrap().trim().to_owned()
    }

    fn number(&self, sql: &str) -> f64 {
        self.sql(sql).parse().unwrap()
    }
}

fn folder_for(url: &str) -> Folder {
    let folder = Folder::new();
    folder.write("sendoff.toml", format!("store = '{url}'"));
    folder
}

#[test]
fn an_idle_worker_makes_few_statements_and_little_wal() {
    const STATEMENTS: &str = "SELECT sum(calls) FROM pg_stat_statements";
    const WAL_BYTES: &str = "SELECT pg_current_wal_insert_lsn() - '0/0'";

    let server = Server::start();
    let folder = folder_for(&server.0.url());
    let mut billing = Application::spawn(folder.command(&["worker"]), &start(&json!({})));
    billing.next("ready");

    // A new worker searches the quarantine again after ten seconds.
    std::thread::sleep(Duration::from_secs(15));

    // The longest period of its usual work is that of the sweep.
    let began = Instant::now();
    let before = [STATEMENTS, WAL_BYTES].map(|query| server.number(query));
    std::thread::sleep(Duration::from_secs(30));
    let after = [STATEMENTS, WAL_BYTES].map(|query| server.number(query));

    let seconds = began.elapsed().as_secs_f64();
    let [statements, wal_bytes] = [0, 1].map(|at| (after[at] - before[at]) / seconds);
    println!("{statements} statements and {wal_bytes} bytes of WAL a second");

    // The usual figure is about 20. A busy machine makes it open connections, whose statements count too.
    assert!(statements < 25.0 && wal_bytes < 500.0);
}

#[test]
fn an_idle_worker_writes_little_more_than_its_heartbeats_to_sqlite() {
    // A page of the default size, with its header in the WAL.
    const FRAME_BYTES: f64 = 4096.0 + 24.0;

    let folder = Folder::with_store();
    let mut billing = Application::spawn(folder.command(&["worker"]), &start(&json!({})));
    billing.next("ready");

    // An open snapshot keeps SQLite from reusing the WAL, so each write makes the file longer.
    let reader = folder.database();
    until("the WAL is empty", || {
        let is_busy = reader.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0));
        is_busy.is_ok_and(|is_busy: bool| !is_busy)
    });
    reader.execute_batch("BEGIN").unwrap();
    assert!(reader.prepare("SELECT 1 FROM sendoff_lane").unwrap().exists([]).unwrap());

    // The relay takes its lane, and then writes its expiry ahead.
    std::thread::sleep(Duration::from_secs(5));

    let wal_bytes = || std::fs::metadata(folder.path("shop.db-wal")).unwrap().len() as f64;
    let began = Instant::now();
    let before = wal_bytes();
    std::thread::sleep(Duration::from_secs(30));
    let pages_per_second = (wal_bytes() - before) / FRAME_BYTES / began.elapsed().as_secs_f64();

    // Two heartbeats every 2 s and a registration every 10 s make 1.1. The lane would add 0.5.
    assert!(pages_per_second > 0.0 && pages_per_second < 1.4, "{pages_per_second} pages a second");
}

#[test]
fn statements_are_planned_once_if_pgbouncer_keeps_them() {
    const POLLS: &str = "FROM pg_stat_statements WHERE query LIKE 'SELECT EXISTS%action_request%'";

    let server = Server::start();
    let pooler = PgBouncer::start(&server.0.url()).unwrap();
    let folder = folder_for(&pooler.url_of(&server.0.url()));

    assert!(folder.run(&["doctor"]).out.contains("max_prepared_statements"));

    let keeps_statements = PgBouncer::keeps_statements().unwrap();
    if keeps_statements {
        configure(&folder, "postgres.pooler = 'prepared'");
        assert!(!folder.run(&["doctor"]).out.contains("max_prepared_statements"));
    }

    let mut billing = Application::start(&folder);
    send(&folder, "b1");
    assert_eq!(billing.answer("applied"), "b1");
    until("it has polled often", || {
        server.number(&format!("SELECT coalesce(sum(calls), 0) {POLLS}")) >= 40.0
    });

    // Each of the pooler's 15 connections plans a prepared statement once.
    let plans = server.number(&format!("SELECT sum(plans) {POLLS}"));
    assert_eq!(plans <= 15.0, keeps_statements, "{plans} plans");
}

/// Random ids would write another page of each index to the WAL.
#[test]
fn the_sql_functions_make_ids_that_begin_with_the_time() {
    let server = Server::start();

    for call in ["send('t')", "send_text('t')", "send_json('t')", "send_json('t', id => NULL)"] {
        let before = server.number("SELECT floor(extract(epoch FROM now()) * 1000)");
        let id = server.sql(&format!("SELECT sendoff.{call}"));
        let after = server.number("SELECT ceil(extract(epoch FROM now()) * 1000)");

        let parts = Vec::from_iter(id.split('-'));
        assert_eq!(Vec::from_iter(parts.iter().map(|part| part.len())), [8, 4, 4, 4, 12]);
        assert!(parts[2].starts_with('7') && parts[3].starts_with(['8', '9', 'a', 'b']), "{id}");

        let millis = u64::from_str_radix(&parts[..2].concat(), 16).unwrap() as f64;
        assert!((before..=after).contains(&millis), "{id}");
    }

    let many = "SELECT count(DISTINCT sendoff.send('t')) FROM generate_series(1, 10000)";
    assert_eq!(server.sql(many), "10000");
}
