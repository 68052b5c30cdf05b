//! `skew`: a large backlog of one key, on each SQL store.
//!
//! `--only` takes a store (`postgres`, `mysql`, `sqlite`) or one of its two entries, such as
//! `sqlite_drain` and `sqlite_neighbours`.

mod drain;
mod neighbours;
mod rig;

use std::fmt;
use std::time::Duration;

use sendoff_conformance::servers::MySql;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::environment::Environment;
use crate::failure::{During, Result};
use crate::measure::mysql::database::OPTIONS;
use crate::measure::{Answer, Budget, log_progress};
use crate::statistics::{ratio, to_f64};
use crate::table::{Table, thousands};
use rig::{Rig, Store};

const BUSY_KEY: &str = "busy";
const DRAIN_RATIO_MIN: f64 = 0.5;
const P99_RATIO_MAX: f64 = 3.0;
const PEAK_MIB_MAX: f64 = 64.0;

/// A backlog, and how long to wait for each step on it.
#[derive(Clone, Copy)]
struct Size {
    messages: u64,
    wait_max: Duration,
}

/// How far a bounded wait got.
#[derive(Clone, Copy, Default, Serialize)]
struct Count {
    done: u64,
    of: u64,
    seconds: f64,
}

impl Count {
    fn is_complete(self) -> bool {
        self.done >= self.of
    }

    fn per_s(self) -> f64 {
        (to_f64(self.done) / self.seconds.max(1e-9)).round()
    }

    fn with_rate(self) -> String {
        format!("{self}: {}/s", thousands(self.per_s()))
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_complete() {
            write!(f, "{} of ", thousands(to_f64(self.done)))?;
        }
        write!(f, "{} in {:.1} s", thousands(to_f64(self.of)), self.seconds)
    }
}

struct Report {
    table: Table,
    store: &'static str,
    all_met: bool,
}

impl Report {
    /// Also logs the row, so that a later failure does not lose it.
    fn row(&mut self, title: &str, result: String, target: Option<(String, bool)>) {
        let title = format!("{}: {title}", self.store);
        log_progress(&format!("{title}: {result}"));
        let mut row = vec![title, result];
        if let Some((target, met)) = target {
            row.extend([target, if met { "yes" } else { "no" }.to_owned()]);
            self.all_met &= met;
        }
        self.table.row(row);
    }

    /// Reports the highest peak. A relay that died has a peak of 0.
    fn peak(&mut self, title: &str, peaks: &[f64]) -> f64 {
        let peak = peaks.iter().copied().fold(0.0, f64::max);
        let met = peak <= PEAK_MIB_MAX && !peaks.contains(&0.0);
        self.row(title, format!("{peak} MiB"), Some((format!("{PEAK_MIB_MAX} MiB"), met)));
        peak
    }
}

pub(crate) async fn measure(env: &Environment, budget: &Budget) -> Result<Answer> {
    let (messages, wait_s, sending_s) = budget.pick((100_000, 20, 5), (1_000_000, 90, 20));
    let size = Size { messages, wait_max: Duration::from_secs(wait_s) };
    let table = Table::new(&["measurement", "result", "target", "met"]);
    let mut report = Report { table, store: "", all_met: true };
    let mut json = Map::from_iter([("messages".to_owned(), json!(messages))]);
    for name in ["postgres", "mysql", "sqlite"] {
        let [drain, neighbours] = ["drain", "neighbours"]
            .map(|part| format!("{name}_{part}"))
            .map(|entry| (budget.wants(name) || budget.wants(&entry)).then_some(entry));
        let store = match name {
            _ if drain.is_none() && neighbours.is_none() => continue,
            "postgres" => Store::Postgres,
            "mysql" => {
                Store::MySql(Box::new(MySql::start_with(&OPTIONS).during("starting MySQL")?))
            }
            _ => Store::Sqlite,
        };
        report.store = name;
        if let Some(entry) = drain {
            json.insert(entry, Box::pin(drains(env, &store, size, &mut report)).await?);
        }
        if let Some(entry) = neighbours {
            let time = Duration::from_secs(sending_s);
            json.insert(entry, Box::pin(latencies(env, &store, size, time, &mut report)).await?);
        }
    }
    json.insert("targets_met".to_owned(), json!(report.all_met));
    let backlog = thousands(to_f64(messages));
    Ok(Answer { text: format!("{backlog} messages of one key\n\n{}", report.table), json })
}

