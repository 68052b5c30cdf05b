//! A worker with a quick subscriber, a slow one that holds no transaction, and a yearly report, on any of the three
//! databases. Run several, and kill or replace them: each handler's row is written once.
//!
//! ```sh
//! sendoff send --topic orders.placed --key ada 0
//! sendoff send --topic videos.uploaded 300    # takes this many seconds
//! sendoff subscribers run report
//! ```

use std::sync::Arc;
use std::time::Duration;

use sendoff::backend::Options;
use sendoff::consumer::{HandlerError, Step};
use sendoff::schedule::Schedule;
use sendoff::worker::Subscriber;
use sendoff::{Message, Worker, mysql, postgres, sqlite};
use sqlx::{Executor, Pool, query};
use tokio::signal::unix::{SignalKind, signal};

const TABLE: &str = "CREATE TABLE IF NOT EXISTS done (id text)";
const LONGEST: Duration = Duration::from_secs(600);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (url, mut terminate) = (std::env::var("DATABASE_URL")?, signal(SignalKind::terminate())?);
    let store = sendoff::store_drivers().open(&url, &Options::default())?;
    // On SQLite, a migration would wait for another replica's handler.
    if store.check_schema().await.is_err() {
        store.admin().migrate().await?;
    }

    let step = step(&url).await?;
    let billing = Subscriber::new("billing", ["orders.>"], step.clone())?;
    let new_year = Schedule::cron("0 3 2 JAN *")?.in_zone("Europe/Oslo")?;
    let report = Subscriber::scheduled("report", new_year, step.clone())?;
    let video =
        Subscriber::without_transaction("video", ["videos.>"], move |delivery, completion| {
            let step = step.clone();
            async move {
                encode(&delivery.message).await?;
                completion.commit(&*step).await
            }
        })?;
    let worker = Worker::builder(&store)?
        .subscribe(billing)
        .subscribe(report)
        .subscribe(video.concurrency(100).timeout(LONGEST).attempts_max(12))
        .concurrency(if url.starts_with("sqlite:") { 1 } else { 4 })
        .stop_timeout(LONGEST)
        .build()?;
    println!("ready");
    worker
        .run(async {
            terminate.recv().await;
        })
        .await;
    Ok(())
}

/// An application has only one of these branches.
async fn step(url: &str) -> sqlx::Result<Arc<dyn Step>> {
    if url.starts_with("sqlite:") {
        let pool = Pool::<sqlx::Sqlite>::connect(url).await?;
        pool.execute(TABLE).await?;
        Ok(sqlite::steps_by_sqlx(pool, |transaction, message| {
            Box::pin(async move {
                transaction
                    .execute(query("INSERT INTO done VALUES (?)").bind(message.id()))
                    .await?;
                Ok(())
            })
        }))
    } else if url.starts_with("mysql:") {
        let pool = Pool::<sqlx::MySql>::connect(url).await?;
        pool.execute(TABLE).await?;
        Ok(mysql::steps_by_sqlx(pool, |transaction, message| {
            Box::pin(async move {
                transaction
                    .execute(query("INSERT INTO done VALUES (?)").bind(message.id()))
                    .await?;
                Ok(())
            })
        }))
    } else {
        let pool = Pool::<sqlx::Postgres>::connect(url).await?;
        pool.execute(TABLE).await?;
        Ok(postgres::step::steps_by_sqlx(
            pool,
            postgres::SchemaName::default(),
            |transaction, message| {
                Box::pin(async move {
                    transaction
                        .execute(query("INSERT INTO done VALUES ($1)").bind(message.id()))
                        .await?;
                    Ok(())
                })
            },
        ))
    }
}

async fn encode(message: &Message) -> Result<(), HandlerError> {
    println!("handling {}", message.id());
    let seconds = serde_json::from_slice(message.body()).map_err(HandlerError::undecodable)?;
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    Ok(())
}
