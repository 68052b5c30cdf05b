//! Counts and caches the store's backlog for metric scrapes.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::backend::Store;
use sendoff_core::store::delivery::SubscriberStatus;
use sendoff_core::store::{ClaimStore, SlotStatus};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::operations::sample::Sample;
use crate::operations::subscribers;

type Backlog = (Sample, Vec<SubscriberStatus>);

/// How long a count is cached.
const CACHE_TTL: Duration = Duration::from_secs(10);
/// Counting stops at this many messages.
pub(super) const COUNT_MAX: u32 = 100_000;
/// The timeout for a store query.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The cached counts of one store.
#[derive(Debug)]
pub(super) struct Backlogs {
    source: Source,
    /// The last count. The inner `None` means that the query failed.
    last: Mutex<Option<(Instant, Option<Backlog>)>>,
    slots: Mutex<Option<(Instant, Vec<SlotStatus>)>>,
}

/// The store or table to count.
#[derive(Debug, Clone)]
pub(super) enum Source {
    Store(Box<Store>),
    /// An external table.
    Table(Arc<dyn ClaimStore>),
}

impl Source {
    async fn backlog(&self) -> Result<Backlog> {
        match self {
            Self::Store(store) => Ok((
                Sample::read(store, COUNT_MAX).await?,
                subscribers::if_readable(store, COUNT_MAX).await?,
            )),
            Self::Table(table) => Ok((table.backlog(COUNT_MAX).await?.into(), Vec::new())),
        }
    }
}

impl Backlogs {
    pub(super) fn of(source: Source) -> Self {
        Self { source, last: Mutex::new(None), slots: Mutex::new(None) }
    }

    pub(super) fn is_external(&self) -> bool {
        matches!(self.source, Source::Table(_))
    }

    /// The replication slots, at most a second old; none if the store did not respond.
    pub(super) async fn slots(&self) -> Vec<SlotStatus> {
        let Source::Store(store) = &self.source else { return Vec::new() };
        let mut last = self.slots.lock().await;
        if let Some((at, slots)) = &*last
            && at.elapsed() < Duration::from_secs(1)
        {
            return slots.clone();
        }
        let slots =
            timeout(TIMEOUT, store.outbox().replication_slots()).await.ok().and_then(Result::ok);
        last.insert((Instant::now(), slots.unwrap_or_default())).1.clone()
    }

    /// Returns the backlog, at most [`CACHE_TTL`] old. Concurrent callers share one query.
    pub(super) async fn read(&self) -> Option<Backlog> {
        let mut last = self.last.lock().await;
        if let Some((at, backlog)) = &*last
            && at.elapsed() < CACHE_TTL
        {
            return backlog.clone();
        }
        let backlog = match timeout(TIMEOUT, self.source.backlog()).await {
            Ok(Ok(backlog)) => Some(backlog),
            Ok(Err(error)) => {
                tracing::warn!(
                    event = "backlog_not_counted", kind = error.kind().as_str(), %error,
                    "counting the backlog failed"
                );
                None
            }
            Err(_) => None,
        };
        *last = Some((Instant::now(), backlog.clone()));
        backlog
    }
}
