//! The times at which a [scheduled subscriber](crate::worker::Subscriber::scheduled) runs.
//!
//! ```
//! use sendoff_core::schedule::Schedule;
//!
//! let nightly = Schedule::cron("0 3 * * MON-FRI")?.in_zone("Europe/Oslo")?;
//! let next = nightly.next_after("2025-01-03T12:00:00Z".parse()?);
//! assert_eq!(next, Some("2025-01-06T02:00:00Z".parse()?));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod calendar;
mod expression;
mod tick;

use std::fmt;
use std::time::Duration;

use jiff::tz::{TimeZone, TimeZoneDatabase};

pub use tick::Tick;

use self::expression::Expression;
use crate::error::{Error, Result};
use crate::time::Timestamp;

const OPERATION: &str = "checking a schedule";

/// A cron expression in a time zone, or an interval.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule(Times);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Times {
    Cron(Box<Expression>, TimeZone),
    Every { millis: i64 },
}

impl Schedule {
    /// Parses five fields: minute, hour, day of the month, month and day of the week. The zone is UTC.
    ///
    /// A field is `*`, a number or name (`MON`, `JAN`), a range or a list, with an optional step (`*/15`).
    /// `L` as a day of the month is its last day.
    /// If neither day field starts with `*`, either may match. `@daily` and its relatives are accepted too.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`], naming the invalid field. That includes two forms that would not run
    /// when they seem to: a step longer than its field (`*/90`), and a week of the month with a weekday (`1-7 * MON`).
    pub fn cron(expression: &str) -> Result<Self> {
        Ok(Self(Times::Cron(Expression::parse(expression)?.into(), TimeZone::UTC)))
    }

    /// Ticks at each multiple of the interval since 1970, so a restart does not shift the times.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] unless the interval is between a second and 366 days.
    pub fn every(interval: Duration) -> Result<Self> {
        match i64::try_from(interval.as_millis()) {
            Ok(millis @ 1_000..=31_622_400_000) => Ok(Self(Times::Every { millis })),
            _ => {
                Err(Error::invalid(OPERATION, "the interval must be between 1 second and 366 days"))
            }
        }
    }

    /// Reads the cron expression in an IANA time zone. A bundled database supplies zones that the system lacks.
    ///
    /// A time that the clocks skip runs at the end of the gap. A time that they repeat runs the first time.
    /// An expression for every hour follows elapsed time instead.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] for an unknown zone, or for an interval.
    pub fn in_zone(self, name: &str) -> Result<Self> {
        let Times::Cron(expression, _) = self.0 else {
            return Err(Error::invalid(OPERATION, "an interval has no time zone")
                .advice("use a cron expression"));
        };
        let zone = TimeZone::get(name)
            .or_else(|_| TimeZoneDatabase::bundled().get(name))
            .ok()
            .filter(|zone| !zone.is_unknown())
            .ok_or_else(|| {
                Error::invalid(OPERATION, format!("the time zone {name:?} is unknown"))
                    .advice("use an IANA name, such as Europe/Oslo")
            })?;
        Ok(Self(Times::Cron(expression, zone)))
    }

    /// The first tick that is later than this time. `None` if its date never comes.
    #[must_use]
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        match &self.0 {
            Times::Cron(expression, zone) => calendar::next_after(expression, zone, time),
            Times::Every { millis } => {
                Timestamp::from_millisecond(self.latest(time)?.as_millisecond() + millis).ok()
            }
        }
    }

    /// The last tick that is not later than this time. `None` if its date never comes.
    #[must_use]
    pub fn latest(&self, time: Timestamp) -> Option<Timestamp> {
        match &self.0 {
            Times::Cron(expression, zone) => calendar::latest(expression, zone, time),
            Times::Every { millis } => {
                Timestamp::from_millisecond(time.as_millisecond().div_euclid(*millis) * millis).ok()
            }
        }
    }

    /// The tick that a test runs for this time. Its `since` is the schedule's previous time.
    #[must_use]
    pub fn tick_at(&self, at: Timestamp) -> Tick {
        Tick::new(at, self.latest(just_before(at)).unwrap_or(at))
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Times::Cron(expression, zone) => {
                write!(f, "{} ({})", expression.text, zone.iana_name().unwrap_or("UTC"))
            }
            Times::Every { millis } => {
                write!(
                    f,
                    "every {}",
                    humantime::format_duration(Duration::from_millis(millis.unsigned_abs()))
                )
            }
        }
    }
}

pub(crate) fn just_before(time: Timestamp) -> Timestamp {
    time.checked_sub(Tick::PRECISION).unwrap_or(time)
}
