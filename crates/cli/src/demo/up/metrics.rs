//! The demo's live counters, from this run and from the store, shown every second.

use std::fs::File;
use std::future::Future;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use sendoff_core::barrier::{BarrierAdmin, BarrierId, Status};
use sendoff_core::store::{MessageStatus, OutboxAdmin, Stats};
use sendoff_core::{Error, ErrorKind, Result};
use sendoff_server::Signer;
use sendoff_stores::sqlite::SqliteStore;
use serde::Serialize;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::configuration::duration_text;
use crate::demo::shop::{NewOrder, NewUpload, Order, OrderOutcome, SOURCE, Shop, Upload};
use crate::exit::Failure;
use crate::output::{Format, grouped, plural};
use crate::terminal;

use super::scripts::Counts;

/// The shop, the store and the counters of this run.
#[derive(Debug)]
pub(super) struct Metrics {
    shop: Shop,
    store: Arc<SqliteStore>,
    signer: Signer,
    committed_before: u64,
    committed: AtomicU64,
    rolled_back: AtomicU64,
    failed: AtomicU64,
    scripts: Arc<Counts>,
    /// The deliveries file, and its lines so far. The store's own count includes the subscribers'.
    delivered: Mutex<(BufReader<File>, u64)>,
}

/// A snapshot of the counters.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Snapshot {
    /// Orders in the database, across all runs.
    pub(super) committed: u64,
    /// Of these, in this run.
    pub(super) committed_now: u64,
    /// Transactions of this run that rolled back on purpose, after their message was written.
    pub(super) rolled_back_now: u64,
    /// Orders of this run that could not be recorded.
    pub(super) failed_now: u64,
    /// Messages of every topic delivered to the file, across all runs.
    pub(super) delivered: u64,
    /// Messages in the outbox, without the subscribers' deliveries.
    pub(super) pending: u64,
    /// This count and the next two include deliveries, as in `sendoff status`.
    pub(super) held: u64,
    pub(super) paused: u64,
    pub(super) quarantined: u64,
    /// The age of the oldest due message.
    pub(super) lag_ms: u64,
    /// Uploads submitted to the scripts.
    #[serde(rename = "scripts_batches")]
    pub(super) scripts_uploads: u64,
    /// Of these, finished with their continuation handled.
    pub(super) scripts_ended: u64,
}

impl Metrics {
    pub(super) async fn begin(
        shop: Shop,
        store: Arc<SqliteStore>,
        signer: Signer,
        delivered: &Path,
    ) -> Result<Self> {
        Ok(Self {
            delivered: Mutex::new((BufReader::new(File::open(delivered).map_err(unreadable)?), 0)),
            committed_before: shop.count().await?,
            shop,
            store,
            signer,
            committed: AtomicU64::new(0),
            rolled_back: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            scripts: Arc::default(),
        })
    }

    /// Adds the counters of the script scenario.
    pub(super) fn with_scripts(self, scripts: Arc<Counts>) -> Self {
        Self { scripts, ..self }
    }

