//! The shared environment: a private PostgreSQL and a private NATS server on loopback, with the
//! same settings for every contender.
//!
//! It starts the servers, provides connections and streams, and measures resource use.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use async_nats::jetstream::Context;
use async_nats::jetstream::stream::{Config, StorageType};
use sendoff_conformance::servers::{Nats, Postgres, PostgresConfig};
use tokio_postgres::{Client, NoTls};

use crate::failure::{During, Failure, Result};
use crate::machine::{self, DiskProbe, DiskRate};
use crate::statistics::{Cpu, Run};
use crate::target::StreamTarget;

/// The stream that all contenders publish to.
const STREAM: &str = "BENCH";

/// Non-default PostgreSQL settings. The WAL is large so that no checkpoint falls into a run by
/// chance. Commits are durable (fsync is on).
pub(crate) const SETTINGS: [(&str, &str); 4] = [
    ("shared_buffers", "256MB"),
    ("max_wal_size", "8GB"),
    ("min_wal_size", "2GB"),
    ("checkpoint_timeout", "30min"),
];

/// The running servers. Dropping it stops them and removes their data.
#[derive(Debug)]
pub(crate) struct Environment {
    admin: Client,
    streams: Context,
    url: String,
    nats_url: String,
    postmaster_pid: u32,
    nats_pid: u32,
    disk: Mutex<DiskProbe>,
    // The servers are dropped last, after their connections.
    _postgres: Postgres,
    _nats: Nats,
}

impl Environment {
    /// Starts both servers.
    ///
    /// # Errors
    /// If a server does not start or is not installed. The error says what to install.
    pub(crate) async fn prepare() -> Result<Self> {
        let (postgres, nats) = tokio::task::spawn_blocking(start_servers)
            .await
            .during("starting the private servers")??;
        let data = postgres.data();
        // The data directory belongs to the server, but its parent is on the same disk.
        let disk = DiskProbe::new(data.parent().unwrap_or(&data))?;
        let url = postgres.create_database("bench").during("creating a database")?;
        let postmaster_pid = postmaster_pid(&postgres)?;
        let nats_url = nats.url();
        let client = async_nats::connect(&nats_url).await.during("connecting to NATS")?;
        Ok(Self {
            admin: connect(&url).await?,
            streams: async_nats::jetstream::new(client),
            nats_url,
            url,
            postmaster_pid,
            nats_pid: machine::child_named("nats-server")
                .ok_or_else(|| Failure::new("the NATS server is not among the child processes"))?,
            disk: Mutex::new(disk),
            _postgres: postgres,
            _nats: nats,
        })
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// A connection for work that is not measured.
    pub(crate) fn admin(&self) -> &Client {
        &self.admin
    }

    /// Samples the rate of durable page writes on PostgreSQL's disk.
    pub(crate) fn sample_disk(&self) -> Result<()> {
        let mut disk = self.disk.lock().unwrap_or_else(PoisonError::into_inner);
        disk.sample(Duration::from_millis(200))
    }

    /// Durable page writes per second, over all samples so far.
    pub(crate) fn disk_rate(&self) -> DiskRate {
        let disk = self.disk.lock().unwrap_or_else(PoisonError::into_inner);
        disk.per_s()
    }

    pub(crate) async fn connect(&self) -> Result<Client> {
        connect(&self.url).await
    }

    /// Recreates the stream empty, with file storage, one replica and deduplication.
    pub(crate) async fn fresh_stream(&self) -> Result<StreamTarget> {
        self.bounded_stream(-1).await
    }

    /// Like [`Environment::fresh_stream`], but the stream drops its oldest messages above `bytes_max`.
    /// -1 means no limit.
    pub(crate) async fn bounded_stream(&self, bytes_max: i64) -> Result<StreamTarget> {
        // It does not exist the first time.
        let _ = self.streams.delete_stream(STREAM).await;
        self.streams
            .create_stream(Config {
                name: STREAM.to_owned(),
                subjects: vec![format!("{STREAM}.>")],
                storage: StorageType::File,
                max_bytes: bytes_max,
                ..Config::default()
            })
            .await
            .during("creating the stream")?;
        let address = format!("{}/{STREAM}", self.nats_url);
        StreamTarget::connect(&self.nats_url, address, STREAM).await
    }

    /// Counts the stream's messages.
    pub(crate) async fn stream_messages(&self) -> Result<u64> {
        let stream = self.streams.get_stream(STREAM).await.during("reading the stream")?;
        Ok(stream.cached_info().state.messages)
    }

    /// Takes a snapshot of the counters, for [`Environment::since`].
    pub(crate) async fn mark(&self) -> Result<Mark> {
        let wal_bytes = self.wal_bytes().await?;
        Ok(Mark { wal_bytes, cpu: self.cpu(), start: Instant::now() })
    }

    /// Measures the resources used since `mark` by `count` operations that finished at `end`.
    pub(crate) async fn since(&self, mark: &Mark, count: u64, end: Instant) -> Result<Run> {
        let cpu = self.cpu().since(mark.cpu);
        let wal_bytes = self.wal_bytes().await?.saturating_sub(mark.wal_bytes);
        Ok(Run { count, took: end.duration_since(mark.start), cpu, wal_bytes })
    }

    fn cpu(&self) -> Cpu {
        Cpu::now(self.postmaster_pid, self.nats_pid)
    }

    async fn wal_bytes(&self) -> Result<u64> {
        let sql = "SELECT pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::bigint";
        let row = self.admin.query_one(sql, &[]).await.during("reading the log's position")?;
        Ok(u64::try_from(row.get::<_, i64>(0)).unwrap_or(0))
    }
}

/// A snapshot of the counters.
#[derive(Debug)]
pub(crate) struct Mark {
    cpu: Cpu,
    wal_bytes: u64,
    /// When it was taken.
    pub(crate) start: Instant,
}

pub(crate) fn postmaster_pid(postgres: &Postgres) -> Result<u32> {
    let pid_file = std::fs::read_to_string(postgres.data().join("postmaster.pid"))
        .during("reading PostgreSQL's process id")?;
    let pid = pid_file.lines().next().and_then(|line| line.trim().parse().ok());
    pid.ok_or_else(|| Failure::new("PostgreSQL's pid file names no process"))
}

fn start_servers() -> Result<(Postgres, Nats)> {
    let settings = SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let postgres = Postgres::start_with(PostgresConfig {
        settings: settings.to_vec(),
        ..PostgresConfig::default()
    })
    .during("starting a private PostgreSQL")?;
    let nats = Nats::start().during("starting a private NATS server")?;
    Ok((postgres, nats))
}

pub(crate) async fn connect(url: &str) -> Result<Client> {
    let (client, connection) =
        tokio_postgres::connect(url, NoTls).await.during("connecting to PostgreSQL")?;
    // The task ends with its client, and errors reach the pending queries.
    tokio::spawn(connection);
    Ok(client)
}
