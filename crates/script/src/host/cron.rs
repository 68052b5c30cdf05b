//! When a script's `on_schedule` is called. The host counts in minutes from the Unix epoch.

use std::str::FromStr;

use sendoff_core::schedule::Schedule;
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, Result};

/// A cron expression, as [`Schedule::cron`] reads it. It is in UTC unless it is given a zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cron {
    schedule: Schedule,
    pub(super) makes_up: bool,
}

impl Cron {
    /// Reads the expression in a time zone, such as `Europe/Oslo`.
    ///
    /// # Errors
    /// If there is no such zone.
    pub fn in_zone(mut self, name: &str) -> Result<Self> {
        self.schedule = self.schedule.in_zone(name)?;
        Ok(self)
    }

    /// Whether to make up the latest call that was missed while no host ran. The default is `true`.
    ///
    /// No call is made up from before a host first ran this schedule with this option.
    #[must_use]
    pub fn make_up(mut self, makes_up: bool) -> Self {
        self.makes_up = makes_up;
        self
    }

    /// The expression and its zone.
    pub(super) fn definition(&self) -> String {
        self.schedule.to_string()
    }

    /// The first scheduled minute after `at`.
    pub(super) fn next_after(&self, at: i64) -> Option<i64> {
        self.schedule.next_after(Timestamp::from_second(at * 60).ok()?).map(minute)
    }

    /// The last scheduled minute at or before `at`.
    pub(super) fn latest(&self, at: i64) -> Option<i64> {
        self.schedule.latest(Timestamp::from_second(at * 60).ok()?).map(minute)
    }
}

/// Returns the minutes since the Unix epoch.
pub(super) fn minute(at: Timestamp) -> i64 {
    at.as_second().div_euclid(60)
}

impl FromStr for Cron {
    type Err = Error;

    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] naming the invalid field, or a date that never comes.
    fn from_str(text: &str) -> Result<Self> {
        let schedule = Schedule::cron(text)?;
        if schedule.next_after(Timestamp::UNIX_EPOCH).is_none() {
            let cause = format!("the date of the schedule {schedule} never comes");
            return Err(Error::invalid("checking a schedule", cause));
        }

        Ok(Self { schedule, makes_up: true })
    }
}
