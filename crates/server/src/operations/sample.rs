//! The message counts that `status`, `doctor`, the metrics, the admin API and the console share.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::backend::Store;
use sendoff_core::inbox::DeliveryQuery;
use sendoff_core::store::{Backlog, LiveRelay, Stats};
use serde::Serialize;
use utoipa::ToSchema;

/// Where the count of consumers' quarantined messages stops. It reads their rows.
pub const INBOX_COUNT_MAX: u32 = 1_000;

/// The counts at one moment. A count that the store cannot provide is null.
#[derive(Debug, Clone, Copy, Default, Serialize, ToSchema)]
pub struct Sample {
    /// Unix time in milliseconds.
    pub at_ms: i64,
    /// Messages that are ready, retrying or postponed.
    pub due: u64,
    /// Messages that failed and will be retried.
    pub retrying: Option<u64>,
    /// Messages that wait for an unavailable target.
    pub postponed: Option<u64>,
    /// Messages that are not due yet.
    pub delayed: Option<u64>,
    /// Messages behind an earlier one of their key.
    pub held: u64,
    /// Messages that wait for a pause to end.
    pub paused: Option<u64>,
    /// Messages in the relay's quarantine.
    pub quarantined: u64,
    /// Messages that consumers have quarantined, up to 1,000.
    pub inbox_quarantined: Option<u64>,
    /// The age of the oldest due message; null if the table records none.
    pub lag_ms: Option<u64>,
    /// Messages published so far.
    pub published: Option<u64>,
    /// The rate since the previous sample.
    pub published_per_s: Option<f64>,
    /// How far the slowest replication slot of a WAL relay is behind.
    pub wal_lag_bytes: Option<u64>,
}

/// A sample, and what was read with it.
#[derive(Debug, Clone)]
pub(crate) struct Counts {
    pub(crate) sample: Sample,
    /// `None` if the relays do not register.
    pub(crate) relays: Option<Vec<LiveRelay>>,
    pub(crate) wal_gap: Option<String>,
}

impl Sample {
    /// Counts up to `count_max` messages in each state.
    pub(crate) async fn read(store: &Store, count_max: u32) -> Result<Self> {
        let outbox = store.outbox();
        // A store that bills its reads counts only the backlog cheaply.
        let sample = if outbox.allows_quick_polls() {
            Self::from(&store.admin().stats_up_to(count_max).await?)
        } else {
            outbox.backlog(count_max).await?.into()
        };
        Ok(Self { inbox_quarantined: inbox_quarantined(store).await, ..sample.capped(count_max) })
    }

    /// The due messages, and those that are held behind an earlier one. In an outage, most are held.
    pub(crate) fn backlog(&self) -> u64 {
        self.due + self.held
    }

    fn capped(self, count_max: u32) -> Self {
        let cap = |count: u64| count.min(count_max.into());
        Self {
            due: cap(self.due),
            retrying: self.retrying.map(cap),
            postponed: self.postponed.map(cap),
            delayed: self.delayed.map(cap),
            held: cap(self.held),
            paused: self.paused.map(cap),
            quarantined: cap(self.quarantined),
            ..self
        }
    }
}

impl From<&Stats> for Sample {
    fn from(stats: &Stats) -> Self {
        Self {
            due: stats.due,
            retrying: Some(stats.retrying),
            postponed: Some(stats.postponed),
            delayed: Some(stats.pending.saturating_sub(stats.due)),
            held: stats.held,
            paused: Some(stats.paused),
            quarantined: stats.quarantined,
            lag_ms: stats.oldest_due_ms.or((stats.due == 0).then_some(0)),
            ..Self::default()
        }
    }
}

impl From<Backlog> for Sample {
    fn from(Backlog { oldest_due, due, held, quarantined }: Backlog) -> Self {
        let lag = oldest_due.or((due == 0).then_some(Duration::ZERO));
        let lag_ms = lag.and_then(|lag| lag.as_millis().try_into().ok());
        Self { due, held, quarantined, lag_ms, ..Self::default() }
    }
}

/// Counts the messages that consumers have quarantined. `None` if the store has no inbox, or this
/// role cannot read it.
pub async fn inbox_quarantined(store: &Store) -> Option<u64> {
    let query = DeliveryQuery { rows_max: INBOX_COUNT_MAX, ..DeliveryQuery::default() };
    Some(store.inbox().ok()?.quarantined_deliveries(&query).await.ok()?.len() as u64)
}
