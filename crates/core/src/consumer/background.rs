//! A consumer's background task: renews the lease, polls for requeued messages and sweeps.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::lease::Lease;
use super::{ConsumerStore, KeyOrder, Parts, backlog};
use crate::error::Result;
use crate::inbox::{ConsumerName, Requeued};
use crate::time::Clock;

const PAGE_ROWS: u32 = 100;
/// A poll reads further pages of requeued messages, because one key that waits can fill a page.
const PAGES_MAX: usize = 10;
const SWEEP_EVERY: Duration = Duration::from_secs(60);
const SWEEP_ROWS: u32 = 5_000;
/// The delay after a full sweep. It lets the store do other work and the lease be renewed.
const SWEEP_AGAIN: Duration = Duration::from_millis(20);

/// The requeued messages that one poll found.
pub(super) struct RequeuePoll {
    pub(super) started_at: Instant,
    /// Each with the consumer that quarantined it.
    pub(super) messages: Vec<(ConsumerName, Requeued)>,
}

/// The background task. Dropping this aborts it; [`Background::release`] releases the lease first.
pub(super) struct Background {
    task: tokio::task::JoinHandle<()>,
    /// The lease's expiry on the boot clock, or zero if the lease is not held.
    pub(super) lease_until: watch::Receiver<Duration>,
    pub(super) requeued: mpsc::Receiver<RequeuePoll>,
    stop: Option<tokio::sync::oneshot::Sender<()>>,
}

impl Drop for Background {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Background {
    pub(super) fn begin(parts: &Parts) -> Self {
        let (until, lease_until) = watch::channel(Duration::ZERO);
        let (found, requeued) = mpsc::channel(1);
        let (stop, stopped) = tokio::sync::oneshot::channel();
        let name = parts.name.clone();
        let sink = parts.sink.clone();
        let worker = Worker {
            name: parts.name.clone(),
            consumers: Box::new(move || sink.consumers(&name)),
            store: Arc::clone(&parts.store),
            clock: parts.clock.clone(),
            lease: (parts.settings.order == KeyOrder::Kept).then(|| Lease::of(parts)),
            lease_duration: parts.settings.lease,
            poll: parts.settings.requeue_poll,
            until,
        };
        let watch_backlog = backlog::watch(Arc::clone(&parts.subscription), parts.progress.clone());
        let task = tokio::spawn(async move {
            tokio::select! {
                biased;
                () = worker.run(found, stopped) => {}
                () = watch_backlog => {}
            }
        });
        Self { task, lease_until, requeued, stop: Some(stop) }
    }

    /// Releases the lease, so that a standby process need not wait for it to expire.
    pub(super) async fn release(mut self, within: Duration) {
        drop(self.stop.take());
        let ended = tokio::time::timeout(within, &mut self.task).await;
        if ended.is_err() {
            tracing::debug!("failed to release the consumer lease; it will expire");
        }
    }
}

struct Worker {
    name: ConsumerName,
    /// Returns the consumers that this one reads for at the moment.
    consumers: Box<dyn Fn() -> BTreeSet<ConsumerName> + Send + Sync>,
    store: Arc<dyn ConsumerStore>,
    clock: Clock,
    /// `None` without key order, where every process acts as the owner.
    lease: Option<Lease>,
    lease_duration: Duration,
    poll: Duration,
    until: watch::Sender<Duration>,
}

impl Worker {
    async fn run(
        mut self,
        found: mpsc::Sender<RequeuePoll>,
        stopped: tokio::sync::oneshot::Receiver<()>,
    ) {
        tokio::select! {
            () = self.run_loop(found) => {}
            _ = stopped => {}
        }
        self.until.send_replace(Duration::ZERO);
        if let Some(lease) = self.lease {
            lease.release().await;
        }
    }

    async fn run_loop(&mut self, found: mpsc::Sender<RequeuePoll>) {
        let renew_every = self.lease_duration / 3;
        let mut renew = tokio::time::interval(renew_every);
        let mut poll_timer = tokio::time::interval(self.poll);
        let mut sweep = tokio::time::interval(SWEEP_EVERY);
        for timer in [&mut renew, &mut poll_timer, &mut sweep] {
            timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        }
        loop {
            tokio::select! {
                biased;
                _ = renew.tick() => self.renew().await,
                _ = poll_timer.tick() => self.poll_requeued(&found).await,
                _ = sweep.tick() => if self.sweep().await {
                    sweep.reset_after(SWEEP_AGAIN);
                },
            }
        }
    }

    fn has_lease(&self) -> bool {
        self.clock.since_boot() < *self.until.borrow()
    }

    /// Acquires or renews the lease. Its duration is counted from before the request.
    async fn renew(&mut self) {
        let Some(lease) = &mut self.lease else {
            self.until.send_replace(Duration::MAX);
            return;
        };

        let expiry = self.clock.since_boot() + self.lease_duration;
        let consumers = (self.consumers)();
        match lease.renew(&consumers).await {
            Ok(is_held) => {
                self.until.send_replace(if is_held { expiry } else { Duration::ZERO });

                // The owner of a shared queue's leases may well have another URL.
                if consumers.len() == 1
                    && let Err(error) = lease.compare_addresses().await
                {
                    tracing::debug!(%error, "failed to compare the consumer's URL with its owner's");
                }
            }
            // A lease that is already held stays valid until it expires.
            Err(error) => {
                tracing::warn!(consumer = self.name.as_str(), %error, "failed to acquire the consumer lease");
            }
        }
    }

    async fn poll_requeued(&self, found: &mpsc::Sender<RequeuePoll>) {
        if !self.has_lease() || found.capacity() == 0 {
            return;
        }

        let started_at = Instant::now();
        let mut messages = Vec::new();
        for name in (self.consumers)() {
            match self.read_requeued(&name).await {
                Ok(requeued) => {
                    messages.extend(requeued.into_iter().map(|message| (name.clone(), message)));
                }
                Err(error) => tracing::debug!(%error, "failed to read requeued messages"),
            }
        }

        if !messages.is_empty() {
            drop(found.try_send(RequeuePoll { started_at, messages }));
        }
    }

    async fn read_requeued(&self, name: &ConsumerName) -> Result<Vec<Requeued>> {
        let mut requeued: Vec<Requeued> = Vec::new();

        for _ in 0..PAGES_MAX {
            let after = requeued.last().map_or(0, |last| last.n);
            let page = self.store.requeued_deliveries(name, after, PAGE_ROWS).await?;

            let is_last = page.len() < PAGE_ROWS as usize;
            requeued.extend(page);
            if is_last {
                break;
            }
        }
        Ok(requeued)
    }

    /// Returns whether the sweep reached its limit, so that more rows may remain.
    async fn sweep(&self) -> bool {
        if !self.has_lease() {
            return false;
        }
        match self.store.sweep_inbox(SWEEP_ROWS).await {
            Ok(swept) => swept >= u64::from(SWEEP_ROWS),
            Err(error) => {
                tracing::debug!(%error, "failed to sweep the inbox; will retry");
                false
            }
        }
    }
}

#[cfg(test)]
#[path = "tests/background.rs"]
mod tests;
