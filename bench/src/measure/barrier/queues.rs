//! 10,000 empty handlers, timed from their creation to the start of the continuation: a batch, a Celery
//! chord and a BullMQ flow.
//!
//! `bench/run` installs the last two in the directory named by `SENDOFF_BENCH_PEERS`. If that fails, the
//! table says so. Their private Redis has default settings, so unlike PostgreSQL it does not sync
//! each commit to disk.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, json};
use tokio::process::{Child, Command};

use crate::failure::{During, Failure, Result};
use crate::measure::{Answer, Budget, log_progress};
use crate::statistics::{median, ratio, to_f64};
use crate::table::{Table, thousands};

const MEMBERS: u64 = 10_000;
const FOLDER: &str = "SENDOFF_BENCH_PEERS";

/// The output of a comparison script.
#[derive(Debug, Deserialize)]
struct ScriptOutput {
    members: u64,
    seconds: f64,
}

/// Each run's figure, by side.
type Runs = BTreeMap<String, Vec<f64>>;

const SIDES: [(&str, &str); 6] = [
    ("transaction_batch", "a batch, each handler in a transaction"),
    ("transaction", "the same without a barrier"),
    ("call_batch", "a batch, without transactions"),
    ("call", "the same without a barrier"),
    ("bullmq_flow", "BullMQ flow, on Redis"),
    ("celery_chord", "Celery chord, on Redis"),
];

pub(super) async fn measure(budget: &Budget) -> Result<Answer> {
    let (repeats, mut runs) = (budget.pick(1, 3), Runs::new());
    if budget.wants("fan_out") {
        runs = run_batches(repeats).await?;
    }
    let left_out = run_queues(budget, repeats, &mut runs).await.err();
    let mut table = Table::new(&["10,000 empty handlers", "members/s", "all runs"]);
    let rate = |name: &str| median(runs.get(name).cloned().unwrap_or_default());
    for (name, what) in SIDES.into_iter().filter(|(name, _)| runs.contains_key(*name)) {
        table.row(vec![what.to_owned(), thousands(rate(name)), format!("{:.0?}", runs[name])]);
    }
    let [transaction, call] =
        ["transaction", "call"].map(|name| ratio(rate(&format!("{name}_batch")), rate(name)));
    let text = format!(
        "{table}\nA batch keeps {transaction} of the rate with transactions, and {call} without. Target: 0.7.{}",
        left_out
            .map(|why| format!("\nRuns of BullMQ and Celery were left out: {why}."))
            .unwrap_or_default()
    );
    Ok(Answer { text, json: Map::from_iter([("fan_out".to_owned(), json!(runs))]) })
}

async fn run_batches(repeats: usize) -> Result<Runs> {
    const OPERATION: &str = "running batches";
    let mut run = Command::new(script("../worker/run"));
    run.args(["batch", &MEMBERS.to_string(), &repeats.to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    let output = run.spawn().during(OPERATION)?.wait_with_output().await.during(OPERATION)?;
    serde_json::from_slice(&output.stdout).during(OPERATION)
}

async fn run_queues(budget: &Budget, repeats: usize, runs: &mut Runs) -> Result<()> {
    let folder = std::env::var_os(FOLDER)
        .map(PathBuf::from)
        .ok_or_else(|| Failure::new("bench/run has not installed them"))?;
    let redis = Redis::start().await?;
    for repeat in 1..=repeats {
        if budget.wants("bullmq_flow") {
            runs.entry("bullmq_flow".into())
                .or_default()
                .push(run_flow(&folder, redis.port).await?);
        }
        if budget.wants("celery_chord") {
            runs.entry("celery_chord".into())
                .or_default()
                .push(run_chord(&folder, redis.port).await?);
        }
        log_progress(&format!("{repeat} of {repeats}: BullMQ and Celery"));
    }
    Ok(())
}

async fn run_flow(folder: &Path, port: u16) -> Result<f64> {
    let mut node = Command::new("node");
    node.arg(script("flow.mjs"))
        .arg(MEMBERS.to_string())
        .current_dir(folder)
        .env("FLOW_REDIS_PORT", port.to_string());
    rate("the BullMQ flow", node).await
}

async fn run_chord(folder: &Path, port: u16) -> Result<f64> {
    let python = folder.join("venv/bin/python");
    let url = format!("redis://127.0.0.1:{port}/1");
    let mut workers = Command::new(&python);
    let mut workers: Child = workers
        .arg(script("chord.py"))
        .arg("worker")
        .current_dir(folder)
        .env("CHORD_REDIS_URL", &url)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .during("starting Celery's workers")?;
    let mut sender = Command::new(&python);
    sender
        .arg(script("chord.py"))
        .args(["run", &MEMBERS.to_string()])
        .current_dir(folder)
        .env("CHORD_REDIS_URL", &url);
    let rate = rate("the Celery chord", sender).await;
    end(&mut workers).await;
    rate
}

/// Sends SIGTERM, and kills the process if it does not exit.
async fn end(child: &mut Child) {
    if let Some(pid) = child.id().and_then(|pid| i32::try_from(pid).ok()) {
        let pid = rustix::process::Pid::from_raw(pid);
        if let Some(pid) = pid {
            // It may have exited already.
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
        }
    }
    if tokio::time::timeout(Duration::from_secs(10), child.wait()).await.is_err() {
        let _ = child.kill().await;
    }
}

async fn rate(what: &str, mut command: Command) -> Result<f64> {
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(Duration::from_secs(180), output)
        .await
        .map_err(|_| Failure::new(format!("{what} did not end in 180 s")))?
        .during(what)?;
    let text = String::from_utf8_lossy(&output.stdout);
    let printed =
        text.lines().last().and_then(|line| serde_json::from_str::<ScriptOutput>(line).ok());
    let Some(printed) = printed.filter(|printed| printed.members == MEMBERS) else {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let last = stderr.lines().last().unwrap_or("it printed nothing").to_owned();
        return Err(Failure::new(format!("{what}: {last}")));
    };
    Ok(to_f64(printed.members) / printed.seconds.max(1e-6))
}

fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("peers").join(name)
}

/// A private Redis server, in memory.
#[derive(Debug)]
struct Redis {
    port: u16,
    _child: Child,
    _folder: tempfile::TempDir,
}

impl Redis {
    async fn start() -> Result<Self> {
        const OPERATION: &str = "starting a private Redis";
        let folder = tempfile::tempdir().during(OPERATION)?;
        let port = TcpListener::bind(("127.0.0.1", 0))
            .and_then(|listener| listener.local_addr())
            .during(OPERATION)?
            .port();
        let child = Command::new("redis-server")
            .args(["--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--port"])
            .arg(port.to_string())
            .arg("--dir")
            .arg(folder.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .during(OPERATION)?;
        for _ in 0..100 {
            if tokio::net::TcpStream::connect(("127.0.0.1", port)).await.is_ok() {
                return Ok(Self { port, _child: child, _folder: folder });
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Err(Failure::new("a private Redis did not take connections within 5 s"))
    }
}
