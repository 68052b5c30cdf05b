//! The time from a commit's return to a Kafka consumer, at a share of the machine's capacity.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};

use super::clients::{Clients, Pace};
use super::pipeline::{Figures, Kind, Pipeline, Tuning};
use super::report::{INVALID_LATENCY, Report};
use super::rig::{Rig, TIMEOUT};
use super::{live, rotated, rounds};
use crate::capacity;
use crate::failure::{During, Failure, Result};
use crate::measure::{Budget, log_progress};
use crate::statistics::percentile;

/// Transactions that are not counted: the first of a turn, and the first that its consumer gets.
const WARM_UP: u32 = 500;

const KINDS: [Kind; 2] = [Kind::Wal, Kind::Debezium];

pub(super) async fn measure(rig: &Rig, budget: &Budget, report: &mut Report) -> Result<()> {
    let count = budget.pick(2_000, 6_500);
    let saturated_time = Duration::from_secs(budget.pick(2, 4));
    if !budget.quick {
        log_progress("warming up for latency");
        live::turn(rig, Kind::Debezium, Tuning::Latency, saturated_time * 4).await?;
    }

    for round in 0..rounds(budget) {
        // Both sides get the same load, so the slower one sets it.
        let mut capacity_per_s = f64::INFINITY;
        for kind in rotated(&KINDS, round) {
            let figures = live::turn(rig, kind, Tuning::Latency, saturated_time).await?;
            capacity_per_s = capacity_per_s.min(figures["per_s"]);
            report.add("capacity", kind, figures);
        }

        let mut turns = Vec::new();
        for kind in rotated(&KINDS, round) {
            turns.push(turn(rig, kind, count, capacity::offered_gap(capacity_per_s)).await?);
        }

        // A ratio compares the turns of one round, so they count together or not at all.
        let is_overloaded = turns.iter().any(|turn| turn.is_overloaded);
        let work = if is_overloaded { INVALID_LATENCY } else { "latency" };
        for turn in turns {
            report.add(work, turn.kind, turn.figures);
        }
    }
    Ok(())
}

struct Turn {
    kind: Kind,
    figures: Figures,
    is_overloaded: bool,
}

async fn turn(rig: &Rig, kind: Kind, count: u32, gap: Duration) -> Result<Turn> {
    rig.reset().await?;
    let mut pipeline = Pipeline::create(rig, kind, Tuning::Latency).await?;
    pipeline.start()?;
    let clients = Clients::connect(rig.postgres.url(), kind, pipeline.name.clone()).await?;
    clients.commit(Pace::Steady(WARM_UP, gap)).await?;
    let before = pipeline.reach(WARM_UP.into()).await?;

    let consumer = rig.consumer()?;
    consumer.assign(&pipeline.end_offsets()?).during("assigning partitions")?;
    let receiving = tokio::task::spawn_blocking(move || receive(&consumer, count));
    let mut commits = clients.commit(Pace::Steady(count, gap)).await?;
    let written = u64::from(WARM_UP + count);
    let mut figures = pipeline.reach(written).await?.since(&before);
    let arrivals = receiving.await.during("consuming")??;

    commits.retain(|commit| commit.number >= WARM_UP as usize);
    let latencies = commits.iter().map(|commit| arrivals[&commit.number] - commit.at);
    let mut latencies_ms = Vec::from_iter(latencies.map(|latency| latency.as_secs_f64() * 1e3));
    latencies_ms.sort_by(f64::total_cmp);
    figures.insert("p50_ms", percentile(&latencies_ms, 50));
    figures.insert("p99_ms", percentile(&latencies_ms, 99));

    pipeline.finish(written, &mut figures).await?;
    Ok(Turn { kind, figures, is_overloaded: capacity::is_overloaded(&commits) })
}

fn receive(consumer: &BaseConsumer, count: u32) -> Result<HashMap<usize, Instant>> {
    let mut arrivals = HashMap::new();
    while arrivals.len() < count as usize {
        let record = consumer.poll(TIMEOUT).ok_or_else(|| Failure::new("a record is missing"))?;
        let record = record.during("consuming")?;
        let key = String::from_utf8_lossy(record.key().unwrap_or_default());
        arrivals.entry(key.parse().during("reading a key")?).or_insert_with(Instant::now);
    }
    Ok(arrivals)
}
