//! Leaves a trace of each record that does not become a delivery: a stored count, and a log event.
//!
//! A duplicate leaves no outcome. Clients read the outcome `duplicate` as `handled`, which would
//! be wrong for a message that was discarded or superseded. A record with another topic is only counted,
//! because such records can be most of a stream.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::written::Written;
use crate::message::Message;
use crate::store::delivery::{IntakeStore, RecordCounts};

/// Records that were taken only show that a subscriber does not drop everything. Storing their
/// count this seldom spares most writes a second transaction.
const TAKEN_EVERY: Duration = Duration::from_secs(60);

/// A rewound broker repeats millions of records, so the log names only this many in each period.
const LOGGED_MAX: u32 = 20;
const LOG_PERIOD: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Tally {
    by_subscriber: BTreeMap<String, Unstored>,
    pub(super) written: Written,
    has_logged_topic: bool,
    log_period_ends_at: Option<Instant>,
    logged_duplicates: u32,
}

#[derive(Default)]
struct Unstored {
    counts: RecordCounts,
    /// Until then, records that were taken need not be stored.
    quiet_until: Option<Instant>,
}

impl Unstored {
    fn is_due(&self, now: Instant) -> bool {
        let RecordCounts { taken, duplicates, ignored } = self.counts;
        duplicates + ignored > 0 || (taken > 0 && self.quiet_until <= Some(now))
    }
}

impl Tally {
    pub(super) fn add(&mut self, subscriber: &str, counts: RecordCounts) {
        self.by_subscriber.entry(subscriber.to_owned()).or_default().counts.add(counts);
    }

    /// Counts that cannot be stored wait for the next call, so that they never stop the reading.
    pub(super) async fn store(&mut self, store: &dyn IntakeStore) {
        let now = Instant::now();
        let mut rows = BTreeMap::new();
        for (subscriber, unstored) in &mut self.by_subscriber {
            if unstored.is_due(now) {
                unstored.counts.write_to(subscriber, &mut rows);
            }
        }
        if rows.is_empty() {
            return;
        }

        if let Err(error) = store.add_counts(&rows).await {
            tracing::warn!(%error, "failed to record how many messages were dropped; will retry");
            return;
        }

        for unstored in self.by_subscriber.values_mut().filter(|unstored| unstored.is_due(now)) {
            // After drops alone, the next record that is taken must end their streak at once.
            let has_taken = unstored.counts.taken > 0;
            unstored.quiet_until = has_taken.then(|| now + TAKEN_EVERY);
            unstored.counts = RecordCounts::default();
        }
    }

    /// A wrong pattern drops every message, and only the real topic shows what it should have been.
    pub(super) fn log_ignored(&mut self, subscriber: &str, topic: &str) {
        if std::mem::replace(&mut self.has_logged_topic, true) {
            return;
        }

        tracing::info!(
            event = "topic_ignored",
            subscriber,
            topic,
            "dropping messages whose topic no subscriber of the queue takes"
        );
    }

    /// A producer that gives two events the same id loses the second, and the log shows which.
    pub(super) fn log_duplicate(&mut self, subscriber: &str, record: &Message) {
        let now = Instant::now();
        if self.log_period_ends_at <= Some(now) {
            self.log_period_ends_at = Some(now + LOG_PERIOD);
            self.logged_duplicates = 0;
        }
        if self.logged_duplicates == LOGGED_MAX {
            return;
        }

        self.logged_duplicates += 1;
        tracing::info!(
            event = "duplicate_dropped",
            subscriber,
            source = record.source(),
            id = record.id(),
            topic = record.topic(),
            "dropped a duplicate: the subscriber has had a message with this source and id"
        );
    }
}
