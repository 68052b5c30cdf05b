//! Runs random scenarios: the guarantees must hold throughout, and the outbox must drain afterwards.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{join_all, join3};
use sendoff_core::relay::Hold;
use sendoff_core::store::OutboxAdmin;
use tokio::time::{Instant, sleep};

use crate::broker::Broker;
use crate::faults::Fleet;
use crate::link::CALL_TIMEOUT;
use crate::pipe::transfer_time;
use crate::scenario::{BYTES, Dice, Scenario, Transaction};
use crate::trace::{self, note};
use crate::world::{Mode, World, millis, seconds, simulate};
use crate::{reach, workers};

/// Enough to reach every mechanism. `./test simulation` runs far more, in an optimised build.
const SEEDS_DEFAULT: u64 = 200;
const WORKER_SEEDS_DEFAULT: u64 = 150;

/// How many failures are listed.
const FAILURES_MAX: usize = 40;

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

/// Returns the run's violations, and its trace if it `records`.
fn run(seed: u64, records: bool) -> (Vec<String>, Vec<String>) {
    let mut dice = Dice::new(seed);
    let scenario = dice.scenario();
    let transactions = dice.transactions(&scenario);
    let interventions = dice.interventions(&scenario);
    simulate(seed, scenario.setup.clone(), records, async |world| {
        note!("{scenario:?}");
        let fleet = Fleet::start(world, scenario.relays);
        let faults = scenario.faults.iter().map(async |(at, lasts, fault)| {
            sleep(*at).await;
            fleet.suffer(fault, *lasts).await;
        });
        let interventions = interventions.iter().map(async |(at, intervention)| {
            sleep(*at).await;
            intervention.run(world).await;
        });
        let transactions = transactions.into_iter().map(|one| send(world, one));
        join3(join_all(faults), join_all(transactions), join_all(interventions)).await;
        check_drain(world, &scenario).await;
        check_duplicates(world, &scenario);
        (world.ledger().violations.clone(), trace::end())
    })
}

pub(crate) async fn send(
    world: &World,
    Transaction { at, open_for, commits, drafts }: Transaction,
) {
    sleep(at).await;
    let (transaction, ids) = world.insert(drafts).await;
    tokio::select! {
        biased;
        () = world.crashed.notified() => {}
        () = sleep(open_for) => if commits {
            world.commit(transaction, ids).await;
        }
    }
}

pub(crate) async fn check_drain(world: &Arc<World>, scenario: &Scenario) {
    // A call may have to time out, a lease expire, a lane change hands and a retry fall due.
    let recovery = CALL_TIMEOUT + scenario.lease * 4 + hastened_backoff(world);
    let (start, bound) = (Instant::now(), recovery + work(world) * 3);
    note!("the faults have ended; {bound:?} to drain");
    while world.drained(scenario.lease / 2).await.is_none() {
        if start.elapsed() > bound {
            let stats = world.store.stats().await.unwrap();
            let left: Vec<usize> = world.ledger().pending.iter().copied().take(5).collect();
            let violation = format!("progress: {left:?} remain after {bound:?}, of {stats:?}");
            return world.ledger().violations.push(violation);
        }
        // A rejection can be settled after its fault has ended.
        world.requeue_all().await;
    }
}

/// An operator's retries count as attempts, and a row-lock relay's backoff doubles with each, up to
/// a minute whatever the lease.
fn hastened_backoff(world: &World) -> Duration {
    let Mode::RowLocks(settings, _) = &world.setup.mode else { return Duration::ZERO };
    let ledger = world.ledger();
    let pending = ledger.pending.iter().map(|id| &ledger.messages[*id]);
    let attempts = pending.filter(|sent| sent.is_hastened).map(|sent| sent.publishes).max();
    attempts.map_or(Duration::ZERO, |count| (settings.poll * (1 << count.min(16))).min(seconds(60)))
}

