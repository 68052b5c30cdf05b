//! The demo's worker. Two subscribers call simulated services, and the others write to the shop's database.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::consumer::HandlerError;
use sendoff_core::relay::Readiness;
use sendoff_core::schedule::Schedule;
use sendoff_core::worker::{Delivery, Subscriber};
use sendoff_core::{Result, Worker};
use sendoff_stores::sqlite::steps_by_rusqlite;
use tokio::time::sleep;

use crate::demo::shop::{TOPIC, billing, import};
use crate::stop::Stop;

const REPORT_EVERY: Duration = Duration::from_secs(5);

/// Registers the subscribers, and returns their worker.
pub(super) async fn register(
    store: &Store,
    database: &Path,
    is_mailer_broken: Arc<AtomicBool>,
) -> Result<Worker> {
    // The console shows the failures, which would flood the terminal.
    let mut builder = Worker::builder(store)?.concurrency(1).report(|_| {});
    for subscriber in writers(database)?.into_iter().chain(callers(is_mailer_broken)?) {
        builder = builder.subscribe(subscriber);
    }

    let worker = builder.build()?;
    worker.register().await?;
    Ok(worker)
}

fn writers(database: &Path) -> Result<[Subscriber; 4]> {
    let schedule = Schedule::every(REPORT_EVERY)?;
    Ok([
        Subscriber::new("billing", [TOPIC], steps_by_rusqlite(database, billing::bill))?,
        Subscriber::scheduled(
            "sales-report",
            schedule,
            steps_by_rusqlite(database, billing::report_sales),
        )?,
        Subscriber::new("import", [import::ROW], steps_by_rusqlite(database, import::save_row))?,
        Subscriber::new(
            "import-report",
            [import::FINISHED],
            steps_by_rusqlite(database, import::report),
        )?,
    ])
}

fn callers(is_broken: Arc<AtomicBool>) -> Result<[Subscriber; 2]> {
    let email = move |delivery: Delivery, _| {
        let is_broken = is_broken.load(Ordering::Relaxed);
        async move {
            sleep(Duration::from_millis(fastrand::u64(40..120))).await;
            let error =
                format!("the mailer answered 503 for order {} (simulated)", delivery.message.id());
            if is_broken { Err(HandlerError::retry(error)) } else { Ok(()) }
        }
    };
    let shipping = |_, _| async {
        sleep(Duration::from_millis(fastrand::u64(5..30))).await;
        Ok(())
    };
    let email = Subscriber::without_transaction("email", [TOPIC], email)?
        .concurrency(12)
        .backoff_max(Duration::from_secs(5));
    let shipping = Subscriber::without_transaction("shipping", [TOPIC], shipping)?;
    Ok([email, shipping])
}

pub(super) async fn run(worker: Worker, relay: Readiness, stop: Stop) {
    // A worker that has never seen the relay would take the orders for its subscribers alone.
    while !relay.is_ready() {
        if stop.is_asked() {
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
    Box::pin(worker.run(stop.asked())).await;
}
