//! What workers report with their heartbeats, so that any process can show all of them together.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::intake_status::IntakeStatus;
use super::limit_status::LimitReport;
use crate::time::Timestamp;

/// A worker's report. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct WorkerReport {
    /// The running handlers, with an entry for each of the worker's subscribers. This replaces the
    /// previous report's entries.
    pub running: BTreeMap<String, Running>,
    /// By subscriber, the attempts that have ended since the last report.
    pub attempts: BTreeMap<String, Attempts>,
}

/// The running handlers of one subscriber in one worker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Running {
    /// How many deliveries are being handled.
    pub deliveries: u64,
    /// Up to [`Self::LISTED_MAX`] of these deliveries, oldest first.
    pub oldest: Vec<RunningDelivery>,
    /// Calls that are past their timeout fill every place that this worker allows the subscriber, so
    /// the worker starts no more.
    #[serde(default)]
    pub is_stuck: bool,
    /// Set if the subscriber reads from a broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intake: Option<IntakeStatus>,
    /// Set if the subscriber has a limit or groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) limits: Option<LimitReport>,
}

impl Running {
    /// The most deliveries that a report lists, which keeps a heartbeat small.
    pub const LISTED_MAX: usize = 20;
}

/// A delivery whose handler is running.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunningDelivery {
    /// The message's id.
    pub id: String,
    /// The message's topic.
    pub topic: String,
    /// The number of this attempt, starting at 1.
    pub attempt: u32,
    /// How long the handler had run at the heartbeat.
    pub age_ms: u64,
    /// How much of that time was after its timeout.
    #[serde(default)]
    pub overdue_ms: u64,
}

/// A count of ended attempts. A retry that the handler asked for does not count. Start from the
/// default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempts {
    /// Successful attempts.
    pub handled: u64,
    /// Failed attempts.
    pub failed: u64,
    /// The total time of all these attempts.
    pub busy: Duration,
    /// A stored number is invalid, so the other fields are too low.
    pub is_incomplete: bool,
}

impl Attempts {
    /// The share that failed, from 0 to 1.
    #[must_use]
    pub fn failure_share(&self) -> Option<f64> {
        self.each(self.failed as f64)
    }

    /// The mean time of an attempt, in milliseconds.
    #[must_use]
    pub fn mean_ms(&self) -> Option<f64> {
        self.each(self.busy.as_secs_f64() * 1e3)
    }

    /// Returns these attempts unless they are [incomplete](Self::is_incomplete).
    #[must_use]
    pub fn known(&self) -> Option<&Self> {
        (!self.is_incomplete).then_some(self)
    }

    fn each(&self, total: f64) -> Option<f64> {
        let attempts = self.handled + self.failed;
        (attempts > 0 && !self.is_incomplete).then(|| total / attempts as f64)
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.handled += other.handled;
        self.failed += other.failed;
        self.busy += other.busy;
        self.is_incomplete |= other.is_incomplete;
    }
}

/// A subscriber's attempts in one period. Start from the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Period {
    /// When the period began, which is a multiple of the period's length.
    pub start: Timestamp,
    /// The sum of all workers' reports.
    pub attempts: Attempts,
    /// The failures since the last report that had a success.
    pub failures_in_a_row: u64,
    /// When the first of these failures was reported.
    pub failing_since: Option<Timestamp>,
}

impl Period {
    /// The length of the periods that cover the last hour.
    pub const SHORT: Duration = Duration::from_secs(10);
    /// The length of the periods that cover the last day.
    pub const LONG: Duration = Duration::from_secs(240);
    /// The length of the one period that has the totals: it starts in 1970, and does not end.
    pub const TOTAL: Duration = Duration::from_secs(10_000_000_000);
    /// Each report is added to a period of each of these lengths.
    pub const LENGTHS: [Duration; 3] = [Self::SHORT, Self::LONG, Self::TOTAL];
    /// How many periods of each length are kept.
    pub const KEPT: u32 = 360;
}
