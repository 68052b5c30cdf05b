//! Kills, freezes and replaces workers, and crashes their database. Each subscriber must then have
//! applied each committed order once, in key order.
//!
//! With a broker, the orders reach the subscribers through it, and it is killed too.

mod process;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use sendoff_core::backend::Options;
use sendoff_core::store::Which;

pub use self::process::{WorkerArguments, work};
use crate::environment::{Environment, StoreKind, TargetKind};
use crate::failed;
use crate::ledger::Committed;
use crate::process::Process;
use crate::writers::Writers;

const SUBSCRIBERS: [&str; 2] = ["billing", "email"];
const DRAIN_WITHIN: Duration = Duration::from_secs(120);
/// The shortest that NATS allows, so that the relays' duplicates reach the subscribers.
const DEDUP_WINDOW: Duration = Duration::from_millis(100);

/// Injects `rounds` faults, and returns the number of orders. `program` is the harness's executable.
///
/// # Errors
/// If a guarantee was violated, or the run cannot continue.
pub fn run(
    store: StoreKind,
    broker: Option<TargetKind>,
    rounds: usize,
    program: &Path,
) -> io::Result<usize> {
    let mut env =
        Environment::start(store, broker.unwrap_or(TargetKind::File), true, DEDUP_WINDOW)?;
    let url = env.store_url();
    let broker_url = broker.is_some().then(|| env.target_url());
    let log = env.folder().join("workers.log");

    let names = SUBSCRIBERS.map(Into::into);
    let register =
        async { process::build(&url, &names, broker_url.as_deref()).await?.register().await };
    env.block_on(register).map_err(|error| failed("registering", error))?;

    let start = |place: usize| {
        let mut command = Command::new(program);
        command
            .args(["worker", &url])
            .args([&SUBSCRIBERS[..], &SUBSCRIBERS[..1], &SUBSCRIBERS[1..]][place]);
        command.args(broker_url.iter().flat_map(|url| ["--broker", url.as_str()]));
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
            // Kafka is slow to start, so the broker sits out most cycles.
            3 if broker.is_some() && round % 20 == 8 => {
                env.crash_broker(Duration::from_millis(100))?
            }
            4 if store != StoreKind::Sqlite => env.crash_store(true, Duration::from_millis(100))?,
            _ => workers[place] = start(place)?,
        }
    }

    writers.stop()?;
    let orders = env.committed()?;
    drain(&env, orders.len())?;

    for name in SUBSCRIBERS {
        check(&orders, &env.handled(name)?).map_err(|violation| failed(name, violation))?;
    }
    // The inbox would hide a second delivery from the handlers' table.
    if broker.is_some()
        && let Some(id) = env.stored_twice()?.first()
    {
        return Err(failed("reading from the broker", format!("{id} was stored twice")));
    }
    Ok(orders.len())
}

fn drain(env: &Environment, orders: usize) -> io::Result<()> {
    let draining = |error: sendoff_core::Error| failed("draining", error);
    let open =
        async { sendoff_stores::store_drivers().open(&env.store_url(), &Options::default()) };
    let admin = env.block_on(open).map_err(draining)?.admin();

    let begun = Instant::now();
    while begun.elapsed() < DRAIN_WITHIN {
        let stats = env.block_on(admin.stats()).map_err(draining)?;
        let mut is_drained = stats.pending + stats.held + stats.quarantined == 0;
        // The database does not know of the orders that wait at a broker.
        for name in SUBSCRIBERS {
            is_drained = is_drained && env.handled(name)?.len() >= orders;
        }
        if is_drained {
            break;
        }

        // Kills in a row can make a delivery look fatal.
        env.block_on(admin.requeue(&Which::All)).map_err(draining)?;
        sleep(Duration::from_millis(200));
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

    let is_skipped = |one: &Committed| versions.get(&one.order.key) > Some(&one.version);
    if let Some((id, _)) = open.iter().find(|(_, one)| is_skipped(one)) {
        return Err(format!("{id} was skipped: a later order of its key was applied"));
    }
    if open.is_empty() { Ok(()) } else { Err(format!("{} orders were never applied", open.len())) }
}
