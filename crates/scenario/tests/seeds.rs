//! Runs many seeds, and describes those that fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use sendoff_conformance::cases::scaled;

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

fn run(backend: Backend, seed: u64) -> (Arc<World>, Vec<Violation>) {
    // The workers draw their jitter from this generator too.
    fastrand::seed(seed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    match backend {
        Backend::Memory => builder.enable_time().start_paused(true),
        _ => builder.enable_all(),
    };

    builder.build().unwrap().block_on(async {
        let world = World::new(backend, Scenario::draw(seed)).await;
        let violations = match tokio::spawn(world.clone().play()).await {
            Ok(()) => rules::check(&world),
            Err(panic) => {
                let at = world.ledger().now();
                vec![Violation { kind: "the run panicked", at, subject: panic.to_string() }]
            }
        };
        (world, violations)
    })
}

/// The violation, with the subscribers and the latest events that it names.
fn describe(world: &World, seed: u64, Violation { kind, at, subject }: &Violation) -> String {
    let Scenario { workers, concurrency, features, versions, .. } = &world.scenario;
    let mut lines = vec![
        format!("seed {seed}: {kind}: {subject}, at {at:.3?}"),
        format!("{workers} workers with concurrency {concurrency}, {features:?}"),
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
        self.reach.add(seed, &world.ledger().reached);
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

fn run_seeds(backend: Backend, count: u64, threads: usize) -> Reach {
    let first = number("SENDOFF_SIMULATION_SEED").unwrap_or(1);
    let seeds = Mutex::new(first..first + count);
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

fn seed_count(variable: &str, by_default: u64) -> u64 {
    number(variable).unwrap_or(if is_set("SENDOFF_SIMULATION_SEED") { 1 } else { by_default })
}

fn run_on_database(backend: Backend) {
    let count = seed_count("SENDOFF_SIMULATION_DATABASE_SEEDS", scaled(2, 100));
    run_seeds(backend, count, DATABASE_RUNS_AT_ONCE);
}

#[test]
fn the_rules_hold_in_virtual_time() {
    let count = seed_count("SENDOFF_SIMULATION_SEEDS", VIRTUAL_SEEDS);

    // A short run shares the machine with other tests.
    let cores = std::thread::available_parallelism().unwrap().get();
    let threads = if count > VIRTUAL_SEEDS { cores } else { 1 };
    run_seeds(Backend::Memory, count, threads).check(count);
}

#[test]
fn the_rules_hold_on_postgres() {
    run_on_database(Backend::Postgres);
}

#[test]
fn the_rules_hold_on_mysql() {
    run_on_database(Backend::MySql);
}

#[test]
fn the_rules_hold_on_sqlite() {
    run_on_database(Backend::Sqlite);
}

#[test]
fn a_seed_replays_exactly() {
    let moments = |seed| {
        let (world, _) = run(Backend::Memory, seed);
        Vec::from_iter(world.ledger().trace.iter().map(|(moment, _)| *moment))
    };
    for seed in 1..=3 {
        assert!(moments(seed) == moments(seed), "seed {seed} took another course");
    }
}
