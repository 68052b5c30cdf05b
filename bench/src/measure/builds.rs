//! `builds`: two `sendoff` binaries take turns at the backlog of `relay-nats`.
//!
//! The machine's speed drifts more than two builds differ, so the ratios are taken within each round.

use std::path::{Path, PathBuf};
use std::time::Instant;

use serde_json::{Map, json};
use tokio::process::Command;

use crate::backlog::{program, relay_once};
use crate::contenders::Contender;
use crate::environment::Environment;
use crate::failure::{During, Failure, Result};
use crate::machine;
use crate::measure::{Answer, Budget, log_progress, relay_nats};
use crate::statistics::{Run, median, range, ratio, to_f64};
use crate::table::Table;
use crate::workload::{Keys, Workload};

pub(crate) async fn measure(env: &Environment, budget: &Budget) -> Result<Answer> {
    let unset = || Failure::new("set OTHER_BINARY to the absolute path of the other `sendoff`");
    let other = std::env::var_os("OTHER_BINARY").map(PathBuf::from).ok_or_else(unset)?;
    let programs = [program()?, other];
    let workload = Workload::new(budget.pick(60_000, 200_000), Keys::Uniform(relay_nats::KEYS), 0);
    let mut runs = [Vec::new(), Vec::new()];
    for round in 0.. {
        let begun = Instant::now();
        env.sample_disk()?;
        for side in [round % 2, (round + 1) % 2] {
            let run = drain(env, &programs[side], &workload).await?;
            log_progress(&format!("{}: {:.0}/s", programs[side].display(), run.rate()));
            runs[side].push(run);
        }
        if !budget.has_time_for(begun.elapsed()) {
            break;
        }
    }
    Ok(answer(&runs))
}

/// Each binary creates the schema of its own version. The run's client is the relay process.
async fn drain(env: &Environment, program: &Path, workload: &Workload) -> Result<Run> {
    let reset = "DROP SCHEMA IF EXISTS sendoff CASCADE";
    env.admin().batch_execute(reset).await.during("dropping the schema")?;
    let migrate = Command::new(program).args(["migrate", "--store", env.url()]).output();
    let migrate = migrate.await.during("starting the migration")?;
    if !migrate.status.success() {
        return Err(Failure::new(String::from_utf8_lossy(&migrate.stderr)));
    }
    Contender::Lanes.fill(env.admin(), workload).await?;
    let stream = env.fresh_stream().await?;

    let (cpu_before_us, mark) = (machine::ended_children_us(), env.mark().await?);
    let relay = relay_once(program, "", &["--store", env.url(), "--to", &stream.address]).await?;
    let end = Instant::now();
    let arrived = env.stream_messages().await?;
    if !relay.status.success() || usize::try_from(arrived) != Ok(workload.len()) {
        return Err(Failure::new(format!("{arrived} messages arrived: {}", relay.log)));
    }
    let mut run = env.since(&mark, arrived, end).await?;
    run.cpu.client_us = machine::ended_children_us() - cpu_before_us;
    Ok(run)
}

fn answer(runs: &[Vec<Run>; 2]) -> Answer {
    let mut table = Table::new(&["figure", "this binary", "the other", "ratio"]);
    let mut json = Map::new();
    let relay_us: fn(&Run) -> f64 = |run| run.cpu.client_us / to_f64(run.count);
    // NATS does the same work for both binaries, so its CPU time shows how fast the machine was.
    let to_nats: fn(&Run) -> f64 = |run| run.cpu.client_us / run.cpu.nats_us;
    let figures =
        [("relay_us", relay_us, 1), ("relay_to_nats_cpu", to_nats, 2), ("per_s", Run::rate, 0)];
    for (name, figure, decimals) in figures {
        let [this, other] = runs.each_ref().map(|runs| runs.iter().map(figure).collect::<Vec<_>>());
        let ratios: Vec<f64> = this.iter().zip(&other).map(|(a, b)| ratio(*a, *b)).collect();
        table.row(vec![
            name.to_owned(),
            median_and_range(&this, decimals),
            median_and_range(&other, decimals),
            median_and_range(&ratios, 2),
        ]);
        json.insert(name.to_owned(), json!({ "this": this, "other": other, "ratios": ratios }));
    }
    let rounds = runs[0].len();
    Answer { text: format!("PostgreSQL to JetStream, in {rounds} rounds\n\n{table}"), json }
}

fn median_and_range(values: &[f64], decimals: usize) -> String {
    let [low, high] = range(values.iter().copied());
    format!("{:.decimals$} ({low:.decimals$} - {high:.decimals$})", median(values.to_vec()))
}
