//! The application's transactions: sends, cancellations, barriers and batches.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::barrier::{Barriers, Json, Outcome};
use sendoff_core::consumer::{HandlerError, Step};
use sendoff_core::time::Clock;
use sendoff_core::worker::Delivery;
use sendoff_core::{Message, Outbox};

use super::meter::watch_sqlite;
use super::unswept::Stores;
use crate::tests::database::{Database, Kind};
use crate::{mysql, sqlite};

pub(super) const HOUR: Duration = Duration::from_secs(3_600);

pub(super) fn message(topic: &str, key: &str) -> Message {
    Message::builder("shop", topic).key(key).build().unwrap()
}

/// Long names make the primary key taller than the other indexes, which the planner then prefers.
pub(super) fn member(n: usize) -> String {
    format!("{n:0>150}")
}

pub(super) fn delayed() -> Message {
    Message::builder("shop", "later").due_at(Clock::system().now() + HOUR).build().unwrap()
}

/// The handler's body, given the names of the driver's methods and what follows their calls.
macro_rules! handle {
    ($tx:ident, $message:ident, $send:ident $cancel:ident $abort:ident $create:ident $ack:ident $fan_out:ident $($wait:tt)*) => {{
        let (outbox, barriers) = (Outbox::new("shop"), Barriers::new());
        let (id, key) = ($message.id(), $message.key().unwrap());
        match $message.topic() {
            // The key is the size of the backlog. The id names a barrier with that many members.
            "fill" => {
                let size: usize = key.parse()?;
                let wide = barriers.plan(id)?.members((0..size).map(member));
                barriers.$create($tx, &wide.build()?)$($wait)*?;
                for n in 0..size / 10 {
                    // Long ids make few barriers fill many pages.
                    let plan = barriers.plan(format!("{id}-{n:0>150}"))?.members(["a"]);
                    barriers.$create($tx, &plan.build()?)$($wait)*?;
                }
            }
            // The key names the wide barrier and one of its members.
            "work.start" => {
                let (wide, name) = key.split_once(' ').unwrap();
                barriers.$ack($tx, wide, name, Outcome::ok())$($wait)*?;

                let reminder = delayed();
                outbox.$send($tx, &reminder)$($wait)*?;
                assert!(outbox.$cancel($tx, reminder.id())$($wait)*?);

                let unwanted = message("work.aborted", id);
                outbox.$send($tx, &unwanted)$($wait)*?;
                assert!(outbox.$abort($tx, unwanted.id())$($wait)*?);

                barriers.$create($tx, &barriers.plan(id)?.members(["a", "b"]).build()?)$($wait)*?;
                barriers.$ack($tx, id, "a", Outcome::ok())$($wait)*?;
                barriers.$ack($tx, id, "b", Outcome::ok())$($wait)*?;

                let batch = barriers.plan(format!("{id}-batch"))?.continue_with("done");
                let members = ["work.retry", "work.succeed", "work.fail"].map(|topic| message(topic, id));
                barriers.$fan_out($tx, batch.deadline(HOUR), &members)$($wait)*?;
            }
            "work.retry" if Delivery::current().unwrap().attempt == 1 => {
                return Err(HandlerError::retry("the first attempt fails"));
            }
            "work.fail" => return Err(HandlerError::permanent("every attempt fails")),
            _ => Delivery::current().unwrap().set_result(Json::parse("1")?)?,
        }
        Ok(())
    }};
    () => {
        |tx, received| Box::pin(async move { handle!(tx, received, send cancel abort create ack fan_out .await) })
    };
}

/// Opens a store and the application's handler, both with new connections.
pub(super) async fn connect(database: &Database) -> (Stores, Arc<dyn Step>) {
    match database.kind {
        Kind::Postgres => {
            let store = database.postgres();
            (
                Stores::new(store.clone(), store.into_store()),
                database.postgres().steps(1, handle!()),
            )
        }
        Kind::MySql => {
            let pool = mysql_async::Pool::new(database.mysql_options());
            let store = database.mysql();
            (
                Stores::new(store.clone(), store.into_store()),
                mysql::steps_by_mysql_async(pool, handle!()),
            )
        }
        Kind::Sqlite => {
            let store = database.sqlite();
            store.on_each_connection(watch_sqlite).await;
            let step = sqlite::steps_by_rusqlite(&database.address, |tx, received| {
                watch_sqlite(tx);
                handle!(tx, received, send_blocking cancel_blocking abort_blocking create_blocking ack_blocking fan_out_blocking)
            });
            (Stores::new(store.clone(), store.into_store()), step)
        }
    }
}
