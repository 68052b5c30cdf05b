//! A worker's process, built from the library as a user would build it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use sendoff_brokers::Target;
use sendoff_core::Worker;
use sendoff_core::backend::Options;
use sendoff_core::consumer::{HandlerError, Step};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::relay::{Backoff, RelayCounters, RelaySettings, Routes};
use sendoff_core::worker::Subscriber;
use sendoff_stores::postgres::{PostgresOptions, PostgresStore};
use sendoff_stores::{mysql, sqlite, store_drivers};

use crate::failed;
use crate::process::stopped;
use crate::subscription::subscribe;

pub(super) const LEASE: Duration = Duration::from_secs(1);

/// Arguments of a worker.
#[derive(Debug, Clone, clap::Args)]
pub struct WorkerArguments {
    store: String,
    subscribers: Vec<String>,
    /// The worker publishes to this broker, and its subscribers read from there.
    #[arg(long)]
    broker: Option<String>,
}

/// Runs a worker until SIGTERM, or until the harness exits.
///
/// # Errors
/// If the worker cannot be set up.
pub async fn work(arguments: WorkerArguments) -> io::Result<RelayCounters> {
    let worker = build(&arguments.store, &arguments.subscribers, arguments.broker.as_deref()).await;
    let worker = worker.map_err(|error| failed("building a worker", error))?;
    Ok(worker.run(stopped()?).await)
}

pub(super) async fn build(
    url: &str,
    subscribers: &[String],
    broker: Option<&str>,
) -> sendoff_core::Result<Worker> {
    let backoff = Backoff { first: Duration::from_millis(20), max: Duration::from_millis(200) };
    let settings = RelaySettings {
        lease: LEASE,
        publish_timeout: LEASE / 3,
        backoff,
        ..RelaySettings::default()
    };
    let mut worker = Worker::builder(&store_drivers().open(url, &Options::default())?)?;
    if let Some(broker) = broker {
        worker = worker.routes(Routes::single(Target::parse(broker)?));
    }

    for name in subscribers {
        let mut subscriber = subscriber(url, name)?;
        if let Some(broker) = broker {
            subscriber =
                subscriber.broker(subscribe(broker, &ConsumerName::new(name.as_str())?).await?);
        }
        worker = worker.subscribe(subscriber.backoff_first(backoff.first).backoff_max(backoff.max));
    }

    worker.settings(settings).concurrency(if url.starts_with("sqlite:") { 1 } else { 4 }).build()
}

/// `email` makes a call before its transaction.
fn subscriber(url: &str, name: &str) -> sendoff_core::Result<Subscriber> {
    let step = step(url, name)?;
    if name != "email" {
        return Subscriber::new(name, ["orders.>"], step);
    }
    Subscriber::without_transaction(name, ["orders.>"], move |_, completion| {
        let step = Arc::clone(&step);
        async move {
            linger(fail_sometimes()).await?;
            completion.commit(&*step).await
        }
    })
}

fn step(url: &str, subscriber: &str) -> sendoff_core::Result<Arc<dyn Step>> {
    let insert = format!("INSERT INTO handled (subscriber, id) VALUES ('{subscriber}', ?)");
    Ok(match url.split_once(':') {
        Some(("sqlite", path)) => sqlite::steps_by_rusqlite(path, move |transaction, message| {
            transaction.execute(&insert, [message.id()])?;
            fail_sometimes()
        }),
        Some(("mysql", _)) => {
            mysql::steps_by_mysql_async(mysql_async::Pool::new(url), move |transaction, message| {
                let write = transaction.exec_drop(insert.clone(), (message.id(),));
                Box::pin(async move { linger(write.await).await })
            })
        }
        _ => PostgresStore::new(url, PostgresOptions::default())?.steps(
            4,
            move |transaction, message| {
                let insert = insert.replace('?', "$1");
                Box::pin(async move {
                    linger(transaction.execute(&insert, &[&message.id()]).await).await
                })
            },
        ),
    })
}

/// Keeps the handler running, so that faults hit it.
async fn linger<T>(written: Result<T, impl Into<HandlerError>>) -> Result<(), HandlerError> {
    written.map_err(Into::into)?;
    tokio::time::sleep(Duration::from_millis(fastrand::u64(..30))).await;
    fail_sometimes()
}

fn fail_sometimes() -> Result<(), HandlerError> {
    if fastrand::u8(..20) == 0 { Err(HandlerError::retry("on purpose")) } else { Ok(()) }
}
