//! The relay process: the library as a user would assemble it, plus the wrappers that write marks.

use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use sendoff_brokers::Target;
use sendoff_core::Relay;
use sendoff_core::relay::{
    Backoff, Hold, RelayCounters, RelaySettings, RowLockRelay, RowLockSettings,
};
use sendoff_core::store::{ClaimStore, OutboxStore};
use sendoff_stores::mysql::{MySqlOptions, MySqlStore};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore, WalOptions, WalStore};
use sendoff_stores::sqlite::{SqliteOptions, SqliteStore};
use tokio::signal::unix::{SignalKind, signal};

use crate::failed;
use crate::marks::Marks;
use crate::watched::{InjectedFailures, WatchedClaims, WatchedPublisher, WatchedStore};

/// A kind of relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Mode {
    /// Lanes and leases.
    #[default]
    Lanes,
    /// Row locks. A quarantined message does not hold its key, so no poison messages are sent.
    RowLocks,
}

impl Mode {
    /// The command-line value.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Lanes => "lanes",
            Self::RowLocks => "row-locks",
        }
    }
}

/// The number of messages per claim.
const BATCH: usize = 4;

/// Arguments of a relay process.
#[derive(Debug, Clone, clap::Args)]
pub struct RelayArguments {
    /// `postgres://...`, `mysql://...` or `sqlite:PATH`.
    #[arg(long)]
    pub store: String,
    /// Whether to read the slot of emitted messages.
    #[arg(long, action = clap::ArgAction::Set, default_value_t = false)]
    pub wal: bool,
    /// The target's URL.
    #[arg(long)]
    pub to: String,
    /// The file for marks. It must not exist.
    #[arg(long)]
    pub marks: PathBuf,
    /// Poison messages fail until this file exists.
    #[arg(long)]
    pub healed: PathBuf,
    /// The lease, in milliseconds.
    #[arg(long)]
    pub lease_ms: u64,
    /// What a failed message holds back.
    #[arg(long, default_value_t = Hold::Key)]
    pub hold: Hold,
    /// The kind of relay.
    #[arg(long, value_enum, default_value_t)]
    pub mode: Mode,
    /// One in this many messages fails its first publish.
    #[arg(long, default_value_t = 40)]
    pub fails_one_in: u128,
    /// One in this many messages fails for a second or two in each process.
    #[arg(long, default_value_t = 400)]
    pub stubborn_one_in: u128,
    /// Delays the result of each ordered run, so that faults can hit it.
    #[arg(long, default_value_t = 0)]
    pub run_delay_ms: u64,
}

/// Runs a relay until SIGTERM, or until the harness exits.
///
/// # Errors
/// If the store, publisher, relay or marks file cannot be set up.
pub async fn run(arguments: RelayArguments) -> io::Result<RelayCounters> {
    let mut term = signal(SignalKind::terminate())?;
    let marks = Arc::new(Marks::create(&arguments.marks)?);
    let (store, claims) = open_store(&arguments.store, arguments.wal)?;
    let lease = Duration::from_millis(arguments.lease_ms);
    let publish_timeout = lease.mul_f64(0.6);
    let publisher = Arc::new(WatchedPublisher::new(
        Target::parse(&arguments.to).map_err(|error| failed("opening the publisher", error))?,
        marks.clone(),
        InjectedFailures {
            fails_one_in: arguments.fails_one_in,
            stubborn_one_in: arguments.stubborn_one_in,
            run_delay: Duration::from_millis(arguments.run_delay_ms),
            healed: (arguments.mode == Mode::Lanes).then_some(arguments.healed),
        },
        publish_timeout,
    ));
    let harness_gone = harness_gone();
    let stop = async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = harness_gone => {}
        }
    };
    if arguments.mode == Mode::RowLocks {
        let claims = Arc::new(WatchedClaims::new(claims, marks));
        let relay = RowLockRelay::builder(claims, publisher)
            .settings(RowLockSettings {
                batch: BATCH,
                publish_timeout,
                poll: Duration::from_millis(25),
                ..RowLockSettings::default()
            })
            .report(|report| eprintln!("{report:?}"))
            .build()
            .map_err(|error| failed("building the relay", error))?;
        return Ok(relay.run(stop).await);
    }
    let store = Arc::new(WatchedStore::new(store, marks));
    let relay = Relay::builder(store, publisher.clone())
        .settings(RelaySettings {
            lease,
            publish_timeout,
            poll: Duration::from_millis(25),
            hold: arguments.hold,
            backoff: Backoff { first: Duration::from_millis(20), max: Duration::from_millis(300) },
            ..RelaySettings::default()
        })
        .report(|report| eprintln!("{report:?}"))
        .build()
        .map_err(|error| failed("building the relay", error))?;
    publisher.name_relay(relay.id().as_str());
    Ok(relay.run(stop).await)
}

/// Signals when the harness exits, which closes the pipe on standard input.
fn harness_gone() -> tokio::sync::oneshot::Receiver<()> {
    let (gone, seen) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let ended = io::copy(&mut io::stdin().lock().by_ref(), &mut io::sink());
        drop(ended);
        gone.send(())
    });
    seen
}

/// The store interfaces for lane relays and row-lock relays.
type Sides = (Arc<dyn OutboxStore>, Arc<dyn ClaimStore>);

fn open_store(url: &str, wal: bool) -> io::Result<Sides> {
    let operation = "opening the store";
    if let Some(path) = url.strip_prefix("sqlite:") {
        let store = SqliteStore::open(path.as_ref(), SqliteOptions::default());
        let store = Arc::new(store.map_err(|error| failed(operation, error))?);
        return Ok((store.clone(), store));
    }
    if url.starts_with("mysql:") {
        let store = MySqlStore::open(url, &MySqlOptions::default());
        let store = Arc::new(store.map_err(|error| failed(operation, error))?);
        return Ok((store.clone(), store));
    }
    let open = || PostgresStore::new(url, PostgresOptions::default());
    let store = Arc::new(open().map_err(|error| failed(operation, error))?);
    if wal {
        let slot =
            open().and_then(|outbox| WalStore::without_layout(outbox, WalOptions::default()));
        return Ok((Arc::new(slot.map_err(|error| failed(operation, error))?), store));
    }
    Ok((store.clone(), store))
}
