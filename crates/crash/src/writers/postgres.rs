//! A writer on PostgreSQL, using tokio-postgres as an application would.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use sendoff_core::{Message, Outbox};
use tokio_postgres::{Client, NoTls, Transaction};

use super::plan::{Placing, Plan, Step};
use super::{Database, Task};
use crate::failed;
use crate::order::SOURCE;

const PLACE_OF_KEY: &str = "WITH version AS (UPDATE key_version SET n = n + 1 WHERE key = $2 RETURNING n) \
     INSERT INTO orders (id, key, version, seed, length) SELECT $1, $2, n, $3, $4 FROM version";
const PLACE: &str =
    "INSERT INTO orders (id, key, version, seed, length) VALUES ($1, $2, 0, $3, $4)";
const EMIT: &str = "SELECT sendoff.emit_bytes($1, $2, $3, source => $4, id => $5)";
const TAKE_SEQ: &str = "SELECT nextval(pg_get_serial_sequence('sendoff.outbox', 'seq'))";
const USE_SEQ: &str = "INSERT INTO sendoff.outbox (seq, id, source, topic, headers, body) \
     OVERRIDING SYSTEM VALUE VALUES ($1, $2, $3, $4, $5::text::jsonb, $6)";

/// Writes until it is stopped, and reconnects after a crash of the server.
pub(super) fn write(task: &Task, url: &str) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let emits = matches!(task.database, Database::PostgresWal(_));
        let mut random = fastrand::Rng::with_seed(task.seed);
        let mut client: Option<Client> = None;
        while !task.shared.stopping() {
            let Some(connected) = client.as_mut() else {
                client = connect(url).await;
                continue;
            };
            let plan = Plan::random(&mut random, task.keys);
            let written = transact(connected, emits, &plan).await;
            match written {
                Ok(()) if plan.commits => {}
                Ok(()) => {
                    task.shared.rolled_back.fetch_add(1, Ordering::Relaxed);
                }
                Err(error) if interrupted(&error) => {
                    task.shared.broken.fetch_add(1, Ordering::Relaxed);
                    client = None;
                }
                Err(error) => return Err(failed("writing orders", describe(&error))),
            }
            let pace = plan.orders() as f64 / task.rate;
            tokio::time::sleep(Duration::from_secs_f64(pace)).await;
        }
        Ok(())
    })
}

async fn connect(url: &str) -> Option<Client> {
    match tokio_postgres::connect(url, NoTls).await {
        Ok((client, connection)) => {
            tokio::spawn(connection);
            Some(client)
        }
        Err(_) => {
            // The server is down briefly, between a crash and its restart.
            tokio::time::sleep(Duration::from_millis(20)).await;
            None
        }
    }
}

/// Whether an error indicates a server crash: no SQLSTATE, or class 57 (shutting down or starting
/// up).
fn interrupted(error: &tokio_postgres::Error) -> bool {
    error.code().is_none_or(|code| code.code().starts_with("57"))
}

fn describe(error: &tokio_postgres::Error) -> String {
    error.as_db_error().map_or_else(
        || error.to_string(),
        |server| format!("{} {}", server.code().code(), server.message()),
    )
}

async fn transact(
    client: &mut Client,
    emits: bool,
    plan: &Plan,
) -> Result<(), tokio_postgres::Error> {
    let mut transaction = client.transaction().await?;
    if let Some((placing, wait)) = &plan.early_seq {
        use_seq_late(&transaction, placing, *wait).await?;
    }
    for step in &plan.steps {
        match step.savepoint {
            None => take(&mut transaction, emits, step).await?,
            Some(kept) => {
                let mut savepoint = transaction.savepoint("step").await?;
                take(&mut savepoint, emits, step).await?;
                if kept {
                    savepoint.commit().await?;
                } else {
                    savepoint.rollback().await?;
                }
            }
        }
    }
    tokio::time::sleep(plan.open).await;
    if plan.commits { transaction.commit().await } else { transaction.rollback().await }
}

async fn take(
    transaction: &mut Transaction<'_>,
    emits: bool,
    step: &Step,
) -> Result<(), tokio_postgres::Error> {
    for placing in &step.placings {
        place(transaction, placing).await?;
    }
    let messages: Vec<Message> = step.placings.iter().filter_map(message).collect();
    if emits {
        for one in &messages {
            let body = one.body().as_ref();
            transaction
                .execute(EMIT, &[&one.topic(), &one.key(), &body, &SOURCE, &one.id()])
                .await?;
        }
        return Ok(());
    }
    let outbox = Outbox::new(SOURCE);
    match messages.as_slice() {
        [message] => outbox.send(transaction, message).await,
        several => outbox.send_all(transaction, several).await,
    }
}

/// An invalid message leaves its order without one, which the comparison reports as lost.
fn message(placing: &Placing) -> Option<Message> {
    placing.message().ok()
}

async fn place(
    transaction: &Transaction<'_>,
    placing: &Placing,
) -> Result<(), tokio_postgres::Error> {
    let order = &placing.order;
    let id = order.id.to_string();
    let sql = if order.key.is_some() { PLACE_OF_KEY } else { PLACE };
    transaction.execute(sql, &[&id, &order.key, &order.seed, &order.length]).await.map(drop)
}

/// Allocates a seq, waits, and then inserts with it. After only `nextval`, the transaction has no
/// transaction id, so it is invisible to checks of running transactions.
async fn use_seq_late(
    transaction: &Transaction<'_>,
    placing: &Placing,
    wait: Duration,
) -> Result<(), tokio_postgres::Error> {
    let seq: i64 = transaction.query_one(TAKE_SEQ, &[]).await?.get(0);
    tokio::time::sleep(wait).await;
    place(transaction, placing).await?;
    let Some(message) = message(placing) else {
        return Ok(());
    };
    let headers = message.headers().to_json();
    transaction
        .execute(
            USE_SEQ,
            &[
                &seq,
                &message.id(),
                &message.source(),
                &message.topic(),
                &headers,
                &message.body().as_ref(),
            ],
        )
        .await
        .map(drop)
}
