//! A fresh outbox in one of the three stores, and the `sendoff` program that works on it.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use sendoff_conformance::servers::MySql;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::backlog::program;
use crate::environment::{self, Environment};
use crate::failure::{During, Failure, Result};
use crate::machine;
use crate::measure::log_progress;
use crate::measure::mysql::database;
use crate::statistics::{tenth, to_f64};
use crate::workload::{BODY_BYTES, SOURCE, TOPIC};

/// The first id of a backlog. Other messages have lower ones.
pub(super) const BACKLOG_IDS: u64 = 1_000_000_000;
const STEP_MAX: Duration = Duration::from_secs(120);

/// The rows of `bench_number`.
const CHUNK: u64 = 10_000;
const NUMBERS: &str = "CREATE TABLE bench_number (n BIGINT PRIMARY KEY); \
    INSERT INTO bench_number \
    WITH RECURSIVE i (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM i WHERE n < 99) \
    SELECT a.n * 100 + b.n FROM i a, i b";

pub(super) enum Store {
    Postgres,
    MySql(Box<MySql>),
    Sqlite,
}

enum Session {
    Postgres(tokio_postgres::Client),
    MySql(mysql_async::Conn),
    /// The `sqlite3` shell.
    Sqlite(Box<Child>),
}

pub(super) struct Rig {
    session: Session,
    url: String,
    folder: TempDir,
}

impl Rig {
    /// Replaces the last database, so that no run inherits leases or dead rows.
    pub(super) async fn new(env: &Environment, store: &Store) -> Result<Self> {
        const OPERATION: &str = "creating a database";
        let folder = tempfile::tempdir().during("creating a folder")?;
        std::fs::write(folder.path().join("sendoff.toml"), "").during("writing a file")?;
        let (session, url) = match store {
            Store::Postgres => {
                for sql in ["DROP DATABASE IF EXISTS skew WITH (FORCE)", "CREATE DATABASE skew"] {
                    env.admin().batch_execute(sql).await.during(OPERATION)?;
                }
                let url = env.url().replace("/bench", "/skew");
                (Session::Postgres(environment::connect(&url).await?), url)
            }
            Store::MySql(server) => {
                let drop = "SET lock_wait_timeout = 120; DROP DATABASE IF EXISTS skew";
                server.execute("mysql", drop).during(OPERATION)?;
                let url = server.create_database("skew").during(OPERATION)?;
                (Session::MySql(database::connect(&url).await?), format!("{url}?ssl-mode=disabled"))
            }
            Store::Sqlite => {
                let path = folder.path().join("skew.db");
                let shell = Command::new("sqlite3")
                    .args(["-batch", "-bail"])
                    .arg(&path)
                    .stdin(Stdio::piped())
                    .stdout(Stdio::piped())
                    .kill_on_drop(true)
                    .spawn()
                    .during("starting sqlite3")?;
                (Session::Sqlite(Box::new(shell)), format!("sqlite:{}", path.display()))
            }
        };
        let mut rig = Self { session, url, folder };
        rig.run(&["migrate"]).await?;
        if matches!(store, Store::Sqlite) {
            rig.sql("PRAGMA busy_timeout = 60000; PRAGMA journal_mode = WAL").await?;
        }
        rig.sql(NUMBERS).await?;
        env.sample_disk()?;
        Ok(rig)
    }

    /// Runs SQL, in which `OUTBOX` stands for the table. Returns the number that it selects, or 0.
    pub(super) async fn sql(&mut self, sql: &str) -> Result<u64> {
        timeout(STEP_MAX, self.session.run(sql)).await.during("running SQL")?
    }

