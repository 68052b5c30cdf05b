//! Fills a table and drains it with `sendoff relay --once`, as a user would.

use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use tokio::process::Command;

use crate::environment::Environment;
use crate::failure::{During, Failure, Result};
use crate::machine;
use crate::statistics::{tenth, to_f64};

/// The path of the `sendoff` binary, set by `bench/run`.
pub(crate) const PROGRAM: &str = "SENDOFF_BENCH_PROGRAM";

/// The exit code after `--max-wait`.
const GAVE_UP: i32 = 4;

pub(crate) fn program() -> Result<PathBuf> {
    let unset = || Failure::new(format!("{PROGRAM} is not set; use bench/run"));
    std::env::var_os(PROGRAM).map(PathBuf::from).ok_or_else(unset)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// Sendoff's outbox, with this many keys.
    Outbox(u32),
    /// Debezium's table with the order column and index of the guide.
    OrderedDebezium,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Backlog {
    pub(crate) source: Source,
    pub(crate) messages: u64,
    pub(crate) body_bytes: u64,
}

#[derive(Debug)]
pub(crate) struct Drained {
    pub(crate) peak_mib: f64,
    pub(crate) published: u64,
    /// From the start of the process to its exit.
    pub(crate) took: Duration,
}

impl Backlog {
    fn table(self) -> &'static str {
        if matches!(self.source, Source::Outbox(_)) { "sendoff.outbox" } else { "outboxevent" }
    }

    async fn fill(self, env: &Environment) -> Result<()> {
        let Self { source, messages, body_bytes } = self;
        let body = format!("to_jsonb(repeat(chr(97 + n % 26), {body_bytes} - 2))");
        let insert = match source {
            Source::Outbox(keys) => format!(
                "TRUNCATE sendoff.outbox, sendoff.message_key; \
                 INSERT INTO sendoff.outbox (id, source, topic, key, body) \
                 SELECT gen_random_uuid(), 'shop', 'orders.placed', 'customer-' || n % {keys}, \
                        convert_to({body}::text, 'UTF8')"
            ),
            Source::OrderedDebezium => format!(
                "DROP TABLE IF EXISTS outboxevent; \
                 CREATE TABLE outboxevent (id uuid PRIMARY KEY, aggregatetype varchar(255) NOT NULL, \
                     aggregateid varchar(255) NOT NULL, type varchar(255) NOT NULL, payload jsonb, \
                     no bigint GENERATED ALWAYS AS IDENTITY UNIQUE); \
                 INSERT INTO outboxevent \
                 SELECT gen_random_uuid(), 'Order', 'customer-' || n % 10000, 'Placed', {body}"
            ),
        };
        let sql = format!("{insert} FROM generate_series(1, {messages}) AS n; CHECKPOINT");
        env.admin().batch_execute(&sql).await.during("filling the table")
    }

    /// `arguments` name at least the store and the target. Fails if a row is left, unless they have a
    /// `--max-wait` that ran out.
    pub(crate) async fn drain(self, env: &Environment, arguments: &[&str]) -> Result<Drained> {
        self.fill(env).await?;
        env.sample_disk()?;
        let layout = match self.source {
            Source::Outbox(_) => "",
            Source::OrderedDebezium => {
                "layout.name = 'debezium'\nlayout.order = 'no'\nlayout.delete_published = true"
            }
        };
        let run = relay_once(&program()?, layout, arguments).await?;
        let count = format!("SELECT count(*) FROM {}", self.table());
        let left: i64 = env.admin().query_one(&count, &[]).await.during("counting rows")?.get(0);
        let published = self.messages - left.unsigned_abs();
        let ran_out = run.gave_up() && published > 0;
        let RelayRun { status, log, peak_mib, took } = run;
        if !ran_out && (!status.success() || left > 0) {
            return Err(Failure::new(format!("the relay left {left} rows ({status}): {log}")));
        }
        Ok(Drained { peak_mib, published, took })
    }
}

/// A relay process that has exited.
#[derive(Debug)]
pub(crate) struct RelayRun {
    pub(crate) status: ExitStatus,
    pub(crate) log: String,
    pub(crate) peak_mib: f64,
    took: Duration,
}

impl RelayRun {
    pub(crate) fn gave_up(&self) -> bool {
        self.status.code() == Some(GAVE_UP)
    }
}

/// Runs `sendoff relay --once` with a configuration file of these `settings`.
pub(crate) async fn relay_once(
    program: &Path,
    settings: &str,
    arguments: &[&str],
) -> Result<RelayRun> {
    let folder = tempfile::tempdir().during("creating a folder")?;
    let (config, log) = (folder.path().join("sendoff.toml"), folder.path().join("log"));
    std::fs::write(&config, settings).during("writing the configuration")?;
    let begun = Instant::now();
    let mut relay = Command::new(program)
        .args(["relay", "--once"])
        .args(arguments)
        .env("SENDOFF_CONFIG", config)
        .current_dir(folder.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(&log).during("creating the log")?)
        .kill_on_drop(true)
        .spawn()
        .during("starting the relay")?;
    let mut peak_kib = 0;
    let status = loop {
        peak_kib = peak_kib.max(relay.id().and_then(machine::peak_resident_kib).unwrap_or(0));
        if let Ok(status) = tokio::time::timeout(Duration::from_millis(5), relay.wait()).await {
            break status.during("waiting for the relay")?;
        }
    };
    let took = begun.elapsed();
    let log = std::fs::read_to_string(log).unwrap_or_default();
    Ok(RelayRun { status, log, peak_mib: tenth(to_f64(peak_kib) / 1024.0), took })
}
