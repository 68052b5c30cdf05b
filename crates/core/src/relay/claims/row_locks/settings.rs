//! Row-lock relay settings and their validation.

use std::time::Duration;

use crate::error::Result;
use crate::relay::alerts::AlertSettings;
use crate::relay::claims::refuse;
use crate::relay::settings::check_stop;

const BATCH_MAX: usize = 10_000;

/// Settings of a [`super::RowLockRelay`]. Start from the default and change what you need.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(alias = "RelayOption")]
pub struct RowLockSettings {
    /// Rows per claim, and so the most duplicates that a crash can cause. Default 1. After a
    /// failure the relay may claim fewer for a while.
    pub batch: usize,
    /// Maximum bytes of bodies and headers per claim; a single message may exceed it. Default 32
    /// MiB.
    pub batch_bytes: usize,
    /// Timeout for one publish. A claim lasts at most twice as long. Default 5 s.
    pub publish_timeout: Duration,
    /// The delay after a failed pass, and the longest delay after an empty one. Polls are quicker
    /// while messages flow. Default 200 ms.
    pub poll: Duration,
    /// Quarantine a message after this many rejections. Retry delays then double from `poll` up to
    /// a minute. Default: never.
    ///
    /// If the table has no attempt counter, each relay counts in memory, for up to 10,000 messages,
    /// and starts from zero after a restart.
    pub attempts_max: Option<u32>,
    /// How long to keep claiming after a stop. Default 0.
    pub drain: Duration,
    /// How long after a stop to cancel a publish still in flight. Must exceed `drain`. Default 10
    /// s.
    pub cancel_after: Duration,
    /// Backlog alert thresholds, checked by each relay separately. Default: none.
    pub alerts: AlertSettings,
}

impl Default for RowLockSettings {
    fn default() -> Self {
        Self {
            batch: 1,
            batch_bytes: 32 << 20,
            publish_timeout: Duration::from_secs(5),
            poll: Duration::from_millis(200),
            attempts_max: None,
            drain: Duration::ZERO,
            cancel_after: Duration::from_secs(10),
            alerts: AlertSettings::default(),
        }
    }
}

impl RowLockSettings {
    /// Validates the settings.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] names the first setting that is out of range, and the range.
    pub fn check(&self) -> Result<()> {
        const DAY: Duration = Duration::from_secs(86_400);
        if self.poll < Duration::from_millis(1) || self.poll > DAY {
            return refuse("the poll interval must be between 1 ms and a day");
        }
        self.alerts.check()?;

        if self.batch == 0 || self.batch > BATCH_MAX || self.batch_bytes == 0 {
            return refuse("a batch must have between 1 and 10000 rows, and at least 1 byte");
        }
        if !(Duration::from_millis(1)..=Duration::from_hours(1)).contains(&self.publish_timeout) {
            return refuse("the publish timeout must be between 1 ms and an hour");
        }
        if self.attempts_max == Some(0) {
            return refuse("the limit on attempts must be at least 1");
        }

        check_stop(self.drain, self.cancel_after)
    }
}
