//! `mysql`: throughput, memory and deadlocks of the MySQL store.

mod database;
mod senders;
mod throughput;

use serde_json::{Map, json};

use crate::backlog::{program, relay_once};
use crate::environment::Environment;
use crate::failure::{Failure, Result};
use crate::measure::{Answer, Budget, log_progress};
use crate::statistics::{ratio, to_f64};
use crate::table::{Table, thousands};
use database::{Database, OUTBOX};

const RATIO_MIN: f64 = 0.9;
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
        log_progress(&format!("filling {shown} rows"));
        database.empty().await?;
        database.fill(OUTBOX, backlog).await?;
        let peak = peak_mib(env, &mut database, budget.pick("3s", "60s")).await?;
        let title = format!("peak memory, with {shown} pending");
        report(&title, format!("{peak} MiB"), format!("{PEAK_MIB_MAX} MiB"), peak <= PEAK_MIB_MAX);
        record("peak_mib", peak);
    }
    json.insert("targets_met".to_owned(), json!(all_met));
    Ok(Answer { text: format!("MySQL store on {}\n\n{table}", database.version), json })
}

async fn peak_mib(env: &Environment, database: &mut Database, max_wait: &str) -> Result<f64> {
    let stream = env.fresh_stream().await?;
    let arguments = ["--store", &database.url, "--to", &stream.address, "--max-wait", max_wait];
    let run = relay_once(&program()?, "", &arguments).await?;
    if env.stream_messages().await? == 0 || !(run.status.success() || run.gave_up()) {
        return Err(Failure::new(format!("the relay failed ({}): {}", run.status, run.log)));
    }
    Ok(run.peak_mib)
}
