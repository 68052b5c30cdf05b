//! Drives the chain: starts servers and processes, then kills them while sending transfers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use sendoff_conformance::servers::Postgres;
use sendoff_core::store::OutboxAdmin;
use sendoff_core::{Message, Outbox};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore};
use tokio_postgres::{Client, NoTls};

use super::result::{ChainResult, Transfer};
use super::{ACCOUNTS, BALANCE, BANK, BOOKS, Broken};
use crate::environment::{Broker, TargetKind};
use crate::failed;
use crate::process::Process;

/// How long a backlog may take to drain after the last kill, if it keeps shrinking.
const DRAIN_WITHIN: Duration = Duration::from_secs(240);
/// How long a correct chain may make no progress.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A chain that makes no progress for this long is considered finished, correct or not.
const IDLE_TIMEOUT: Duration = Duration::from_secs(6);

/// Settings of a chain run.
#[derive(Debug, Clone, clap::Args)]
pub struct ChainSettings {
    /// How long to send transfers and kill processes, in seconds.
    #[arg(long, default_value_t = 40)]
    pub seconds: u64,
    /// The time between kills, in milliseconds; half of it is random.
    #[arg(long, default_value_t = 700)]
    pub between_ms: u64,
    /// The broker.
    #[arg(long, value_enum, default_value_t = TargetKind::Nats)]
    pub to: TargetKind,
    /// The bug to inject into the consumer.
    #[arg(long, value_enum, default_value_t)]
    pub broken: Broken,
    /// The random seed for the kills.
    #[arg(long)]
    pub seed: Option<u64>,
}

/// Runs the chain and checks the result. `program` is the harness's own executable.
///
/// # Errors
/// If the run cannot continue.
pub fn run(settings: &ChainSettings, program: &Path) -> io::Result<ChainResult> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let mut env = runtime.block_on(Environment::start(program, settings.to, settings.broken))?;
    let stop = Arc::new(AtomicBool::new(false));
    let writing = runtime.spawn(order(env.bank.clone(), Arc::clone(&stop)));
    let mut random = fastrand::Rng::with_seed(settings.seed.unwrap_or_else(|| fastrand::u64(..)));
    // Random kills can miss the two moments that matter most.
    runtime.block_on(env.kill_consumers(KillPoint::AfterCommit))?;
    runtime.block_on(env.kill_consumers(KillPoint::BeforeCommit))?;
    let end = Instant::now() + Duration::from_secs(settings.seconds);
    let mut kills = 2_u32;
    // Restarts can use up the time on a busy machine. At least a quarter of the kills still happen.
    let kills_min = u64::from(kills) + settings.seconds * 1_000 / settings.between_ms.max(100) / 4;
    while Instant::now() < end || u64::from(kills) < kills_min {
        let wait = settings.between_ms / 2 + random.u64(..=settings.between_ms / 2);
        std::thread::sleep(Duration::from_millis(wait));
        env.kill_random(&mut random)?;
        kills += 1;
    }
    stop.store(true, Ordering::SeqCst);
    let transfers = runtime.block_on(writing).map_err(|error| failed("ordering", error))??;
    let result = runtime.block_on(env.settle(&transfers, settings.broken))?;
    Ok(ChainResult { kills, ..result })
}

/// Sends transfers until stopped, despite outages. Returns the committed ones, read back from the
/// database because a commit's response may be lost.
async fn order(url: String, stop: Arc<AtomicBool>) -> io::Result<Vec<Transfer>> {
    let mut n = 0_u64;
    while !stop.load(Ordering::SeqCst) {
        let Ok(mut client) = connect(&url).await else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        while !stop.load(Ordering::SeqCst) {
            n += 1;
            if order_one(&mut client, n).await.is_err() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(4)).await;
        }
    }
    let client = connect(&url).await?;
    let all = "SELECT id, payer, payee, amount FROM transfers ORDER BY id";
    let rows = client.query(all, &[]).await.map_err(|error| failed("reading transfers", error))?;
    Ok(rows
        .iter()
        .map(|row| Transfer {
            id: row.get(0),
            payer: row.get(1),
            payee: row.get(2),
            amount: row.get(3),
        })
        .collect())
}

