//! Limits how long a read of the store waits, and names the lock that it waits for.

use std::convert::Infallible;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use sendoff_core::store::Stall;
use tokio::time::{sleep, timeout};

use super::builder::Source;
use super::failure::{Failure, Result};
use super::service::Service;
use crate::problem::Code;

/// Shorter than every default request timeout, so that the console can explain it.
const READ_TIMEOUT: Duration = Duration::from_secs(12);
/// How often a slow read is checked for a lock. A relay reports one only after half a minute.
const CHECK_EVERY: Duration = Duration::from_secs(2);

impl Service {
    /// Runs a read with a time limit, and fails early if a lock blocks it.
    pub(super) fn read<T>(
        &self,
        read: impl Future<Output = sendoff_core::Result<T>>,
    ) -> impl Future<Output = Result<T>> {
        let read = Box::pin(read);
        let guarded = Box::pin(async move {
            // An abandoned query keeps its connection until the lock is released, so start no more.
            refuse_if_blocking(self.stall())?;
            if self.was_locked.load(Relaxed) {
                self.check_lock().await?;
            }
            tokio::select! {
                value = read => value.map_err(Failure::from),
                Err(failure) = self.watch_for_lock() => Err(failure),
            }
        });
        async move {
            timeout(READ_TIMEOUT, guarded).await.unwrap_or_else(|_| {
                let detail = format!("no response from the store within {READ_TIMEOUT:?}");
                Err(Failure::new(Code::Timeout, detail))
            })
        }
    }

    async fn watch_for_lock(&self) -> Result<Infallible> {
        loop {
            sleep(CHECK_EVERY).await;
            if !self.is_billed {
                self.check_lock().await?;
            }
        }
    }

    async fn check_lock(&self) -> Result<()> {
        let check = async {
            let check = match &self.config.source {
                Source::Store(store) => store.outbox().check_progress().await,
                Source::Table(table) => table.check_progress().await,
            };
            // The read itself reports any other failure.
            let result = refuse_if_blocking(check.ok().and_then(|check| check.fault));
            self.was_locked.store(result.is_err(), Relaxed);
            result
        };
        self.lock_check.get(check).await
    }
}

fn refuse_if_blocking(stall: Option<Stall>) -> Result<()> {
    match stall.filter(|stall| stall.blocks_reads) {
        Some(stall) => Err(Failure::new(Code::Unavailable, stall.to_string())),
        None => Ok(()),
    }
}
