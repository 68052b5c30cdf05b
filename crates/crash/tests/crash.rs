//! Crash rounds: every fault at least once, and many more in a full run.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::Path;
use std::process::Command;

use clap::{Parser, ValueEnum};
use sendoff_conformance::cases::scaled;
use sendoff_crash::marks::Phase;
use sendoff_crash::outcome::Outcome;
use sendoff_crash::round::Fault;
use sendoff_crash::run::{Settings, run};

const PROGRAM: &str = env!("CARGO_BIN_EXE_sendoff-crash");

#[derive(Debug, Parser)]
struct CommandLine {
    #[command(flatten)]
    settings: Settings,
}

fn survives(rounds: u64, arguments: &str) -> Outcome {
    let arguments = format!("--rounds {rounds} {arguments}");
    let line =
        CommandLine::parse_from(std::iter::once("crash").chain(arguments.split_whitespace()));
    let outcome = run(&line.settings, Path::new(PROGRAM), |text| println!("{text}")).unwrap();
    println!("{outcome}");
    assert_eq!(outcome.rounds, rounds);
    assert!(outcome.findings.committed > rounds, "orders were placed all the time");
    // One transaction in ten rolls back, so a short run may have none.
    let is_short = outcome.findings.committed < 600;
    assert!(outcome.rolled_back > 0 || is_short, "some transactions rolled back");
    assert!(outcome.passed(), "{outcome}");
    outcome
}

/// Counts the rounds, over all faults, that hit a message in `phase`.
fn rounds_in(outcome: &Outcome, phase: Phase) -> u64 {
    outcome.landed.values().map(|landed| landed.rounds_in_phase.of(phase)).sum()
}

#[test]
fn nothing_is_lost_overtaken_or_made_up_between_postgres_and_jetstream() {
    let outcome = survives(scaled(18, 150), "--lease-ms 600 --relays 1,2,4");
    assert_eq!(outcome.landed.len(), Fault::value_variants().len(), "{outcome}");
    for phase in Phase::COUNTED {
        let rounds = rounds_in(&outcome, phase);
        assert!(rounds > 0, "no round struck while something was {}", phase.as_str());
    }
}

#[test]
fn emitted_messages_survive_every_fault_in_wal_mode() {
    let outcome = survives(20, "--store postgres-wal --lease-ms 2000 --relays 1,2 --rate 200");
    assert_eq!(outcome.landed.len(), Fault::value_variants().len(), "{outcome}");
}

#[test]
fn nothing_is_lost_overtaken_or_made_up_between_mysql_and_jetstream() {
    let outcome =
        survives(scaled(10, 90), "--store mysql --lease-ms 600 --relays 1,2,4 --rate 300");
    assert_eq!(outcome.landed.len(), Fault::value_variants().len(), "{outcome}");
}

#[test]
fn nothing_is_lost_or_made_up_by_relays_with_row_locks_on_mysql() {
    survives(scaled(3, 12), "--mode row-locks --store mysql --lease-ms 2000 --relays 2 --rate 200");
}

#[test]
fn nothing_is_lost_overtaken_or_made_up_between_sqlite_and_jetstream() {
    survives(scaled(5, 20), "--store sqlite --lease-ms 600 --relays 1,2");
}

#[test]
fn nothing_is_lost_overtaken_or_made_up_between_sqlite_and_a_file() {
    survives(scaled(5, 20), "--store sqlite --to file --lease-ms 600 --relays 1");
}

#[test]
fn hot_keys_keep_their_order_when_a_relay_is_killed_during_a_run_to_a_file() {
    let arguments = "--runs --to file --faults kill-relay --lease-ms 600 --relays 1 --rate 250 --compare-every 5";
    let outcome = survives(scaled(5, 30), arguments);
    assert!(outcome.killed_in_run > 0, "{outcome}");
}

#[test]
fn hot_keys_keep_their_order_when_faults_hit_runs_to_jetstream() {
    let faults = "--faults kill-relay,crash-broker,silence-broker";
    let arguments =
        format!("--runs --to nats-batched {faults} --lease-ms 600 --relays 1 --rate 250");
    let outcome = survives(scaled(6, 40), &arguments);
    assert!(outcome.killed_in_run > 0, "{outcome}");
}

/// Only a full run restarts a broker that is slow to start.
fn survives_on_a_slow_broker(arguments: &str) -> Outcome {
    let faults = scaled("--faults kill-relay,crash-store --relays 1", "--relays 1,2");
    survives(scaled(2, 20), &format!("{arguments} {faults} --lease-ms 4000 --rate 100"))
}

#[test]
fn nothing_is_lost_overtaken_or_made_up_between_postgres_and_kafka() {
    for keys in ["--runs", ""].into_iter().take(scaled(1, 2)) {
        survives_on_a_slow_broker(&format!("--to kafka {keys}"));
    }
}

#[test]
fn nothing_is_lost_overtaken_or_made_up_between_postgres_and_rabbitmq() {
    survives_on_a_slow_broker("--to rabbitmq");
}

#[test]
fn nothing_is_lost_overtaken_or_made_up_between_postgres_and_redis() {
    for keys in ["--runs --relays 1", "--relays 1,2"].into_iter().take(scaled(1, 2)) {
        let outcome = survives(scaled(5, 40), &format!("--to redis {keys} --rate 200"));
        assert_eq!(outcome.landed.len(), Fault::value_variants().len(), "{outcome}");
    }
}

/// The simulation covers these modes, so only `./test full` runs them on real servers.
mod hold_modes {
    use super::survives;

    #[test]
    fn under_all_one_relay_publishes_in_order_and_the_others_take_over() {
        survives(12, "--hold all --lease-ms 600 --relays 1,3 --rate 40");
    }

    #[test]
    fn under_none_nothing_is_lost_or_made_up() {
        survives(12, "--hold none --lease-ms 600 --relays 1,2");
    }
}

#[test]
fn nothing_is_lost_or_made_up_by_relays_with_row_locks() {
    survives(scaled(5, 12), "--mode row-locks --lease-ms 2000 --relays 1,2");
    survives(scaled(2, 4), "--mode row-locks --store sqlite --lease-ms 2000 --relays 1");
}

#[test]
fn a_stream_that_deduplicates_by_id_sees_each_message_once() {
    let outcome = survives(scaled(5, 12), "--lease-ms 600 --relays 2 --dedup-ms 120000");
    assert_eq!(outcome.findings.arrived, outcome.findings.committed);
}

#[test]
fn the_program_reports_its_findings_as_json() {
    let output = Command::new(PROGRAM)
        .args(["--rounds", "2", "--store", "sqlite", "--to", "file", "--relays", "1"])
        .args(["--seed", "5", "--json"])
        .output()
        .unwrap();
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&json["rounds"], &json["seed"], &json["lost"]), (&2.into(), &5.into(), &0.into()));
    assert!(json["committed"].as_u64().unwrap() > 0);
    assert!(output.status.success());
}
