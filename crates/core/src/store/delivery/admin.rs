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

/// Reads the state and history of subscribers, and runs messages again.
///
/// No call's cost depends on the number of deliveries or outcomes.
#[async_trait]
pub trait SubscriberAdmin: Send + Sync {
    /// Reads the state of all subscribers. Each count may stop at `count_max`.
    ///
    /// # Errors
    /// Database errors.
    async fn snapshot(&self, count_max: u32) -> Result<Snapshot>;

    /// Reads a subscriber's periods of one length, oldest first. A period without attempts is omitted.
    ///
    /// # Errors
    /// Database errors.
    async fn periods(&self, subscriber: &str, length: Duration) -> Result<Vec<Period>>;

    /// Reads the header `sendoff-task` of those of these deliveries that have it, by seq. It reads no
    /// bodies. The default finds none.
    ///
    /// # Errors
    /// Database errors.
    async fn task_names(&self, _seqs: &[i64]) -> Result<BTreeMap<i64, String>> {
        Ok(BTreeMap::new())
    }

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

    /// Returns how long outcomes are kept, after setting the retention to `new` if given. With a
    /// retention of zero, no outcome is recorded.
    ///
    /// # Errors
    /// Database errors.
    async fn history_retention(&self, new: Option<Duration>) -> Result<Duration>;

    /// Appends a delivery of each retained message to its line, and takes the message out of the
    /// subscriber's inbox. A message that still has a delivery is skipped. Returns the number of new
    /// deliveries.
    ///
    /// # Errors
    /// Database errors. A failed call may have made some of the deliveries.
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
    /// The deliveries that are not claimed, by subscriber and state. Here and below, a dead worker's claim does not count.
    /// A state whose deliveries are all claimed has the count 0.
    pub counts: BTreeMap<(String, DeliveryState), u64>,
    /// By subscriber, the send time of the oldest delivery that is neither claimed nor quarantined.
    pub waiting_since: BTreeMap<String, Timestamp>,
    /// By subscriber, the send time of the oldest unclaimed delivery that has never run, is due and is not held.
    pub lagging_since: BTreeMap<String, Timestamp>,
    /// The running handlers of each live worker, by worker id and then by subscriber.
    pub workers: BTreeMap<String, BTreeMap<String, Running>>,
    /// Each subscriber's totals, and its short periods that began within [`Self::RECENT`].
    pub periods: Vec<(String, Period)>,
}

impl Snapshot {
    /// How far back rates and shares look.
    pub const RECENT: Duration = Duration::from_secs(60);
}
