//! The drain of a backlog of one-row transactions, from the first records in Kafka to the last.
//!
//! The backlog is written once. Every turn reads it from a slot that was created beforehand.

use super::clients::{KEYS, NOTE_BYTES};
use super::pipeline::{Figures, Kind, Pipeline, Sample, Tuning};
use super::report::Report;
use super::rig::{PUBLICATION, Rig};
use super::{rotated, rounds};
use crate::failure::{During, Result};
use crate::measure::{Budget, log_progress};

pub(super) async fn measure(rig: &Rig, budget: &Budget, report: &mut Report) -> Result<()> {
    let (messages, warm_ups) = (budget.pick(40_000, 300_000), budget.pick(1, 2));
    log_progress("creating the slots");
    let (mut connectors, mut relays) = (Vec::new(), Vec::new());
    for _ in 0..warm_ups + rounds(budget) {
        let mut connector = Pipeline::create(rig, Kind::Debezium, Tuning::Throughput).await?;
        connector.start()?;
        connectors.push(connector);
    }
    // Without a stored offset, a connector would skip the backlog.
    fill(rig, 1).await?;
    for connector in &connectors {
        connector.reach(1).await?;
    }
    for connector in &mut connectors {
        rig.freeze_connect(false)?;
        connector.stop().await?;
    }
    for _ in 0..warm_ups + rounds(budget) {
        relays.push(Pipeline::create(rig, Kind::Wal, Tuning::Throughput).await?);
    }
    rig.execute("SELECT pg_create_logical_replication_slot('peek', 'pgoutput')").await?;
    log_progress("writing the backlog");
    fill(rig, messages).await?;
    log_progress("warming up on the backlog");
    let spare = relays.split_off(rounds(budget));
    for (connector, relay) in connectors.split_off(rounds(budget)).into_iter().zip(spare) {
        turn(rig, connector, 1, messages).await?;
        turn(rig, relay, 0, messages).await?;
    }
    for round in 0..rounds(budget) {
        for kind in rotated(&[Kind::Wal, Kind::Debezium, Kind::Alone], round) {
            let figures = match kind {
                Kind::Wal => turn(rig, relays.remove(0), 0, messages).await?,
                Kind::Debezium => turn(rig, connectors.remove(0), 1, messages).await?,
                _ => decode(rig, messages).await?,
            };
            report.add("drain", kind, figures);
        }
    }
    rig.execute("SELECT pg_drop_replication_slot('peek')").await
}

async fn fill(rig: &Rig, messages: u64) -> Result<()> {
    let insert = format!(
        "DO $$ BEGIN FOR n IN 1..{messages} LOOP INSERT INTO outboxevent VALUES (gen_random_uuid(), \
         'Order', n % {KEYS}, 'Placed', jsonb_build_object('order', n, 'note', repeat('x', {NOTE_BYTES}))); \
         COMMIT; END LOOP; END $$"
    );
    rig.execute(&insert).await?;
    rig.execute("CHECKPOINT").await
}

async fn turn(
    rig: &Rig,
    mut pipeline: Pipeline<'_>,
    earlier: u64,
    messages: u64,
) -> Result<Figures> {
    rig.reset().await?;
    pipeline.start()?;
    let first = pipeline.reach(earlier + 1).await?;
    let mut figures = pipeline.reach(earlier + messages).await?.since(&first);
    pipeline.finish(earlier + messages, &mut figures).await?;
    Ok(figures)
}

/// The server's own limit: it decodes the backlog and sends it nowhere.
async fn decode(rig: &Rig, messages: u64) -> Result<Figures> {
    let peek = format!(
        "SELECT count(*) FROM pg_logical_slot_peek_binary_changes('peek', NULL, {}, \
         'proto_version', '1', 'publication_names', '{PUBLICATION}')",
        // A begin, an insert and a commit for each.
        3 * messages
    );
    // Keeps the result from spilling to disk.
    rig.execute("SET work_mem = '512MB'").await?;
    let before = Sample::take(rig, None, 0);
    let changes: i64 = rig.admin.query_one(&peek, &[]).await.during("decoding")?.get(0);
    Ok(Sample::take(rig, None, changes.unsigned_abs() / 3).since(&before))
}