async fn order_one(client: &mut Client, n: u64) -> Result<(), tokio_postgres::Error> {
    // A transfer to its own payer would leave every balance right, however often it was applied.
    let payer = fastrand::u32(..ACCOUNTS);
    let payee = (payer + fastrand::u32(1..ACCOUNTS)) % ACCOUNTS;
    let payer = payer.cast_signed();
    let payee = payee.cast_signed();
    let amount = fastrand::i64(1..100);

    let id = format!("{n:08}");
    let mut transaction = client.transaction().await?;
    let insert = "INSERT INTO transfers VALUES ($1, $2, $3, $4)";
    transaction.execute(insert, &[&id, &payer, &payee, &amount]).await?;
    let message = Outbox::new("bank").message("transfers").id(id).key(payer.to_string());
    let message: Option<Message> = message.body(format!("{payer} {payee} {amount}")).build().ok();
    if let Some(message) = message {
        Outbox::new("bank").send(&mut transaction, &message).await?;
    }
    // Roll back one in eight.
    if fastrand::u8(..8) == 0 { transaction.rollback().await } else { transaction.commit().await }
}

async fn connect(url: &str) -> io::Result<Client> {
    let connecting = tokio_postgres::connect(url, NoTls).await;
    let (client, connection) = connecting.map_err(|error| failed("connecting", error))?;
    tokio::spawn(connection);
    Ok(client)
}

