//! Derives a subscriber's [`IntakeStatus`] from its workers' reports and its stored counts.

use std::time::Duration;

use super::admin::Snapshot;
use super::intake_status::IntakeStatus;
use super::record_counts::RecordTotals;

/// Lets the first records that a new subscriber takes arrive after some that it does not take.
const FIRST_DROPS_FOR: Duration = Duration::from_secs(5);
/// On a shared queue, a few stray records say little about a subscriber that is still idle.
const FIRST_SHARED_DROPS_MIN: u64 = 10;
/// A subscriber that has had messages may take a rare topic of a busy queue, so it gets more time.
const LATER_DROPS_FOR: Duration = Duration::from_secs(3_600);
const LATER_DROPS_MIN: u64 = 100;

impl IntakeStatus {
    /// Combines the reports of all workers that read for a subscriber. `None` if none of its own does.
    pub(super) fn of(snapshot: &Snapshot, subscriber: &str, has_handled: bool) -> Option<Self> {
        let reports_of = |name| {
            let running = snapshot.workers.values().filter_map(move |all| all.get::<str>(name));
            running.filter_map(|running| running.intake.as_ref())
        };
        let sharers = snapshot.subscribers.sharers_of(subscriber);
        let own = Vec::from_iter(reports_of(subscriber));
        let all = Vec::from_iter(sharers.iter().copied().flat_map(reports_of));

        // A standby's trouble counts only while no worker reads.
        let readers = Vec::from_iter(all.iter().copied().filter(|report| report.is_reader));
        let deciding = if readers.is_empty() { &own } else { &readers };
        let first = *own.iter().find(|report| report.is_reader).or(own.first())?;

        // Another member of a Kafka group may read other topics, so the subscriber's own figure comes first.
        let lags = deciding.iter().map(|report| report.lag);
        let own_lag = own.iter().filter(|report| report.is_reader).find_map(|report| report.lag);
        let is_divided = deciding.iter().all(|report| report.is_divided);
        let lag = if is_divided { lags.sum() } else { own_lag.or(lags.flatten().max()) };

        let totals = RecordTotals::of(snapshot, subscriber);

        // If no live worker has dropped a record, a deploy may have corrected the topics.
        let ignored_topic = all.iter().find_map(|report| report.ignored_topic.clone());
        let is_shared = sharers.len() > 1;
        let is_dropping =
            ignored_topic.is_some() && drops_everything(&totals, has_handled, is_shared);

        let others = sharers.iter().filter(|name| **name != subscriber);
        Some(Self {
            lag,
            ignored: totals.counts.ignored,
            ignored_topic,
            duplicates: totals.counts.duplicates,
            deleted: all.iter().map(|report| report.deleted).sum(),
            counts_deleted: all.iter().any(|report| report.counts_deleted),
            error: deciding.iter().find_map(|report| report.error.clone()),
            is_full: deciding.iter().any(|report| report.is_full),
            full_subscriber: deciding.iter().find_map(|report| report.full_subscriber.clone()),
            shared_with: others.map(ToString::to_string).collect(),
            dropped_in_a_row: is_dropping.then_some(totals.ignored_in_a_row),
            ..first.clone()
        })
    }
}

fn drops_everything(totals: &RecordTotals, has_handled: bool, is_shared: bool) -> bool {
    if has_handled || totals.counts.taken > 0 {
        totals.ignored_in_a_row >= LATER_DROPS_MIN && totals.ignoring_for >= LATER_DROPS_FOR
    } else {
        let drops_min = if is_shared { FIRST_SHARED_DROPS_MIN } else { 1 };
        totals.ignored_in_a_row >= drops_min && totals.ignoring_for >= FIRST_DROPS_FOR
    }
}
