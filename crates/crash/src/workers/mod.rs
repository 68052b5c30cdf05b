//! Kills, freezes and replaces workers, and crashes their database. Each subscriber must then have
//! applied each committed order once, in key order.

mod process;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use sendoff::backend::Options;
use sendoff::store::Which;

pub use self::process::{WorkerArguments, work};
use crate::environment::{Environment, StoreKind, TargetKind};
use crate::failed;
use crate::ledger::Committed;
use crate::process::Process;
use crate::writers::Writers;

const SUBSCRIBERS: [&str; 2] = ["billing", "email"];
const DRAIN_WITHIN: Duration = Duration::from_secs(120);

/// Injects `rounds` faults, and returns the number of orders. `program` is the harness's executable.
///
/// # Errors
/// If a guarantee was violated, or the run cannot continue.
pub fn run(store: StoreKind, rounds: usize, program: &Path) -> io::Result<usize> {
    let mut env = Environment::start(store, TargetKind::File, false, Duration::ZERO)?;
    let (url, log) = (env.store_url(), env.folder().join("workers.log"));
    let register = async { process::build(&url, &SUBSCRIBERS.map(Into::into))?.register().await };
    env.block_on(register).map_err(|error| failed("registering", error))?;
    let start = |place: usize| {
        let mut command = Command::new(program);
        command
            .args(["worker", &url])
            .args([&SUBSCRIBERS[..], &SUBSCRIBERS[..1], &SUBSCRIBERS[1..]][place]);
        Process::start(command, log.clone())
    };
    let mut workers = (0..3).map(start).collect::<io::Result<Vec<_>>>()?;
    let writers = Writers::start(&env.database(), 2, 10, 40.0, fastrand::u64(..))?;
    for round in 0..rounds {
        sleep(Duration::from_millis(fastrand::u64(300..900)));
        let place = fastrand::usize(..workers.len());
        workers[place].check_alive()?;
        match round % 5 {
            1 => {
                workers[place].signal(Signal::STOP)?;
                sleep(process::LEASE * 2);
                workers[place].signal(Signal::CONT)?;
            }
            2 => {
                let old = std::mem::replace(&mut workers[place], start(place)?);
                old.signal(Signal::TERM)?;
                sleep(process::LEASE / 2);
            }
            4 if store != StoreKind::Sqlite => env.crash_store(true, Duration::from_millis(100))?,
            _ => workers[place] = start(place)?,
        }
    }
    writers.stop()?;
    env.block_on(drain(&url)).map_err(|error| failed("draining", error))?;
    let orders = env.committed()?;
    for name in SUBSCRIBERS {
        check(&orders, &env.handled(name)?).map_err(|violation| failed(name, violation))?;
    }
    Ok(orders.len())
}

async fn drain(url: &str) -> sendoff::Result<()> {
    let (admin, begun) =
        (sendoff::store_drivers().open(url, &Options::default())?.admin(), Instant::now());
    while begun.elapsed() < DRAIN_WITHIN {
        let stats = admin.stats().await?;
        if stats.pending + stats.held + stats.quarantined == 0 {
            break;
        }
        // Kills in a row can make a delivery look fatal.
        admin.requeue(&Which::All).await?;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

fn check(orders: &[Committed], handled: &[String]) -> Result<(), String> {
    let mut open = BTreeMap::from_iter(orders.iter().map(|one| (one.order.id.to_string(), one)));
    let mut versions = BTreeMap::new();
    for id in handled {
        let one =
            open.remove(id).ok_or_else(|| format!("{id} was applied twice, or never committed"))?;
        if versions.insert(&one.order.key, one.version) > Some(one.version) {
            return Err(format!("{id} was overtaken"));
        }
    }
    if open.is_empty() { Ok(()) } else { Err(format!("{} orders were never applied", open.len())) }
}
