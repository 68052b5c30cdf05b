//! Runs many seeds, and describes those that fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use sendoff_conformance::cases::scaled;
use tokio::task::JoinError;

use crate::cover::{self, Labels};
use crate::coverage::Reach;
use crate::database::Backend;
use crate::rules::{self, Violation};
use crate::scenario::Scenario;
use crate::world::World;

const VIRTUAL_SEEDS: u64 = 40;
/// A run on a database mostly waits, so several share the machine.
const DATABASE_RUNS_AT_ONCE: usize = 4;
/// How many events are shown before a violation.
const EVENTS_SHOWN: usize = 14;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

fn is_set(name: &str) -> bool {
    std::env::var_os(name).is_some()
}

/// Returns the run's world, and the panic that ended it early, if any.
fn play(backend: Backend, seed: u64) -> (Arc<World>, Option<JoinError>) {
    // The workers draw their jitter from this generator too.
    fastrand::seed(seed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    if backend.is_virtual() {
        builder.enable_time().start_paused(true);
    } else {
        builder.enable_all();
    }

    builder.build().unwrap().block_on(async {
        let world = World::new(backend, Scenario::draw(seed)).await;
        let panic = tokio::spawn(world.clone().play()).await.err();
        (world, panic)
    })
}

fn run(backend: Backend, seed: u64) -> (Arc<World>, Vec<Violation>) {
    let (world, panic) = play(backend, seed);
    let violations = match panic {
        None => rules::check(&world),
        Some(panic) => {
            let at = world.ledger().trace.last().map_or(Duration::ZERO, |(at, _)| *at);
            vec![Violation { kind: "the run panicked", at, subject: panic.to_string() }]
        }
    };
    (world, violations)
}

/// The violation, with the subscribers and the latest events that it names.
fn describe(world: &World, seed: u64, Violation { kind, at, subject }: &Violation) -> String {
    let Scenario { workers, concurrency, features, loads, versions, .. } = &world.scenario;
    let mut lines = vec![
        format!("seed {seed}: {kind}: {subject}, at {at:.3?}"),
        format!("{workers} workers with concurrency {concurrency}, {features:?} {loads:?}"),
    ];

    let mut known = BTreeSet::new();
    for (version, definitions) in versions.iter().enumerate() {
        for definition in definitions {
            let is_named = subject.contains(definition.name) || is_set("SENDOFF_SIMULATION_TRACE");
            if is_named && known.insert(definition.to_string()) {
                lines.push(format!("version {version}: {definition}"));
            }
        }
    }

    // Ids have a digit. Without an id, the first word is a subscriber's name.
    let is_id =
        |word: &&str| word.starts_with(char::is_alphabetic) && word.contains(char::is_numeric);
    let mut names = Vec::from_iter(subject.split([' ', ',']).filter(is_id));
    if names.is_empty() {
        names.extend(subject.split(' ').next());
    }
    names.extend(["fault:", "pause", "RequeueAll", "Batch", "Reopen"]);

    let ledger = world.ledger();
    let mut events = Vec::from_iter(&ledger.trace);
    events.retain(|(time, event)| time <= at && names.iter().any(|name| event.contains(name)));
    for (time, event) in &events[events.len().saturating_sub(EVENTS_SHOWN)..] {
        lines.push(format!("{:8.3} {event}", time.as_secs_f64()));
    }
    lines.join("\n  ")
}

#[derive(Default)]
struct Tally {
    reach: Reach,
    /// The seeds with each kind of violation.
    failures: BTreeMap<&'static str, BTreeSet<u64>>,
}

impl Tally {
    fn add(&mut self, seed: u64, world: &World, violations: &[Violation]) {
        self.reach.add(seed, world);
        if is_set("SENDOFF_SIMULATION_TRACE") {
            for (time, event) in &world.ledger().trace {
                println!("{:8.3} {event}", time.as_secs_f64());
            }
        }

        for violation in violations {
            let seeds = self.failures.entry(violation.kind).or_default();
            if seeds.is_empty() {
                println!("{}", describe(world, seed, violation));
            }
            seeds.insert(seed);
        }
    }
}

fn run_seeds(backend: Backend, seeds: Vec<u64>, threads: usize) -> Reach {
    let seeds = Mutex::new(seeds.into_iter());
    let tally = Mutex::new(Tally::default());

    let work = || {
        while is_set("SENDOFF_SIMULATION_TALLY") || tally.lock().unwrap().failures.is_empty() {
            let Some(seed) = seeds.lock().unwrap().next() else { return };
            let (world, violations) = run(backend, seed);
            tally.lock().unwrap().add(seed, &world, &violations);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });

    let Tally { reach, failures } = tally.into_inner().unwrap();
    for (kind, seeds) in &failures {
        println!("{:6} × {kind}: seeds {:?}", seeds.len(), Vec::from_iter(seeds.iter().take(20)));
    }
    if let Some(seed) = failures.values().flatten().min() {
        panic!("replay with SENDOFF_SIMULATION_SEED={seed} SENDOFF_SIMULATION_TRACE=1");
    }
    reach
}

/// The seeds that the environment asks for, if any.
fn requested_seeds(count_variable: &str) -> Option<Vec<u64>> {
    let first = number("SENDOFF_SIMULATION_SEED");
    let count = number(count_variable).or(first.map(|_| 1))?;

    let first = first.unwrap_or(1);
    Some(Vec::from_iter(first..first + count))
}

/// Runs a cover of these entries, and this many of the first seeds.
fn run_on_database(backend: Backend, entries: Labels, first_seeds: u64, threads: usize) {
    if let Some(seeds) = requested_seeds("SENDOFF_SIMULATION_DATABASE_SEEDS") {
        run_seeds(backend, seeds, threads);
        return;
    }

    let rehearse = |seed| play(Backend::Memory, seed).0.ledger().reached.clone();
    let mut seeds = cover::choose(&entries, rehearse);
    println!("the cover has the seeds {seeds:?}");

    // The heavy seeds were chosen last, and take longest.
    seeds.reverse();

    let others = Vec::from_iter((1..=first_seeds).filter(|seed| !seeds.contains(seed)));
    seeds.extend(others);
    run_seeds(backend, seeds, threads).check_drawn(entries);
}

fn run_in_real_time(backend: Backend) {
    // Heavy traffic needs a quiet machine in real time. Every run plays it on simulated SQLite.
    let entries = scaled(cover::without_heavy_traffic(), cover::every_entry());
    run_on_database(backend, entries, scaled(0, 100), DATABASE_RUNS_AT_ONCE);
}

#[test]
fn the_rules_hold_in_virtual_time() {
    let seeds = requested_seeds("SENDOFF_SIMULATION_SEEDS");
    let seeds = seeds.unwrap_or_else(|| Vec::from_iter(1..=VIRTUAL_SEEDS));
    let count = seeds.len() as u64;

    // A short run shares the machine with other tests.
    let cores = std::thread::available_parallelism().unwrap().get();
    let threads = if count > VIRTUAL_SEEDS { cores } else { 1 };
    run_seeds(Backend::Memory, seeds, threads).check(count);
}

#[test]
fn the_rules_hold_on_simulated_sqlite() {
    run_on_database(Backend::SimulatedSqlite, cover::every_entry(), scaled(0, 300), scaled(1, 2));
}

#[test]
fn the_rules_hold_on_postgres() {
    run_in_real_time(Backend::Postgres);
}

#[test]
fn the_rules_hold_on_mysql() {
    run_in_real_time(Backend::MySql);
}

#[test]
fn the_rules_hold_on_sqlite() {
    run_in_real_time(Backend::Sqlite);
}

#[test]
fn a_seed_replays_exactly() {
    let moments = |backend, seed| {
        let (world, _) = play(backend, seed);
        Vec::from_iter(world.ledger().trace.iter().map(|(moment, _)| *moment))
    };
    for backend in [Backend::Memory, Backend::SimulatedSqlite] {
        for seed in 1..=3 {
            let is_same = moments(backend, seed) == moments(backend, seed);
            assert!(is_same, "seed {seed} took another course on {backend:?}");
        }
    }
}