    /// Places an order and counts its outcome.
    pub(super) async fn place(&self, order: NewOrder) -> Result<OrderOutcome> {
        let close = self.shop.place(order).await;
        let counter = match &close {
            Ok(OrderOutcome::Committed(_)) => &self.committed,
            Ok(OrderOutcome::RolledBack(_)) => &self.rolled_back,
            Err(_) => &self.failed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        close
    }

    /// Sends an upload of documents and creates its barrier.
    pub(super) async fn send_upload(&self, upload: NewUpload) -> Result<Upload> {
        self.shop.send_upload(upload, self.signer.clone()).await
    }

    pub(super) async fn start_import(&self) -> Result<String> {
        self.shop.start_import().await
    }

    /// Returns the status of an import's or an upload's barrier.
    pub(super) async fn barrier(&self, id: &str) -> Result<Option<Status>> {
        self.store.barrier_status(&BarrierId::new(id)?).await
    }

    /// Returns an order and the status of its message.
    pub(super) async fn find(&self, id: String) -> Result<Option<(Order, Vec<MessageStatus>)>> {
        let Some(order) = self.shop.find(id).await? else {
            return Ok(None);
        };
        let statuses = self.store.find(&order.id, Some(SOURCE)).await?;
        Ok(Some((order, statuses)))
    }

    /// Returns the counts of `sendoff status`, which include the subscribers' deliveries.
    pub(super) async fn stats(&self) -> Result<Stats> {
        self.store.clone().into_store().admin().stats().await
    }

    fn count_delivered(&self) -> Result<u64> {
        let (file, lines) = &mut *self.delivered.lock().unwrap_or_else(PoisonError::into_inner);
        let mut line = Vec::new();
        while file.read_until(b'\n', &mut line).map_err(unreadable)? > 0 {
            *lines += u64::from(line.ends_with(b"\n"));
            line.clear();
        }
        Ok(*lines)
    }

    pub(super) async fn read(&self) -> Result<Snapshot> {
        let stats = self.store.stats().await?;
        let with_deliveries = self.stats().await?;
        let committed_now = self.committed.load(Ordering::Relaxed);
        let (scripts_uploads, scripts_ended) = self.scripts.read();
        Ok(Snapshot {
            committed: self.committed_before + committed_now,
            committed_now,
            rolled_back_now: self.rolled_back.load(Ordering::Relaxed),
            failed_now: self.failed.load(Ordering::Relaxed),
            delivered: self.count_delivered()?,
            pending: stats.pending,
            held: with_deliveries.held,
            paused: with_deliveries.paused,
            quarantined: with_deliveries.quarantined,
            lag_ms: stats.oldest_due_ms.unwrap_or(0),
            scripts_uploads,
            scripts_ended,
        })
    }
}

fn unreadable(error: std::io::Error) -> Error {
    Error::new(ErrorKind::Unexpected, "counting the deliveries").caused_by(error)
}

/// Shows the counters every second until `stop` completes. On a terminal it redraws one line.
///
/// # Errors
/// If standard output is closed.
pub(super) async fn show(
    metrics: &Metrics,
    format: Format,
    stop: impl Future<Output = ()>,
) -> std::result::Result<(), Failure> {
    let on_terminal = format == Format::Text && terminal::is_there();
    let mut ticks = interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut before: Option<(Instant, Snapshot)> = None;
    tokio::pin!(stop);
    loop {
        tokio::select! {
            () = &mut stop => break,
            _ = ticks.tick() => {}
        }
        let reading = match metrics.read().await {
            Ok(reading) => reading,
            Err(error) => {
                tracing::error!(kind = error.kind().as_str(), %error, "failed to read the counters");
                continue;
            }
        };
        let now = Instant::now();
        if let Some((then, earlier)) = &before {
            let seconds = now.duration_since(*then).as_secs_f64();
            let text = line(&reading, earlier, seconds);
            if on_terminal {
                terminal::draw(&text);
            } else {
                let value = serde_json::json!({ "event": "figures", "figures": reading });
                format.answer(&value, &text)?;
            }
        }
        before = Some((now, reading));
    }
    terminal::clear();
    Ok(())
}

fn line(now: &Snapshot, before: &Snapshot, seconds: f64) -> String {
    let rate = |now: u64, before: u64| {
        let done = u32::try_from(now.saturating_sub(before)).unwrap_or(u32::MAX);
        f64::from(done) / seconds.max(0.001)
    };
    let mut text = format!(
        "orders {} ({:.0}/s)  messages {} ({:.0}/s)  outbox {}  lag {}  rolled back {}",
        grouped(now.committed),
        rate(now.committed, before.committed),
        grouped(now.delivered),
        rate(now.delivered, before.delivered),
        grouped(now.pending),
        duration_text(Duration::from_millis(now.lag_ms)),
        grouped(now.rolled_back_now),
    );
    if now.scripts_uploads > 0 {
        let (ended, uploads) = (grouped(now.scripts_ended), grouped(now.scripts_uploads));
        let noun = plural(now.scripts_uploads, "upload", "uploads");
        text.push_str(&format!("  scripts {ended} of {uploads} {noun}"));
    }
    for (name, count) in [
        ("held", now.held),
        ("paused", now.paused),
        ("quarantined", now.quarantined),
        ("not recorded", now.failed_now),
    ] {
        if count > 0 {
            text.push_str(&format!("  {name} {}", grouped(count)));
        }
    }
    text
}