/// Polls until an SQL condition holds.
async fn until(client: &Client, condition: &str) -> io::Result<()> {
    let (query, begun) = (format!("SELECT {condition}"), Instant::now());
    while begun.elapsed() < TIMEOUT {
        if client.query_one(&query, &[]).await.map_err(|error| failed("polling", error))?.get(0) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Err(failed("waiting", condition))
}

/// Where a handler is when its consumer is killed.
enum KillPoint {
    BeforeCommit,
    /// Before the broker has the acknowledgement.
    AfterCommit,
}

/// Servers and processes.
struct Environment {
    postgres: Postgres,
    broker: Broker,
    bank: String,
    books: String,
    receipts: PathBuf,
    processes: Vec<Process>,
    folder: tempfile::TempDir,
}

impl Environment {
    async fn start(program: &Path, to: TargetKind, broken: Broken) -> io::Result<Self> {
        let folder = tempfile::Builder::new().prefix("sendoff-chain-").tempdir()?;
        let postgres = Postgres::start()?;
        let (bank, books) = (postgres.create_database("bank")?, postgres.create_database("books")?);
        for (url, tables) in [(&bank, BANK), (&books, BOOKS)] {
            let store = PostgresStore::new(url, PostgresOptions::default());
            let store = store.map_err(|error| failed("opening the store", error))?;
            store.migrate().await.map_err(|error| failed("migrating", error))?;
            let client = connect(url).await?;
            let made = client.batch_execute(tables).await;
            made.map_err(|error| failed("making tables", error))?;
        }
        let accounts = format!(
            "INSERT INTO accounts SELECT n, {BALANCE} FROM generate_series(0, {}) AS n",
            ACCOUNTS - 1
        );
        let made = connect(&books).await?.batch_execute(&accounts).await;
        made.map_err(|error| failed("opening accounts", error))?;
        // A tiny duplicate window leaves duplicates for the inbox to detect.
        let broker = Broker::start(to, true, Duration::from_millis(100), folder.path()).await?;
        let stream = broker.url();
        let receipts = folder.path().join("receipts.jsonl");
        let to_file = format!("file:{}", receipts.display());
        let log = |name: &str| folder.path().join(format!("{name}.log"));
        let process = |name: &str, arguments: &[&str]| {
            let mut command = Command::new(program);
            command.args(arguments);
            Process::start(command, log(name))
        };
        let consumer =
            ["chain-consumer", "--store", &books, "--from", &stream, "--broken", broken.as_str()];
        let processes = vec![
            process("relay-bank", &["chain-relay", "--store", &bank, "--to", &stream])?,
            process("consumer", &consumer)?,
            // A standby.
            process("consumer-2", &consumer)?,
            process("relay-books", &["chain-relay", "--store", &books, "--to", &to_file])?,
        ];
        Ok(Self { postgres, broker, bank, books, receipts, processes, folder })
    }

    async fn kill_consumers(&mut self, point: KillPoint) -> io::Result<()> {
        let locking = |error| failed("holding a handler", error);
        let client = connect(&self.books).await?;
        client.batch_execute("BEGIN; LOCK book IN SHARE MODE").await.map_err(locking)?;
        let blocked = "EXISTS (SELECT FROM pg_locks WHERE relation = 'book'::regclass \
                       AND mode = 'RowExclusiveLock' AND NOT granted)";
        until(&client, blocked).await?;
        let after_commit = matches!(point, KillPoint::AfterCommit);
        if after_commit {
            let count = "(SELECT count(*) FROM book)";
            let before: i64 = client.query_one(count, &[]).await.map_err(locking)?.get(0);
            self.broker.kill()?;
            client.batch_execute("COMMIT").await.map_err(locking)?;
            until(&client, &format!("{count} > {before}")).await?;
        }
        self.processes[1..=2].iter_mut().try_for_each(Process::kill)?;
        if after_commit {
            self.broker.restart()?;
        }
        self.processes[1..=2].iter_mut().try_for_each(Process::restart)
    }

    /// Kills a random process or server, and restarts it shortly afterwards.
    fn kill_random(&mut self, random: &mut fastrand::Rng) -> io::Result<()> {
        let down = Duration::from_millis(random.u64(0..150));
        match random.u8(..10) {
            0 => {
                self.postgres.kill()?;
                std::thread::sleep(down);
                self.postgres.restart()
            }
            1 => self.broker.crash(down),
            n => {
                // Mostly the consumers.
                let place = [1, 2, 1, 2, 1, 0, 3, 2][usize::from(n - 2)];
                let process = &mut self.processes[place];
                process.kill()?;
                std::thread::sleep(down);
                process.restart()
            }
        }
    }

    /// Waits until everything has arrived or progress stops, and checks the result.
    async fn settle(&mut self, transfers: &[Transfer], broken: Broken) -> io::Result<ChainResult> {
        let begun = Instant::now();
        let (mut last, mut moved) = (ChainResult::default(), Instant::now());
        loop {
            tokio::time::sleep(Duration::from_millis(300)).await;
            self.processes.iter_mut().try_for_each(Process::check_alive)?;
            let result = self.result(transfers).await?;
            if result != last {
                (last, moved) = (result, Instant::now());
            }
            let complete = last.lost == 0 && last.without_receipt == 0;
            // Duplicates may arrive a little later.
            let enough = match broken {
                Broken::NoInbox if last.twice == 0 => TIMEOUT,
                _ if complete => IDLE_TIMEOUT / 3,
                Broken::No => TIMEOUT,
                Broken::NoInbox | Broken::AckFirst => IDLE_TIMEOUT,
            };
            if moved.elapsed() > enough || begun.elapsed() > DRAIN_WITHIN {
                return Ok(last);
            }
        }
    }

    async fn result(&self, transfers: &[Transfer]) -> io::Result<ChainResult> {
        let reading = |error| failed("reading the books", error);
        let client = connect(&self.books).await?;
        let accounts = client.query("SELECT id, balance FROM accounts", &[]).await;
        let balances: BTreeMap<i32, i64> =
            accounts.map_err(reading)?.iter().map(|row| (row.get(0), row.get(1))).collect();
        let book = client.query("SELECT id FROM book ORDER BY n", &[]).await;
        let book: Vec<String> = book.map_err(reading)?.iter().map(|row| row.get(0)).collect();
        let mut receipts = BTreeSet::new();
        for line in fs::read_to_string(&self.receipts).unwrap_or_default().lines() {
            // The last line may be incomplete.
            if let Ok(line) = serde_json::from_str::<serde_json::Value>(line)
                && let Some(id) = line["id"].as_str()
            {
                receipts.insert(id.to_owned());
            }
        }
        Ok(ChainResult::of(transfers, &balances, &book, &receipts))
    }
}

impl Drop for Environment {
    fn drop(&mut self) {
        // Stop the processes first, so that they log no errors about missing servers.
        self.processes.clear();
        save_logs(self.folder.path());
    }
}

/// Copies the processes' logs to the folder in `SENDOFF_CHAIN_LOGS`, if it is set.
fn save_logs(folder: &Path) {
    if let Ok(keep) = std::env::var("SENDOFF_CHAIN_LOGS") {
        for name in ["relay-bank", "consumer", "consumer-2", "relay-books"] {
            let from = folder.join(format!("{name}.log"));
            drop(fs::copy(from, Path::new(&keep).join(format!("{name}.log"))));
        }
    }
}
