//! From MySQL to JetStream: the relay and a batch-500 `SKIP LOCKED` loop, in alternating runs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;

use super::database::{Database, OUTBOX, PLAIN, connect};
use crate::environment::Environment;
use crate::failure::{During, Failure, Result};
use crate::measure::{Budget, log_progress};
use crate::peers::PeerRow;
use crate::product::{self, RunningRelay};
use crate::statistics::{median, to_f64};
use crate::table::thousands;
use crate::target::Target;

const RUN_MAX: Duration = Duration::from_secs(120);

/// The median messages per second of the relay and of the loop.
pub(super) async fn measure(
    env: &Environment,
    database: &mut Database,
    budget: &Budget,
) -> Result<[f64; 2]> {
    let (messages, repeats) = budget.pick((30_000, 3), (100_000, 5));
    let mut rates = [Vec::new(), Vec::new()];
    for repeat in 0..=repeats {
        for index in [repeat % 2, 1 - repeat % 2] {
            let table = [OUTBOX, PLAIN][index];
            // The first round only warms up.
            let messages = if repeat == 0 { 2_000 } else { messages };
            let rate = run(env, database, table, messages).await?;
            if repeat > 0 {
                log_progress(&format!("{repeat} of {repeats}: {table}: {}/s", thousands(rate)));
                rates[index].push(rate);
            }
        }
    }
    Ok(rates.map(|rates| median(rates).round()))
}

async fn run(
    env: &Environment,
    database: &mut Database,
    table: &str,
    messages: u64,
) -> Result<f64> {
    database.empty().await?;
    database.fill(table, messages).await?;
    env.sample_disk()?;
    let stream = env.fresh_stream().await?;
    let begun = Instant::now();
    let took;
    if table == OUTBOX {
        let publisher = Arc::new(product::publisher(&stream.address)?);
        let relay = RunningRelay::with_defaults(Arc::new(database.store()?), publisher)?;
        while relay.counters().settled < messages && begun.elapsed() < RUN_MAX {
            tokio::time::sleep(Duration::from_micros(500)).await;
        }
        took = begun.elapsed();
        relay.stop().await?;
    } else {
        drain_in_batches(&database.url, &Target::Stream(Box::new(stream))).await?;
        took = begun.elapsed();
    }
    let left = database.number(&format!("SELECT COUNT(*) FROM {table}")).await?;
    let arrived = env.stream_messages().await?;
    if (left, arrived) != (0, messages) {
        let what =
            format!("{table}: of {messages} messages, {left} are left and {arrived} arrived");
        return Err(Failure::new(what));
    }
    Ok(to_f64(messages) / took.as_secs_f64())
}

async fn drain_in_batches(url: &str, target: &Target) -> Result<()> {
    const OPERATION: &str = "draining in batches";
    const CLAIM: &str = "SELECT seq, id, source, topic, `key`, body FROM batch_outbox \
                          ORDER BY seq LIMIT 500 FOR UPDATE SKIP LOCKED";
    let decode = |(seq, id, source, topic, key, body): (_, _, _, _, _, Vec<u8>)| PeerRow {
        seq,
        id,
        source,
        topic,
        key,
        body: body.into(),
        ..PeerRow::default()
    };
    let mut connection = connect(url).await?;
    let isolation = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";
    connection.query_drop(isolation).await.during(OPERATION)?;
    loop {
        connection.query_drop("BEGIN").await.during(OPERATION)?;
        let rows = connection.exec_map(CLAIM, (), decode).await.during(OPERATION)?;
        if rows.is_empty() {
            return connection.disconnect().await.during(OPERATION);
        }
        let seqs: Vec<String> = rows.iter().map(|row| row.seq.to_string()).collect();
        target.publish_all(rows).await?;
        let delete = format!("DELETE FROM batch_outbox WHERE seq IN ({})", seqs.join(","));
        connection.query_drop(delete).await.during(OPERATION)?;
        connection.query_drop("COMMIT").await.during(OPERATION)?;
    }
}
