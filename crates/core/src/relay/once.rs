//! Runs a relay until the store is drained.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::error::{ErrorKind, Result, Retry};
use crate::relay::{Progress, RelayCounters, StallDetector};
use crate::store::{ClaimStore, OutboxAdmin, Stats};

/// The result of [`super::Relay::run_once`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Once {
    /// How it ended.
    pub end: OnceEnd,
    /// The relay's counters.
    pub tally: RelayCounters,
    /// The store's final counts, unless the run was stopped.
    pub stats: Option<Stats>,
}

/// Why the run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnceEnd {
    /// Nothing is due or quarantined.
    Drained,
    /// Nothing is due, but some messages are quarantined.
    Quarantined,
    /// It was stopped while due messages were pending.
    GaveUp,
}

/// The interval between counts. Counting scans the table, so it waits for a nearly empty window.
const COUNT_EVERY: Duration = Duration::from_millis(50);

/// A standby relay counts only once in this many intervals, while another drains the store.
const COUNT_BESIDE_EVERY: u32 = 20;

/// A relay also counts that rarely if it claimed at least this many rows of an external table in
/// the last interval, or if its window has some rows but fewer than this. Under steady writes, the
/// window may never be empty.
const BUSY_ROWS: u64 = 500;

/// Detects that the store is drained.
pub(super) struct Ending {
    pub(super) counts: Counts,
    pub(super) progress: Progress,
    pub(super) detector: StallDetector,
    pub(super) is_drained: Box<dyn Fn(&Stats) -> bool + Send + Sync>,
}

/// The source of the counts.
pub(super) enum Counts {
    Admin(Arc<dyn OutboxAdmin>),
    Claims(Arc<dyn ClaimStore>),
}

impl Counts {
    async fn stats(&self) -> Result<Stats> {
        match self {
            Self::Admin(admin) => admin.relay_stats().await,
            Self::Claims(claims) => claims.count().await,
        }
    }
}

pub(super) type Stopping<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

pub(super) async fn run_once<'a>(
    ending: Ending,
    stop: impl Future<Output = ()> + Send + 'a,
    run: impl FnOnce(Stopping<'a>) -> Pin<Box<dyn Future<Output = RelayCounters> + Send + 'a>>,
) -> Result<Once> {
    let mut stop: Stopping<'a> = Box::pin(stop);
    tokio::select! {
        biased;
        verified = verify(&ending.detector) => { verified?; }
        () = &mut stop => stop = Box::pin(std::future::ready(())),
    }
    let (counted, ended) = oneshot::channel();
    let counters = run(Box::pin(async move {
        let stats = tokio::select! {
            stats = drained(ending) => Some(stats),
            () = stop => None,
        };
        // The receiver lives until the relay has returned.
        drop(counted.send(stats));
    }))
    .await;
    let stats = ended.await.ok().flatten().transpose()?;
    let end = match &stats {
        None => OnceEnd::GaveUp,
        Some(stats) if stats.quarantined > 0 => OnceEnd::Quarantined,
        Some(_) => OnceEnd::Drained,
    };
    Ok(Once { end, tally: counters, stats })
}

async fn drained(ending: Ending) -> Result<Stats> {
    let Ending { counts, progress, detector, is_drained } = ending;
    let (mut times, mut read) = (0_u32, 0);
    loop {
        tokio::time::sleep(COUNT_EVERY).await;
        times = times.wrapping_add(1);
        if let Some(stall) = progress.stall().filter(|stall| stall.cause.is_permanent()) {
            return Err(stall.to_error(detector.address()));
        }
        let now = progress.tally();
        let claimed = now.read - std::mem::replace(&mut read, now.read);
        let is_busy = matches!(counts, Counts::Claims(_)) && claimed >= BUSY_ROWS;
        let seldom = now.looks == 0 || is_busy || now.window_rows > 0;
        if now.window_rows >= BUSY_ROWS || (seldom && !times.is_multiple_of(COUNT_BESIDE_EVERY)) {
            continue;
        }
        match counts.stats().await {
            Ok(stats) if is_drained(&stats) && verify(&detector).await? => return Ok(stats),
            Ok(_) => {}
            Err(error) if error.retry() == Retry::Never => return Err(error),
            // The relay reports the outage and retries.
            Err(_) => {}
        }
    }
}

/// Fails if the store hides rows or breaks their order. Returns `false` to request a retry.
async fn verify(detector: &StallDetector) -> Result<bool> {
    match detector.misconfiguration().await {
        Ok(None) => Ok(true),
        Ok(Some(stall)) => Err(stall.to_error(detector.address())),
        // Any other error means that this store or role cannot run the check.
        Err(error) => Ok(!matches!(
            error.kind(),
            ErrorKind::Unreachable | ErrorKind::Timeout | ErrorKind::Conflict | ErrorKind::Locked
        )),
    }
}
