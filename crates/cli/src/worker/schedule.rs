//! Schedules and the ticks of tests, as clients describe them.

use std::time::Duration;

use sendoff_core::schedule::{Schedule, Tick};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, Result};
use serde::Deserialize;

const OPERATION: &str = "checking a schedule";

#[derive(Debug, Clone, Deserialize)]
pub(super) struct Times {
    cron: Option<String>,
    zone: Option<String>,
    every_ms: Option<u64>,
}

impl Times {
    pub(super) fn parse(&self, name: &str) -> Result<Schedule> {
        let schedule = match (&self.cron, self.every_ms) {
            (Some(cron), None) => Schedule::cron(cron),
            (None, Some(ms)) => Schedule::every(Duration::from_millis(ms)),
            _ => Err(Error::invalid(OPERATION, "it needs either a cron expression or an interval")),
        };
        schedule
            .and_then(|one| self.zone.as_deref().into_iter().try_fold(one, Schedule::in_zone))
            .map_err(|error| error.subject(format!("subscriber {name:?}")))
    }
}

/// A tick that a test asks for.
#[derive(Debug, Deserialize)]
pub(super) struct TestTick {
    pub(super) name: String,
    /// A running worker knows the schedule already.
    pub(super) schedule: Option<Times>,
    at: Timestamp,
    since: Option<Timestamp>,
}

impl TestTick {
    pub(super) fn of(&self, times: Option<&Times>) -> Result<Tick> {
        let unknown =
            || Error::invalid(OPERATION, format!("the worker has no schedule {:?}", self.name));
        let schedule = times.ok_or_else(unknown)?.parse(&self.name)?;

        // No worker would start with such a schedule, so its test must not pass.
        if schedule.next_after(Timestamp::UNIX_EPOCH).is_none() {
            let what = format!("the date of the schedule {schedule} never comes");
            return Err(Error::invalid(OPERATION, what));
        }

        Ok(self.since.map_or_else(|| schedule.tick_at(self.at), |since| Tick::new(self.at, since)))
    }
}
