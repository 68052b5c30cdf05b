//! The time from a commit's return to a Kafka consumer, at 1,000 transactions a second.

use std::collections::HashMap;
use std::time::Instant;

use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};

use super::clients::{Clients, Pace};
use super::pipeline::{Figures, Kind, Pipeline, Tuning};
use super::report::Report;
use super::rig::{Rig, TIMEOUT};
use super::{rotated, rounds};
use crate::failure::{During, Failure, Result};
use crate::measure::{Budget, log_progress};
use crate::statistics::percentile;

/// Transactions that are not counted: the first of a turn, and the first that its consumer gets.
const WARM_UP: u32 = 500;

pub(super) async fn measure(rig: &Rig, budget: &Budget, report: &mut Report) -> Result<()> {
    let count = budget.pick(2_000, 6_500);
    if !budget.quick {
        log_progress("warming up for latency");
        turn(rig, Kind::Debezium, 2 * count).await?;
    }
    for round in 0..rounds(budget) {
        for kind in rotated(&[Kind::Wal, Kind::Debezium], round) {
            report.add("latency", kind, turn(rig, kind, count).await?);
        }
    }
    Ok(())
}

async fn turn(rig: &Rig, kind: Kind, count: u32) -> Result<Figures> {
    rig.reset().await?;
    let mut pipeline = Pipeline::create(rig, kind, Tuning::Latency).await?;
    pipeline.start()?;
    let clients = Clients::connect(rig.postgres.url(), kind, pipeline.name.clone()).await?;
    clients.commit(Pace::Steady(WARM_UP)).await?;
    let before = pipeline.reach(WARM_UP.into()).await?;
    let consumer = rig.consumer()?;
    consumer.assign(&pipeline.end_offsets()?).during("assigning partitions")?;
    let receiving = tokio::task::spawn_blocking(move || receive(&consumer, count));
    let commits = clients.commit(Pace::Steady(count)).await?;
    let written = u64::from(WARM_UP + count);
    let mut figures = pipeline.reach(written).await?.since(&before);
    let arrivals = receiving.await.during("consuming")??;
    let measured = commits.into_iter().filter(|(number, _)| *number >= WARM_UP);
    let mut latencies: Vec<_> =
        measured.map(|(number, at)| (arrivals[&number] - at).as_secs_f64() * 1e3).collect();
    latencies.sort_by(f64::total_cmp);
    figures
        .extend([("p50_ms", percentile(&latencies, 50)), ("p99_ms", percentile(&latencies, 99))]);
    pipeline.finish(written, &mut figures).await?;
    Ok(figures)
}

fn receive(consumer: &BaseConsumer, count: u32) -> Result<HashMap<u32, Instant>> {
    let mut arrivals = HashMap::new();
    while arrivals.len() < count as usize {
        let record = consumer.poll(TIMEOUT).ok_or_else(|| Failure::new("a record is missing"))?;
        let record = record.during("consuming")?;
        let key = String::from_utf8_lossy(record.key().unwrap_or_default());
        arrivals.entry(key.parse().during("reading a key")?).or_insert_with(Instant::now);
    }
    Ok(arrivals)
}
