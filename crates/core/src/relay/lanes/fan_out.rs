//! Makes the subscribers' deliveries for the rows of a read, whatever their targets do with them.
//!
//! Until that is done, nothing else is read and no new result is settled. It needs no lease: every
//! relay reads a key's rows in order, and the store skips those that have their deliveries.

use std::sync::Arc;

use tokio::time::Instant;

use super::config::STORE_BACKOFF;
use super::order::Window;
use crate::error::Result;
use crate::relay::Parts;
use crate::store::delivery::Original;

pub(super) struct FanOut {
    parts: Arc<Parts>,
    rows: Vec<Original>,
    is_running: bool,
    failures: u32,
    not_before: Instant,
}

/// A finished call.
pub(super) struct FannedOut {
    rows: Vec<Original>,
    result: Result<()>,
}

impl FanOut {
    pub(super) fn new(parts: &Arc<Parts>, now: Instant) -> Self {
        Self {
            parts: Arc::clone(parts),
            rows: Vec::new(),
            is_running: false,
            failures: 0,
            not_before: now,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.rows.is_empty() && !self.is_running
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failures > 0
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.rows.is_empty()).then_some(self.not_before)
    }

    pub(super) fn begin(
        &mut self,
        window: &mut Window,
        now: Instant,
    ) -> Option<impl Future<Output = FannedOut> + use<>> {
        self.rows.append(&mut window.offered);
        self.deadline().filter(|at| *at <= now)?;
        self.is_running = true;
        let (parts, rows) = (Arc::clone(&self.parts), std::mem::take(&mut self.rows));
        let is_retry = self.is_failing();
        Some(async move { FannedOut { result: write(&parts, &rows, is_retry).await, rows } })
    }

    pub(super) fn ended(
        &mut self,
        FannedOut { rows, result }: FannedOut,
        now: Instant,
    ) -> Result<()> {
        self.is_running = false;
        self.failures = if result.is_ok() { 0 } else { self.failures + 1 };
        result.inspect_err(|_| {
            self.rows = rows;
            self.not_before = now + STORE_BACKOFF.wait_with_jitter(self.failures);
        })
    }
}

async fn write(parts: &Parts, rows: &[Original], is_retry: bool) -> Result<()> {
    let (registry, worker) = (&parts.subscribers, parts.subscribers.worker.as_ref());
    let Some((store, subscribers)) = registry.store(&*parts.store).zip(registry.get()) else {
        return Ok(());
    };
    // A fan-out that keeps failing must not fail the worker's results with it.
    if let Some(worker) = worker.filter(|_| !is_retry)
        && worker.offer(&subscribers, rows).await
    {
        return Ok(());
    }
    let takers = store.fan_out(&subscribers, rows).await?;
    if let Some(worker) = worker {
        worker.announce(takers);
    }
    Ok(())
}
