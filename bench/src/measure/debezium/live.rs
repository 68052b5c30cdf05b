//! Throughput on live traffic: from the clients' first commit until Kafka has their last event.

use std::time::Duration;

use super::clients::{Clients, Pace};
use super::pipeline::{Figures, Kind, Pipeline, Sample, Tuning};
use super::report::Report;
use super::rig::Rig;
use super::{rotated, rounds};
use crate::failure::Result;
use crate::measure::{Budget, log_progress};

const KINDS: [Kind; 5] = [Kind::Wal, Kind::Debezium, Kind::SendJson, Kind::Emit, Kind::Alone];

/// `--only live` selects all kinds, and `--only live_wal` one.
pub(super) async fn measure(rig: &Rig, budget: &Budget, report: &mut Report) -> Result<()> {
    let wanted =
        |kind: &Kind| budget.wants("live") || budget.wants(&format!("live_{}", kind.name()));
    let kinds: Vec<_> = KINDS.into_iter().filter(wanted).collect();
    let time = Duration::from_secs(budget.pick(2, 6));
    if kinds.contains(&Kind::Debezium) && !budget.quick {
        log_progress("warming up on live traffic");
        turn(rig, Kind::Debezium, Tuning::Throughput, time * 2).await?;
    }
    for round in 0..rounds(budget) {
        for kind in rotated(&kinds, round) {
            report.add("live", kind, turn(rig, kind, Tuning::Throughput, time).await?);
        }
    }
    Ok(())
}

pub(super) async fn turn(rig: &Rig, kind: Kind, tuning: Tuning, time: Duration) -> Result<Figures> {
    rig.reset().await?;
    let commit = async |clients: &Clients, time| {
        clients.commit(Pace::Saturated(time)).await.map(|commits| commits.len() as u64)
    };
    if kind == Kind::Alone {
        let clients = Clients::connect(rig.postgres.url(), kind, String::new()).await?;
        commit(&clients, time / 6).await?;
        let before = Sample::take(rig, None, 0);
        let written = commit(&clients, time / 2).await?;
        return Ok(Sample::take(rig, None, written).since(&before));
    }
    let mut pipeline = Pipeline::create(rig, kind, tuning).await?;
    pipeline.start()?;
    let clients = Clients::connect(rig.postgres.url(), kind, pipeline.name.clone()).await?;
    let mut written = commit(&clients, time / 6).await?;
    let before = pipeline.reach(written).await?;
    written += commit(&clients, time).await?;
    let mut figures = pipeline.reach(written).await?.since(&before);
    pipeline.finish(written, &mut figures).await?;
    Ok(figures)
}
