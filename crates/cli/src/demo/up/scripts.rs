//! Runs the script scenario beside the shop: the host, the upload sender and the partner.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use sendoff_core::{Result, Wake};
use sendoff_script::host::TenantStats;
use tokio::task::JoinHandle;

use super::failure_log::FailureLog;
use crate::commands::host;
use crate::demo::scenario::{Partner, ScenarioFolder, Sender};
use crate::stop::Stop;

/// The partner's poll interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between uploads.
const ORDER: Duration = Duration::from_secs(1);
/// The interval between counts.
const COUNT: Duration = Duration::from_millis(500);
/// The interval between cleanups.
const TIDY: Duration = Duration::from_secs(10);

/// Uploads submitted and finished.
#[derive(Debug, Default)]
pub(super) struct Counts {
    ordered: AtomicU64,
    ended: AtomicU64,
}

impl Counts {
    pub(super) fn read(&self) -> (u64, u64) {
        (self.ordered.load(Ordering::Relaxed), self.ended.load(Ordering::Relaxed))
    }
}

/// Reads the tenants' counters once the host has started.
pub(super) type Tenants = Arc<OnceLock<Box<dyn Fn() -> Vec<TenantStats> + Send + Sync>>>;

/// Starts the scenario in the background until `stop`. It submits uploads only if `orders` is set.
/// Its failures do not affect the rest of the demo.
pub(super) fn begin(
    folder: ScenarioFolder,
    orders: bool,
    counts: Arc<Counts>,
    tenants: Tenants,
    stop: Stop,
) -> JoinHandle<()> {
    tokio::spawn(async move {
        if let Err(error) = run(folder, orders, counts, tenants, stop).await {
            tracing::error!(kind = error.kind().as_str(), %error, "the script demo stopped");
        }
    })
}

async fn run(
    folder: ScenarioFolder,
    orders: bool,
    counts: Arc<Counts>,
    tenants: Tenants,
    stop: Stop,
) -> Result<()> {
    folder.make()?;
    let host = host::from_file(&folder.host_file()).await?;
    tenants.get_or_init(|| Box::new(host.tenant_stats()));
    let (wake, asked) = (host.wake(), stop.clone());
    let others =
        tokio::task::spawn_blocking(move || simulate(&folder, orders, &counts, wake, &asked));
    host.run(stop.asked()).await?;
    others.await.unwrap_or(Ok(()))
}

/// Runs the sender and the partner. They block on files, so they get their own thread.
fn simulate(
    folder: &ScenarioFolder,
    orders: bool,
    counts: &Counts,
    wake: Wake,
    stop: &Stop,
) -> Result<()> {
    let mut sender = Sender::open(folder, wake)?;
    let partner = Partner::new(folder);
    let (mut ordered, mut counted, mut tidied) = (None, None, Some(Instant::now()));
    let orders_fail = FailureLog::with("submitting uploads to scripts");
    let answers_fail = FailureLog::with("replying as the scripts' partner");
    let counts_fail = FailureLog::with("counting the uploads of scripts");
    while !stop.is_asked() {
        if orders && is_time(&mut ordered, ORDER) {
            orders_fail.note(sender.order());
        }
        let answered = partner.answer_all();
        let tidy = is_time(&mut tidied, TIDY);
        let tidied = if tidy {
            partner.tidy(|upload| sender.has_ended(upload).unwrap_or(false))
        } else {
            Ok(())
        };
        answers_fail.note(answered.and(tidied));
        if is_time(&mut counted, COUNT)
            && let Some((all, ended)) = counts_fail.note(sender.counts())
        {
            counts.ordered.store(all, Ordering::Relaxed);
            counts.ended.store(ended, Ordering::Relaxed);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Whether `every` has passed since this last returned true.
fn is_time(last: &mut Option<Instant>, every: Duration) -> bool {
    let is = last.is_none_or(|last| last.elapsed() >= every);
    if is {
        *last = Some(Instant::now());
    }
    is
}
