//! A writer on MySQL, with mysql_async at the default isolation level, REPEATABLE READ.
//!
//! Writers lock keys in one order, so on MariaDB a deadlock is Sendoff's fault and fails the run.
//! MySQL keeps a gap lock after rolling an insert back to a savepoint, so there `orders` alone can
//! deadlock.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, OptsBuilder, Transaction, TxOpts};
use sendoff_core::{Message, Outbox};

use super::Task;
use super::plan::{Placing, Plan};
use crate::failed;
use crate::order::SOURCE;

const DEADLOCK: u16 = 1213;

/// A connection that opens while the server is being killed can miss its reset. MySQL's client
/// sends nothing before the server's greeting, so it would wait forever.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

const NEXT_VERSION: &str = "UPDATE key_version SET n = LAST_INSERT_ID(n + 1) WHERE `key` = ?";
const PLACE: &str = "INSERT INTO orders (id, `key`, version, seed, length) VALUES (?, ?, ?, ?, ?)";

/// Connects over TCP, although the server has a local socket.
pub(crate) async fn connect(url: &str) -> Result<Conn, Error> {
    Conn::new(OptsBuilder::from_opts(mysql_async::Opts::from_url(url)?).prefer_socket(false)).await
}

/// Writes until it is stopped, and reconnects after a crash of the server.
pub(super) fn write(task: &Task, url: &str) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut random = fastrand::Rng::with_seed(task.seed);
    while !task.shared.stopping() {
        let connecting = async { tokio::time::timeout(CONNECT_TIMEOUT, connect(url)).await };
        let Ok(Ok(connection)) = runtime.block_on(connecting) else {
            std::thread::sleep(Duration::from_millis(20));
            continue;
        };

        let is_mariadb = connection.server_version().0 >= 10;
        match runtime.block_on(write_on(connection, task, &mut random)) {
            Ok(()) => {}
            Err(Error::Server(error)) if error.code == DEADLOCK && !is_mariadb => {
                task.shared.rolled_back.fetch_add(1, Ordering::Relaxed);
            }
            Err(Error::Server(error)) => return Err(failed("writing orders", error)),
            Err(_) => drop(task.shared.broken.fetch_add(1, Ordering::Relaxed)),
        }
    }
    Ok(())
}

async fn write_on(
    mut connection: Conn,
    task: &Task,
    random: &mut fastrand::Rng,
) -> Result<(), Error> {
    while !task.shared.stopping() {
        let plan = Plan::random(random, task.keys);
        transact(connection.start_transaction(TxOpts::new()).await?, &plan).await?;
        task.shared.rolled_back.fetch_add(u64::from(!plan.commits), Ordering::Relaxed);
        tokio::time::sleep(Duration::from_secs_f64(plan.orders() as f64 / task.rate)).await;
    }
    connection.disconnect().await
}

async fn transact(mut transaction: Transaction<'_>, plan: &Plan) -> Result<(), Error> {
    if let Some((placing, wait)) = &plan.early_seq {
        // Its auto-increment value commits long after higher ones.
        place(&mut transaction, std::slice::from_ref(placing)).await?;
        tokio::time::sleep(*wait).await;
    }
    for step in &plan.steps {
        if step.savepoint.is_some() {
            transaction.query_drop("SAVEPOINT step").await?;
        }
        place(&mut transaction, &step.placings).await?;
        if step.savepoint == Some(false) {
            transaction.query_drop("ROLLBACK TO step").await?;
        }
    }
    tokio::time::sleep(plan.open).await;
    if plan.commits { transaction.commit().await } else { transaction.rollback().await }
}

async fn place(transaction: &mut Transaction<'_>, placings: &[Placing]) -> Result<(), Error> {
    for Placing { order, .. } in placings {
        let mut version = 0;
        if let Some(key) = &order.key {
            transaction.exec_drop(NEXT_VERSION, (key,)).await?;
            version = transaction.last_insert_id().unwrap_or(0);
        }
        let row = (order.id.to_string(), &order.key, version, order.seed, order.length);
        transaction.exec_drop(PLACE, row).await?;
    }
    // An invalid message leaves its order without one, which the comparison reports as lost.
    let messages: Vec<Message> = placings.iter().filter_map(|one| one.message().ok()).collect();
    Outbox::new(SOURCE).send_all(transaction, &messages).await
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use crate::writers::{Database, Writers};

    #[test]
    fn a_writer_stops_although_the_server_never_greets_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("mysql://root@{}/shop", listener.local_addr().unwrap());
        let writers = Writers::start(&Database::MySql(url), 1, 1, 1.0, 0).unwrap();
        let _silent = listener.accept().unwrap();

        assert_eq!(writers.stop().unwrap().broken, 0);
    }
}
