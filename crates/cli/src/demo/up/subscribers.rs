//! The demo's two subscribers. Each calls a simulated service, and the mailer can be broken.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sendoff::backend::Store;
use sendoff::consumer::HandlerError;
use sendoff::relay::Readiness;
use sendoff::worker::{Delivery, Subscriber};
use sendoff::{Result, Worker};
use tokio::time::sleep;

use crate::demo::shop::TOPIC;
use crate::stop::Stop;

/// Registers them, and returns their worker.
pub(super) async fn register(store: &Store, is_broken: Arc<AtomicBool>) -> Result<Worker> {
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
    // The console shows the failures, which would flood the terminal.
    let worker =
        Worker::builder(store)?.subscribe(email).subscribe(shipping).report(|_| {}).build()?;
    worker.register().await?;
    Ok(worker)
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