/// The time that one relay needs for the pending messages if nothing goes wrong.
fn work(world: &World) -> Duration {
    let (setup, ledger) = (&world.setup, world.ledger());
    let (mut keys, mut bytes) = (BTreeMap::<_, usize>::new(), 0);
    for draft in ledger.pending.iter().map(|id| &ledger.messages[*id].draft) {
        *keys.entry(&draft.key).or_default() += 1;
        bytes += draft.bytes;
    }
    let at_once = match &setup.mode {
        Mode::Lanes(settings) if settings.hold != Hold::All => {
            // A topic root's share is also limited to a sixteenth of the window's bytes.
            let share =
                settings.root_rows_max.map(|rows| rows.min(settings.window_bytes / 16 / BYTES));
            settings.in_flight_max.min(share.unwrap_or(usize::MAX))
        }
        _ => 1,
    };
    let at_once = setup.brokers.iter().map(|broker| broker.slots).fold(at_once, usize::min);
    let steps = ledger.pending.len() / at_once + keys.into_values().max().unwrap_or(0);
    let publish = setup.brokers.iter().map(|broker| broker.latency).max().unwrap();
    let step = publish + setup.link.latency * 2 + millis(5);
    let rates = setup.brokers.iter().map(|broker| broker.bandwidth.rate());
    let transfers = rates.chain([setup.link.bandwidth]).map(|rate| transfer_time(bytes, rate));
    step.mul_f64(steps as f64) + transfers.sum()
}

/// The ledger traces each duplicate to a kill, an expired lease or an overdue answer. Without a fault
/// there is none of those.
fn check_duplicates(world: &World, scenario: &Scenario) {
    // A relay that is short of connections may fail to renew its lease.
    let is_excused = scenario.setup.link.connections.is_some()
        // A relay cannot tell a broker that is busy with other relays from one that is silent.
        || scenario.relays > 1 && world.brokers.iter().any(Broker::was_overloaded)
        || scenario.faults.iter().any(|(_, _, fault)| fault.excuses_duplicates());
    let mut ledger = world.ledger();
    if let Some(first) = ledger.duplicates.first().filter(|_| !is_excused) {
        let violation = format!("duplicates: {}, first m{first}", ledger.duplicates.len());
        ledger.violations.push(violation);
    }
}

type Run = fn(u64, bool) -> (Vec<String>, Vec<String>);

fn first_violation(run: Run, seed: u64) -> Option<String> {
    let violations = catch_unwind(|| run(seed, false).0);
    violations.map_or(Some("the simulation panicked".to_owned()), |all| all.into_iter().next())
}

#[test]
fn random_scenarios_keep_the_guarantees_and_drain() {
    run_seeds(run, SEEDS_DEFAULT);
}

#[test]
fn random_workers_apply_each_message_once_and_in_order() {
    run_seeds(workers::run_seed, WORKER_SEEDS_DEFAULT);
}

fn run_seeds(run: Run, by_default: u64) {
    let first = variable("SENDOFF_SIMULATION_SEED");
    let count = variable("SENDOFF_SIMULATION_SEEDS").unwrap_or(first.map_or(by_default, |_| 1));
    let seeds = first.unwrap_or(1)..=first.unwrap_or(1) + count - 1;
    let next = AtomicU64::new(*seeds.start());
    let reached = Mutex::new(Vec::new());
    let work = || -> Vec<(u64, String)> {
        let failures = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed))
            .take_while(|seed| seeds.contains(seed))
            .filter_map(|seed| Some((seed, first_violation(run, seed)?)))
            .inspect(|(seed, violation)| println!("seed {seed}: {violation}"))
            .take(FAILURES_MAX)
            .collect();
        reached.lock().unwrap().push(reach::take());
        failures
    };
    // A short run shares the machine with other tests.
    let is_long = count > SEEDS_DEFAULT;
    let threads = if is_long { std::thread::available_parallelism().unwrap().get() } else { 1 };
    let failures: BTreeMap<u64, String> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    if let Some(first) = failures.keys().next() {
        panic!("replay with SENDOFF_SIMULATION_SEED={first} SENDOFF_SIMULATION_TRACE=1");
    }
    if count.min(by_default) >= SEEDS_DEFAULT {
        reach::assert_all(&reached.into_inner().unwrap());
    }
}

#[test]
fn a_seed_replays_exactly() {
    let hasher = RandomState::new();
    let hash = |seed| {
        hasher.hash_one(if seed % 4 == 0 { workers::run_seed(seed, true) } else { run(seed, true) })
    };
    for seed in variable("SENDOFF_SIMULATION_SEED").map_or(1..=20, |seed| seed..=seed) {
        assert_eq!(hash(seed), hash(seed), "seed {seed}");
    }
}
