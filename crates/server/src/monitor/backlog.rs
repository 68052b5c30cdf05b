//! Counts and caches the store's backlog for metric scrapes.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::store::delivery::SubscriberStatus;
use sendoff_core::store::{ClaimStore, SlotStatus};
use sendoff_core::{Error, Result};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::operations::sample::Sample;
use crate::operations::subscribers;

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
    sample: Cached<Sample>,
    subscribers: Cached<Vec<SubscriberStatus>>,
    slots: Cached<Vec<SlotStatus>>,
}

/// The store or table to count.
#[derive(Debug, Clone)]
pub(super) enum Source {
    Store(Box<Store>),
    /// An external table.
    Table(Arc<dyn ClaimStore>),
}

/// The last reading and its time. The inner `None` means that the query failed.
#[derive(Debug, Default)]
struct Cached<T>(Mutex<Option<(Instant, Option<T>)>>);

impl<T: Clone> Cached<T> {
    /// Returns a reading that is at most `ttl` old. Concurrent callers share one query.
    async fn get(&self, ttl: Duration, read: impl Future<Output = Result<T>>) -> Option<T> {
        let mut last = self.0.lock().await;
        if let Some((at, value)) = &*last
            && at.elapsed() < ttl
        {
            return value.clone();
        }
        let value = timeout(TIMEOUT, read).await.ok().and_then(Result::ok);
        last.insert((Instant::now(), value)).1.clone()
    }
}

fn warn(error: &Error) {
    tracing::warn!(
        event = "backlog_not_counted", kind = error.kind().as_str(), %error,
        "counting the backlog failed"
    );
}

impl Backlogs {
    pub(super) fn of(source: Source) -> Self {
        let (sample, subscribers, slots) = Default::default();
        Self { source, sample, subscribers, slots }
    }

    pub(super) fn is_external(&self) -> bool {
        matches!(self.source, Source::Table(_))
    }

    /// The replication slots, at most a second old; none if the store did not respond.
    pub(super) async fn slots(&self) -> Vec<SlotStatus> {
        let Source::Store(store) = &self.source else { return Vec::new() };
        let read = async { store.outbox().replication_slots().await };
        self.slots.get(Duration::from_secs(1), read).await.unwrap_or_default()
    }

    pub(super) async fn sample(&self) -> Option<Sample> {
        let read = async {
            match &self.source {
                Source::Store(store) => Sample::read(store, COUNT_MAX).await,
                Source::Table(table) => table.backlog(COUNT_MAX).await.map(Into::into),
            }
            .inspect_err(warn)
        };
        self.sample.get(CACHE_TTL, read).await
    }

    /// It is read on its own, so that a slow count of the outbox does not clear the subscribers' alerts.
    pub(super) async fn subscribers(&self) -> Vec<SubscriberStatus> {
        let Source::Store(store) = &self.source else { return Vec::new() };
        let read = async { subscribers::if_readable(store, COUNT_MAX).await.inspect_err(warn) };
        self.subscribers.get(CACHE_TTL, read).await.unwrap_or_default()
    }
}