    /// Inserts `count` messages with ids from `first`. `key` is SQL, in which `n` is below 10,000.
    pub(super) async fn insert(&mut self, first: u64, count: u64, key: &str) -> Result<()> {
        let body = "x".repeat(BODY_BYTES);
        let mut done = 0;
        while done < count {
            let (first, rows) = (first + done, CHUNK.min(count - done));
            let sql = format!(
                "INSERT INTO OUTBOX (id, source, topic, `key`, body) \
                 SELECT {first} + n, '{SOURCE}', '{TOPIC}', {key}, '{body}' \
                   FROM bench_number WHERE n < {rows}"
            );
            self.sql(&sql).await?;
            done += rows;
        }
        Ok(())
    }

    /// Runs a command of `sendoff` to its end.
    pub(super) async fn run(&self, arguments: &[&str]) -> Result<()> {
        let mut command = self.command(arguments)?;
        let output = timeout(STEP_MAX, command.output()).await.during("running sendoff")?;
        let output = output.during("running sendoff")?;
        if output.status.success() {
            return Ok(());
        }
        let error = String::from_utf8_lossy(&output.stderr);
        Err(Failure::new(format!("sendoff {}: {error}", arguments.join(" "))))
    }

    pub(super) fn relay(&self, target: &str) -> Result<Relay> {
        let log = self.folder.path().join("log");
        let process = self
            .command(&["relay", "--to", target])?
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(&log).during("creating the log")?)
            .spawn()
            .during("starting the relay")?;
        Ok(Relay { process, log })
    }

    fn command(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = Command::new(program()?);
        command
            .args(arguments)
            .env("SENDOFF_STORE", &self.url)
            .env("SENDOFF_CONFIG", self.folder.path().join("sendoff.toml"))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        Ok(command)
    }
}

impl Session {
    async fn run(&mut self, sql: &str) -> Result<u64> {
        const OPERATION: &str = "running SQL";
        let unqualified = sql.replace("OUTBOX", "sendoff_outbox");
        match self {
            Self::Postgres(client) => {
                let sql = sql.replace("OUTBOX", "sendoff.outbox").replace('`', "");
                let answers = client.simple_query(&sql).await.during(OPERATION)?;
                let number = answers.iter().find_map(|answer| match answer {
                    tokio_postgres::SimpleQueryMessage::Row(row) => row.get(0)?.parse().ok(),
                    _ => None,
                });
                Ok(number.unwrap_or(0))
            }
            Self::MySql(connection) if sql.starts_with("SELECT") => {
                Ok(connection.query_first(unqualified).await.during(OPERATION)?.unwrap_or(0))
            }
            Self::MySql(connection) => {
                connection.query_drop(unqualified).await.during(OPERATION).map(|()| 0)
            }
            Self::Sqlite(shell) => {
                let ended = || Failure::new("sqlite3 has exited");
                let input = shell.stdin.as_mut().ok_or_else(ended)?;
                let sql = format!("{unqualified};\nSELECT 'done';\n");
                input.write_all(sql.as_bytes()).await.during(OPERATION)?;
                let mut lines = BufReader::new(shell.stdout.as_mut().ok_or_else(ended)?).lines();
                let mut number = 0;
                loop {
                    match lines.next_line().await.during(OPERATION)?.ok_or_else(ended)?.as_str() {
                        "done" => return Ok(number),
                        line => number = line.parse().unwrap_or(0),
                    }
                }
            }
        }
    }
}

pub(super) struct Relay {
    process: Child,
    log: PathBuf,
}

impl Relay {
    /// Kills it and returns its peak memory in MiB. Prints the end of its log unless `finished`.
    pub(super) async fn stop(mut self, finished: bool) -> Result<f64> {
        let peak_kib = self.process.id().and_then(machine::peak_resident_kib).unwrap_or(0);
        self.process.kill().await.during("stopping the relay")?;
        if !finished {
            let log = std::fs::read_to_string(&self.log).unwrap_or_default();
            let earlier = log.lines().count().saturating_sub(5);
            log.lines().skip(earlier).for_each(log_progress);
        }
        Ok(tenth(to_f64(peak_kib) / 1024.0))
    }
}
