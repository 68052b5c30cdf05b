//! Compares contenders in interleaved repeats, checks every run and reports medians.
//!
//! A machine's speed drifts, so only alternating runs give a valid ratio. Each repeat runs every
//! entry once, starting with a different one.

use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};

use crate::brokers::{Broker, Destination};
use crate::contenders::Contender;
use crate::environment::Environment;
use crate::failure::{During, Failure, Result};
use crate::measure::{Budget, log_progress};
use crate::statistics::{Run, Series, Summary, tenth};
use crate::table::{Table, thousands};
use crate::target::Target;
use crate::workload::{Keys, Workload};

/// One contender under one load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    /// Its name in JSON.
    pub(crate) name: &'static str,
    pub(crate) contender: Contender,
    /// How keys are spread.
    pub(crate) keys: Keys,
    /// Messages per run.
    pub(crate) messages: usize,
}

impl Entry {
    fn title(&self) -> String {
        let keys = match self.keys {
            Keys::None => "no keys".to_owned(),
            Keys::Uniform(count) => format!("{} keys", thousands(f64::from(count))),
            Keys::Zipf(count) => format!("{} keys, Zipf 1.0", thousands(f64::from(count))),
            Keys::One => "one key".to_owned(),
        };
        format!("{}, {keys}", self.contender.title())
    }
}

/// Where a comparison's messages go.
#[derive(Clone, Copy)]
pub(crate) enum Sink<'a> {
    /// To another broker, where they are counted.
    Broker(&'a dyn Broker),
    /// To a JetStream stream, where they are counted.
    Stream,
}

/// The results of a comparison.
#[derive(Debug)]
pub(crate) struct Outcome(Vec<(Entry, Summary)>);

impl Outcome {
    /// An entry's median rate, or 0 if it did not run.
    pub(crate) fn per_s(&self, name: &str) -> f64 {
        let found = self.0.iter().find(|(entry, _)| entry.name == name);
        found.map_or(0.0, |(_, summary)| summary.per_s)
    }

    /// `NAME_per_s` for each entry, and everything else under `runs`.
    pub(crate) fn json(&self) -> Map<String, Value> {
        let mut answer = Map::new();
        let mut runs = Map::new();
        for (entry, summary) in &self.0 {
            answer.insert(format!("{}_per_s", entry.name), json!(summary.per_s));
            runs.insert(entry.name.to_owned(), json!(summary));
        }
        answer.insert("runs".to_owned(), Value::Object(runs));
        answer
    }

    pub(crate) fn table(&self) -> Table {
        let mut table = Table::new(&[
            "design",
            "messages/s",
            "slowest - fastest",
            "CPU us each: client",
            "PostgreSQL",
            "NATS",
            "all",
            "WAL bytes",
            "messages",
            "runs",
        ]);
        for (entry, summary) in &self.0 {
            let cpu = summary.cpu_us;
            table.row(vec![
                entry.title(),
                thousands(summary.per_s),
                format!(
                    "{} - {}",
                    thousands(summary.slowest_per_s),
                    thousands(summary.fastest_per_s)
                ),
                tenth(cpu.client).to_string(),
                tenth(cpu.postgres).to_string(),
                tenth(cpu.nats).to_string(),
                tenth(cpu.total).to_string(),
                thousands(summary.wal_bytes),
                summary.count.to_string(),
                summary.runs.to_string(),
            ]);
        }
        table
    }
}

/// Runs the entries `repeats` times, or fewer if time runs out, but at least once.
///
/// # Errors
/// The first failure, or a run in which a message is missing.
pub(crate) async fn side_by_side(
    env: &Environment,
    entries: &[Entry],
    sink: Sink<'_>,
    budget: &Budget,
) -> Result<Outcome> {
    let repeats = 5;
    for entry in entries {
        entry.contender.create(env).await?;
    }
    // An untimed warm-up run of each entry.
    for entry in entries {
        // A JVM needs a longer warm-up for its JIT compiler.
        let count = if matches!(sink, Sink::Broker(_)) { entry.messages / 2 } else { 2_000 };
        let warm = Entry { messages: entry.messages.min(count), ..*entry };
        run(env, &warm, sink, 0, budget).await?;
    }
    let mut series = vec![Series::default(); entries.len()];
    for repeat in 0..repeats {
        let begun = Instant::now();
        env.sample_disk()?;
        for place in 0..entries.len() {
            let index = (place + repeat) % entries.len();
            let entry = &entries[index];
            let run = run(env, entry, sink, repeat, budget).await?;
            log_progress(&format!(
                "{} of {repeats}: {}: {}/s",
                repeat + 1,
                entry.title(),
                thousands(run.rate())
            ));
            series[index].push(run);
        }
        if !budget.has_time_for(begun.elapsed()) {
            break;
        }
    }
    let summaries = series.iter().map(Series::summary);
    Ok(Outcome(entries.iter().copied().zip(summaries).collect()))
}

async fn run(
    env: &Environment,
    entry: &Entry,
    sink: Sink<'_>,
    repeat: usize,
    budget: &Budget,
) -> Result<Run> {
    let seed = u64::try_from(repeat).unwrap_or(0);
    let workload = Workload::new(entry.messages, entry.keys, seed);
    let messages = u64::try_from(workload.len()).during("counting messages")?;
    entry.contender.fill(env.admin(), &workload).await?;
    let target = match sink {
        Sink::Stream => Target::Stream(Box::new(env.fresh_stream().await?)),
        Sink::Broker(broker) => Target::Broker(Destination::open(broker).await?.into()),
    };
    let mark = env.mark().await?;
    // On a slow machine the run ends early, and the rate counts what was done.
    let until = mark.start + Duration::from_secs(budget.pick(3, 30));
    let drained = entry.contender.drain(env, &target, messages, until).await?;
    let run = env.since(&mark, drained.settled, drained.end).await?;
    check(env, entry, &target, messages, drained.settled).await?;
    Ok(run)
}

/// Checks that every message is either settled and in the stream once, or still in the table.
async fn check(
    env: &Environment,
    entry: &Entry,
    target: &Target,
    messages: u64,
    settled: u64,
) -> Result<()> {
    let left = entry.contender.left(env.admin()).await?;
    let gone = messages.saturating_sub(left);
    let arrived = match target {
        Target::Broker(destination) => destination.messages().await?,
        Target::Stream(_) => env.stream_messages().await?,
    };
    // Messages in flight at the time limit are settled after the count was taken.
    if arrived == gone && settled <= gone {
        return Ok(());
    }
    Err(Failure::new(format!(
        "{}: of {messages} messages {settled} were counted as settled, {left} are left in the \
         table and {arrived} are in the stream",
        entry.title()
    )))
}
