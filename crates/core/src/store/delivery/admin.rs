//! What operators need of a store with subscribers, besides the deliveries themselves.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;

use super::activity::{Period, Running};
use super::history::{EndedDelivery, HistoryOf};
use super::row::DeliveryState;
use super::subscribers::Subscribers;
use crate::error::Result;
use crate::store::retention::RetainedMessage;
use crate::time::Timestamp;

/// No call's cost depends on the number of deliveries or outcomes.
#[async_trait]
pub trait SubscriberAdmin: Send + Sync {
    /// Reads the state of all subscribers. Each count may stop at `count_max`.
    ///
    /// # Errors
    /// Database errors.
    async fn snapshot(&self, count_max: u32) -> Result<Snapshot>;

    /// Reads a subscriber's periods of one length, oldest first. Those without attempts are missing.
    ///
    /// # Errors
    /// Database errors.
    async fn periods(&self, subscriber: &str, length: Duration) -> Result<Vec<Period>>;

    /// Lists the outcomes before a seq, newest first. Relays delete them after their retention.
    ///
    /// # Errors
    /// Database errors.
    async fn history(
        &self,
        of: HistoryOf<'_>,
        before: i64,
        rows_max: u32,
    ) -> Result<Vec<EndedDelivery>>;

    /// Returns how long outcomes are kept, after changing that to `new`. With zero, none is recorded.
    ///
    /// # Errors
    /// Database errors.
    async fn history_retention(&self, new: Option<Duration>) -> Result<Duration>;

    /// Appends a delivery of each retained message to its line, and takes the message out of the
    /// subscriber's inbox. It skips those that still have a delivery, and returns how many it made.
    ///
    /// # Errors
    /// Database errors. It may have made the first deliveries.
    async fn redeliver(
        &self,
        subscriber: &str,
        messages: &[(&RetainedMessage, Option<i64>)],
    ) -> Result<u64>;
}

/// The result of [`SubscriberAdmin::snapshot`]. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Snapshot {
    /// The database's time.
    pub now: Timestamp,
    /// The registered subscribers.
    pub subscribers: Subscribers,
    /// The deliveries that are not claimed, by subscriber and state.
    pub counts: BTreeMap<(String, DeliveryState), u64>,
    /// By subscriber, when the oldest of those was sent that is not quarantined.
    pub waiting_since: BTreeMap<String, Timestamp>,
    /// The same, for those that have never run and are not held.
    pub lagging_since: BTreeMap<String, Timestamp>,
    /// The running handlers of each live worker, by its id and then by subscriber.
    pub workers: BTreeMap<String, BTreeMap<String, Running>>,
    /// Each subscriber's totals, and its short periods that began within [`Self::RECENT`].
    pub periods: Vec<(String, Period)>,
}

impl Snapshot {
    /// How far back rates and shares look.
    pub const RECENT: Duration = Duration::from_secs(60);
}
