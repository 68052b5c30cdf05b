//! PostgreSQL's floors keep writes cheap under an open snapshot, and never hide a delivery.

use sendoff_core::store::delivery::{DeliveryFilter, DeliveryRow};

use super::database::Server;
use super::lines::Lines;

/// Enough deliveries of one key that some leave a floor.
const RUN: [usize; 40] = [0; 40];

async fn list(lines: &Lines) -> Vec<DeliveryRow> {
    lines.deliveries.list(&DeliveryFilter::first(u32::MAX)).await.unwrap()
}

async fn raise_floors(lines: &mut Lines) {
    let ids = lines.append(RUN).await;
    lines.assert_run_in_turn(&ids).await;
    assert!(lines.session.count("sendoff_outbox_floor").await > 0);
}

/// The pages that the searches of a line read for single messages.
async fn pages(lines: &mut Lines) -> usize {
    lines.session.run("SELECT FROM pg_stat_statements_reset()").await;
    for key in RUN {
        let ids = lines.append([key]).await;
        lines.assert_run_in_turn(&ids).await;
    }

    let sum = "SELECT sum(shared_blks_hit + shared_blks_read) FROM pg_stat_statements WHERE query LIKE '%v.line%'";
    lines.session.run(sum).await[0][0].parse().unwrap()
}

#[tokio::test]
async fn a_keys_history_costs_nothing_under_an_open_snapshot() {
    let server = Server::postgres(&[("shared_preload_libraries", "pg_stat_statements")]);
    let database = server.migrated_database().await;
    let mut lines = Lines::new(&database).await;
    lines.session.run("CREATE EXTENSION pg_stat_statements").await;

    let mut dump = database.session().await;
    dump.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
    let early = pages(&mut lines).await;

    lines.append(vec![0; 3_000]).await;
    lines.complete(&list(&lines).await).await;
    let late = pages(&mut lines).await;

    assert!(late <= 2 * early, "{early} pages at first, and then {late}");
}

#[tokio::test]
async fn no_floor_passes_a_delivery_that_remains() {
    let server = Server::postgres(&[]);
    let mut lines = Lines::new(&server.migrated_database().await).await;

    let mut ids = lines.append(RUN).await;
    lines.complete(&list(&lines).await[1..]).await;
    ids.truncate(1);

    ids.extend(lines.append([0]).await);
    lines.assert_run_in_turn(&ids).await;
}

#[tokio::test]
async fn order_holds_after_the_sequence_is_set_back() {
    let server = Server::postgres(&[]);
    let mut lines = Lines::new(&server.migrated_database().await).await;
    raise_floors(&mut lines).await;

    for reset in [
        "TRUNCATE sendoff_outbox_delivery RESTART IDENTITY",
        "SELECT setval('sendoff_outbox_delivery_seq_seq', 5)",
        "SELECT setval('sendoff_outbox_delivery_seq_seq', max(seq), false) FROM sendoff_outbox_floor",
    ] {
        lines.session.run(reset).await;
        raise_floors(&mut lines).await;
    }
}

#[tokio::test]
async fn a_crash_that_undoes_completions_undoes_their_floors() {
    let mut server =
        Server::postgres(&[("wal_writer_delay", "10s"), ("wal_writer_flush_after", "1GB")]);
    let database = server.migrated_database().await;
    raise_floors(&mut Lines::new(&database).await).await;

    let Server::Postgres(postgres) = &mut server else { unreachable!() };
    postgres.kill_hard().unwrap();
    postgres.restart().unwrap();

    let mut lines = Lines::new(&database).await;
    let (claimed, waiting): (Vec<_>, Vec<_>) =
        list(&lines).await.into_iter().partition(|row| row.claim.is_some());
    let mut ids = Vec::from_iter(waiting.into_iter().map(|row| row.names.id));
    ids.extend(lines.append([0]).await);

    lines.complete(&claimed).await;
    lines.assert_run_in_turn(&ids).await;
}

#[tokio::test]
async fn a_sweep_deletes_wrong_and_expired_floors() {
    let server = Server::postgres(&[]);
    let mut lines = Lines::new(&server.migrated_database().await).await;
    raise_floors(&mut lines).await;

    let ids = lines.append([0; 3]).await;
    let hide =
        "INSERT INTO sendoff_outbox_floor SELECT seq, line, run_at FROM sendoff_outbox_delivery";
    lines.session.run(hide).await;
    lines.store.outbox().sweep(100).await.unwrap();
    lines.assert_run_in_turn(&ids).await;
    assert!(lines.session.count("sendoff_outbox_floor").await > 0);

    lines.session.run("UPDATE sendoff_outbox_floor SET raised_at = raised_at - 3600000000").await;
    lines.store.outbox().sweep(100).await.unwrap();
    assert_eq!(lines.session.count("sendoff_outbox_floor").await, 0);
}
