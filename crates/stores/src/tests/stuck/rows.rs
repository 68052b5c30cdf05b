//! An operator's open transaction locks one row.

use futures_util::future::join_all;
use sendoff_conformance::cases::scaled;
use sendoff_core::Worker;
use sendoff_core::worker::Subscriber;
use tokio::sync::watch;
use tokio::time::sleep;

use super::ledger::{LIMIT, Ledger, NO_KEY, Verdict, worker};
use crate::tests::database::{Database, Server, Session};
use crate::tests::running::{LEASE, Running, settings, within};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Row {
    ReadyDelivery,
    RunningDelivery,
    SecondDeliveryOfKey,
    DeliveryWithoutKey,
    Message,
    /// The row of the worker that is running a delivery.
    Worker,
}

/// On PostgreSQL, only `FOR UPDATE` also blocks a handler's claim check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lock {
    UpdateThenCommit,
    SelectThenRollBack,
}

/// Turns the messages into deliveries, with a worker that cannot handle them.
async fn fan_out(database: &Database, session: &mut Session) {
    let other = Subscriber::without_transaction("other", ["other"], async |_, _| Ok(())).unwrap();
    let builder = Worker::builder(&database.store()).unwrap().settings(settings());
    let running = Running::start(builder.subscribe(other)).await;
    assert!(within(LIMIT, async || session.count("sendoff_outbox").await == 0).await);
    running.stop().await;
}

/// Returns once a handler is running. Handlers wait until the returned receiver is dropped.
async fn start_held_worker(database: &Database) -> (Running, watch::Receiver<()>) {
    let (gate, mut hold) = watch::channel(());
    let builder = worker(database, 4).around(move |_, handler| {
        let gate = gate.clone();
        Box::pin(async move {
            gate.send_replace(());
            gate.closed().await;
            handler.await
        })
    });
    let running = Running::start(builder).await;
    tokio::time::timeout(LIMIT, hold.changed()).await.unwrap().unwrap();
    (running, hold)
}

/// Locks by primary key, because MySQL would also lock the gaps of another index.
async fn lock_row(operator: &mut Session, row: Row, lock: Lock, message_id: &str) {
    let holder = if row == Row::Message { "sendoff_outbox" } else { "sendoff_outbox_delivery" };
    let (reference, table, key, column) = match row {
        Row::Worker => ("worker", "sendoff_outbox_worker", "id", "lease_us"),
        _ => ("seq", holder, "seq", "attempts"),
    };
    let find = format!("SELECT {reference} FROM {holder} WHERE id = '{message_id}'");
    let only = format!("WHERE {key} = '{}'", operator.run(&find).await[0][0]);
    assert_eq!(operator.count(&format!("{table} {only}")).await, 1);
    let sql = match lock {
        Lock::UpdateThenCommit => format!("UPDATE {table} SET {column} = {column} + 1 {only}"),
        Lock::SelectThenRollBack => format!("SELECT 1 FROM {table} {only} FOR UPDATE"),
    };
    operator.run("BEGIN").await;
    operator.run(&sql).await;
}

async fn run_case(server: &Server, row: Row, lock: Lock) -> Verdict {
    let database = server.migrated_database().await;
    let (mut ledger, mut operator) = (Ledger::new(&database).await, database.session().await);
    let keys: &[&str] = if row == Row::DeliveryWithoutKey { &[NO_KEY] } else { &["locked"; 3] };
    let ids = ledger.send(keys).await;
    let id = &ids[usize::from(row == Row::SecondDeliveryOfKey)];

    let mut workers = Vec::new();
    if matches!(row, Row::RunningDelivery | Row::Worker) {
        let (running, _hold) = start_held_worker(&database).await;
        workers.push(running);
        lock_row(&mut operator, row, lock, id).await;
    } else {
        if row != Row::Message {
            fan_out(&database, &mut operator).await;
        }
        lock_row(&mut operator, row, lock, id).await;
    }
    // A worker whose own row is locked cannot renew its lease, so another worker must take over.
    if row != Row::RunningDelivery {
        workers.push(Running::without_registering(worker(&database, 4).build().unwrap()));
    }

    let while_locked = async {
        ledger.check_other_keys_go_on(1).await?;
        // By then every periodic write has met the lock, and a lease that it blocks has expired.
        sleep(2 * LEASE).await;
        ledger.send(&["locked"]).await;
        ledger.check_other_keys_go_on(1).await
    };
    let verdict = while_locked.await;
    // This fails if a worker has ended the operator's session.
    operator.run(if lock == Lock::UpdateThenCommit { "COMMIT" } else { "ROLLBACK" }).await;
    let verdict = ledger.check_all_applied_once_in_order().await.and(verdict);
    join_all(workers.into_iter().map(Running::stop)).await;
    verdict.map_err(|error| format!("{row:?}, {lock:?}: {error}"))
}

async fn check(server: &Server) {
    let rows = [
        Row::ReadyDelivery,
        Row::RunningDelivery,
        Row::SecondDeliveryOfKey,
        Row::DeliveryWithoutKey,
        Row::Message,
        Row::Worker,
    ];
    let mut failures = Vec::new();
    for lock in [Lock::UpdateThenCommit, Lock::SelectThenRollBack].into_iter().take(scaled(1, 2)) {
        let verdicts = join_all(rows.map(|row| run_case(server, row, lock))).await;
        failures.extend(verdicts.into_iter().filter_map(Result::err));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_row_delays_only_its_own_key_on_postgres() {
    check(&Server::postgres(&[])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_row_delays_only_its_own_key_on_mysql() {
    check(&Server::mysql(&[])).await;
}