async fn drains(
    env: &Environment,
    store: &Store,
    size: Size,
    report: &mut Report,
) -> Result<Value> {
    // No target depends on this one, so it is smaller to save time.
    let smaller = Size { messages: size.messages.min(250_000), ..size };
    let many = drain::run(Rig::new(env, store).await?, smaller, "n", false).await?;
    report.row("drain, 10,000 keys", many.drained.with_rate(), None);
    let key = format!("'{BUSY_KEY}'");
    let one = drain::run(Rig::new(env, store).await?, size, &key, false).await?;
    report.row("drain, one key", one.drained.with_rate(), None);
    let paused = drain::run(Rig::new(env, store).await?, size, &key, true).await?;
    report.row("holding the paused key", paused.held.with_rate(), None);
    report.row("drain after the resume", paused.drained.with_rate(), None);

    let [to_one, to_many] =
        [&one, &many].map(|run| ratio(paused.drained.per_s(), run.drained.per_s()));
    let complete = [one.drained, paused.held, paused.drained].into_iter().all(Count::is_complete);
    let target = (format!("at least {DRAIN_RATIO_MIN}"), complete && to_one >= DRAIN_RATIO_MIN);
    report.row("held to one key", to_one.to_string(), Some(target));
    report.row("held to 10,000 keys", to_many.to_string(), None);
    let peak = report.peak("peak memory, drains", &[many.peak_mib, one.peak_mib, paused.peak_mib]);
    let entry = |count: Count| json!({"done": count.done, "of": count.of, "per_s": count.per_s()});
    Ok(json!({
        "many_keys": entry(many.drained), "one_key": entry(one.drained),
        "holding": entry(paused.held), "held": entry(paused.drained),
        "held_to_one_key": to_one, "held_to_many_keys": to_many, "peak_mib": peak,
    }))
}

async fn latencies(
    env: &Environment,
    store: &Store,
    size: Size,
    time: Duration,
    report: &mut Report,
) -> Result<Value> {
    let shown = |run: &neighbours::Latency| {
        let [p50, p99, max] = run.ms;
        format!("{p50} / {p99} / {max} ms, {}", run.paced)
    };
    let empty = Size { messages: 0, ..size };
    let alone = neighbours::run(Rig::new(env, store).await?, empty, time).await?;
    report.row("p50 / p99 / max alone", shown(&alone), None);
    let beside = neighbours::run(Rig::new(env, store).await?, size, time).await?;
    let sharing = format!("{} of {}", beside.keys_in_lane, neighbours::KEYS);
    report.row("healthy keys in the busy lane", sharing, None);
    report.row("messages right behind the backlog", beside.behind.to_string(), None);
    report.row("p50 / p99 / max after that", shown(&beside), None);

    let growth = ratio(beside.ms[1], alone.ms[1]);
    let complete = [alone.paced, beside.behind, beside.paced].into_iter().all(Count::is_complete);
    let target = (format!("at most {P99_RATIO_MAX}"), complete && growth <= P99_RATIO_MAX);
    report.row("p99 beside the backlog to alone", growth.to_string(), Some(target));
    let peak = report.peak("peak memory, webhook", &[alone.peak_mib, beside.peak_mib]);
    let entry = |run: &neighbours::Latency| {
        let [p50, p99, max] = run.ms;
        json!({"first": run.behind, "paced": run.paced, "p50_ms": p50, "p99_ms": p99, "max_ms": max})
    };
    Ok(json!({
        "alone": entry(&alone), "beside": entry(&beside),
        "keys_in_lane": beside.keys_in_lane, "p99_ratio": growth, "peak_mib": peak,
    }))
}
