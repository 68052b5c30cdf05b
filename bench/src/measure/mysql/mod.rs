//! `mysql`: throughput, fetch time, memory and deadlocks of the MySQL store.

pub(super) mod database;
mod senders;
mod throughput;

use std::sync::Arc;

use serde_json::{Map, json};

use crate::backlog::relay_once;
use crate::environment::Environment;
use crate::failure::{Failure, Result};
use crate::measure::claim::{Claimer, Claims, ROWS, hundredth};
use crate::measure::{Answer, Budget, log_progress};
use crate::statistics::{median, ratio, to_f64};
use crate::table::{Table, thousands};
use database::{Database, OUTBOX};

const RATIO_MIN: f64 = 0.9;
const FETCH_GROWTH_MAX: f64 = 1.2;
const PEAK_MIB_MAX: f64 = 64.0;

pub(crate) async fn measure(env: &Environment, budget: &Budget) -> Result<Answer> {
    let mut database = Database::start().await?;
    let mut table = Table::new(&["measurement", "result", "target", "met"]);
    let mut json = Map::from_iter([("server".to_owned(), json!(database.version))]);
    let mut all_met = true;
    let mut report = |title: &str, result: String, target: String, met: bool| {
        table.row(vec![
            title.to_owned(),
            result,
            target,
            if met { "yes" } else { "no" }.to_owned(),
        ]);
        all_met &= met;
    };
    let mut record = |name: &str, value: f64| json.insert(name.to_owned(), json!(value));

    if budget.wants("throughput") {
        let [lanes, batch] = throughput::measure(env, &mut database, budget).await?;
        let to_batch = ratio(lanes, batch);
        let result = format!("{}/s and {}/s: {to_batch}", thousands(lanes), thousands(batch));
        let title = "to NATS: Sendoff with key order, and a batch-500 SKIP LOCKED loop";
        report(title, result, format!("at least {RATIO_MIN}"), to_batch >= RATIO_MIN);
        record("lanes_per_s", lanes);
        record("batch_per_s", batch);
        record("lanes_to_batch", to_batch);
    }
    if budget.wants("senders") {
        let (commits, deadlocks) = senders::measure(env, &mut database, budget).await?;
        let result = format!("{deadlocks} in {} transactions", thousands(to_f64(commits)));
        report("deadlocks of 32 senders and a relay", result, "0".to_owned(), deadlocks == 0);
        record("sender_commits", to_f64(commits));
        record("deadlocks", to_f64(deadlocks));
    }
    if budget.wants("backlog") {
        let backlog = budget.pick(200_000, 1_000_000);
        let shown = thousands(to_f64(backlog));
        let [small, large] = fetch_ms(&mut database, backlog, budget.pick(40, 100)).await?;
        let growth = ratio(large, small);
        let result = format!("{small} ms and {large} ms: {growth}");
        let title = format!("fetching {ROWS} rows, with {ROWS} and {shown} pending");
        report(&title, result, format!("at most {FETCH_GROWTH_MAX}"), growth <= FETCH_GROWTH_MAX);
        record("fetch_small_ms", small);
        record("fetch_large_ms", large);
        record("fetch_growth", growth);

        let peak = peak_mib(env, &mut database, budget.pick("3s", "60s")).await?;
        let title = format!("peak memory, with {shown} pending");
        report(&title, format!("{peak} MiB"), format!("{PEAK_MIB_MAX} MiB"), peak <= PEAK_MIB_MAX);
        record("peak_mib", peak);
    }
    json.insert("targets_met".to_owned(), json!(all_met));
    Ok(Answer { text: format!("MySQL store on {}\n\n{table}", database.version), json })
}

/// The median time of a fetch that empties the outbox, and of one from `backlog` rows.
async fn fetch_ms(database: &mut Database, backlog: u64, cycles: usize) -> Result<[f64; 2]> {
    database.empty().await?;
    let mut claimer = Claimer::on(Arc::new(database.store()?)).await?;
    let (mut small, mut large) = (Vec::new(), Vec::new());
    for _ in 0..cycles {
        database.fill(OUTBOX, ROWS as u64).await?;
        small.push(fetch_batch_ms(&mut claimer).await?);
    }
    log_progress(&format!("filling {} rows", thousands(to_f64(backlog))));
    database.fill(OUTBOX, backlog + (cycles * ROWS) as u64).await?;
    for _ in 0..cycles {
        large.push(fetch_batch_ms(&mut claimer).await?);
    }
    database.execute("UPDATE sendoff_lane SET lease_until = 0; DELETE FROM sendoff_relay").await?;
    Ok([small, large].map(|times| hundredth(median(times))))
}

/// The fetch time per [`ROWS`] rows. One fetch may return fewer, for example at a gap in the seqs.
async fn fetch_batch_ms(claimer: &mut Claimer) -> Result<f64> {
    let (mut claims, mut rows) = (Claims::default(), 0);
    while rows < ROWS {
        rows += match claimer.once(&mut claims).await? {
            0 => return Err(Failure::new("a fetch returned none of the pending rows")),
            fetched => fetched,
        };
    }
    Ok(claims.fetch.iter().sum::<f64>() * ROWS as f64 / rows as f64)
}

async fn peak_mib(env: &Environment, database: &mut Database, max_wait: &str) -> Result<f64> {
    let stream = env.fresh_stream().await?;
    let arguments = ["--store", &database.url, "--to", &stream.address, "--max-wait", max_wait];
    let run = relay_once("", &arguments).await?;
    if env.stream_messages().await? == 0 || !(run.status.success() || run.gave_up()) {
        return Err(Failure::new(format!("the relay failed ({}): {}", run.status, run.log)));
    }
    Ok(run.peak_mib)
}
