//! Cron expressions: five fields, in UTC.

use std::str::FromStr;

use sendoff_core::time::Timestamp;
use sendoff_core::{Error, Result};

/// A cron expression: minute, hour, day of the month, month and day of the week (0 is Sunday).
///
/// A field is `*`, a number, a range (`1-5`) or a list (`1,3,5`), with an optional step (`*/15`).
/// If both day fields are restricted, either may match, as in standard cron.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cron {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    either_day: bool,
}

impl Cron {
    /// Whether the expression matches `minute`, counted from the Unix epoch.
    pub(super) fn matches(&self, minute: i64) -> bool {
        let Ok(at) = Timestamp::from_second(minute * 60) else { return false };
        let at = jiff::tz::Offset::UTC.to_datetime(at);
        let has = |set: u64, number: i8| set >> number & 1 == 1;
        let by_day = has(self.days, at.day());
        let by_weekday = has(self.weekdays, at.weekday().to_sunday_zero_offset());
        let right_day = if self.either_day { by_day || by_weekday } else { by_day && by_weekday };
        has(self.minutes, at.minute())
            && has(self.hours, at.hour())
            && has(self.months, at.month())
            && right_day
    }

    /// Whether any day matches. `0 0 30 2 *` matches none.
    pub(super) fn has_date(&self) -> bool {
        // Dates fall on the same weekdays every 28 years.
        let time = self.hours.trailing_zeros() * 60 + self.minutes.trailing_zeros();
        (0..28 * 366).any(|day| self.matches(day * 1_440 + i64::from(time)))
    }
}

/// Returns the minutes since the Unix epoch.
pub(super) fn minute(at: Timestamp) -> i64 {
    at.as_second().div_euclid(60)
}

impl FromStr for Cron {
    type Err = Error;

    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] naming the invalid field.
    fn from_str(text: &str) -> Result<Self> {
        let fields: Vec<&str> = text.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = fields.as_slice() else {
            return Err(wrong(format!("expected 5 fields, found {}", fields.len())));
        };
        // 7 is Sunday as well.
        let week = field("day of the week", weekdays, 0, 7)?;
        Ok(Self {
            minutes: field("minute", minutes, 0, 59)?,
            hours: field("hour", hours, 0, 23)?,
            days: field("day of the month", days, 1, 31)?,
            months: field("month", months, 1, 12)?,
            weekdays: (week | week >> 7) & 0x7f,
            either_day: !days.starts_with('*') && !weekdays.starts_with('*'),
        })
    }
}

fn wrong(what: String) -> Error {
    Error::invalid("parsing a cron expression", what).advice("example: */15 8-18 * * 1-5 (UTC)")
}

fn field(what: &str, text: &str, min: u32, max: u32) -> Result<u64> {
    let refuse = || wrong(format!("the {what} {text:?} is outside the range {min} to {max}"));
    let mut set = 0_u64;
    for part in text.split(',') {
        let (range, step) = match part.split_once('/') {
            Some((range, step)) => (range, step.parse::<u32>().ok().filter(|step| *step > 0)),
            None => (part, Some(1)),
        };
        let step = step.ok_or_else(refuse)?;
        let number = |text: &str| text.parse::<u32>().ok();
        let (from, to) = match range.split_once('-') {
            _ if range == "*" => (Some(min), Some(max)),
            Some((from, to)) => (number(from), number(to)),
            None if part.contains('/') => (number(range), Some(max)),
            None => (number(range), number(range)),
        };
        let (Some(from), Some(to)) = (from, to) else { return Err(refuse()) };
        if from < min || to > max || from > to {
            return Err(refuse());
        }
        let mut number = from;
        while number <= to {
            set |= 1 << number;
            number = number.saturating_add(step);
        }
    }
    Ok(set)
}

#[cfg(test)]
mod tests {
    use sendoff_core::time::Timestamp;

    use super::{Cron, minute};

    fn matches(cron: &str, at: &str) -> bool {
        cron.parse::<Cron>().unwrap().matches(minute(at.parse::<Timestamp>().unwrap()))
    }

    #[test]
    fn matches_scheduled_minutes() {
        for (cron, at, is) in [
            ("* * * * *", "2026-12-01T13:07:59Z", true),
            ("*/15\u{a0}* * * *", "2026-12-01T13:30:00Z", true),
            ("*/15 * * * *", "2026-12-01T13:31:00Z", false),
            ("30 8-18/2 * * 1-5", "2026-12-01T14:30:00Z", true),
            ("30 8-18/2 * * 1-5", "2026-12-01T13:30:00Z", false),
            ("1/4294967295 * * * *", "2026-12-01T13:00:00Z", false),
            ("0 0 29 2 *", "2028-02-29T00:00:00Z", true),
            ("0 0 1 3 *", "2027-03-01T00:00:00Z", true),
            ("0 0 * * 0", "2026-12-06T00:00:00Z", true),
            ("0 0 * * 7", "2026-12-06T00:00:00Z", true),
            ("0 0 13 * 5", "2026-12-04T00:00:00Z", true),
            ("0 0 13 * 5", "2026-12-13T00:00:00Z", true),
            ("0 0 13 * 5", "2026-12-14T00:00:00Z", false),
        ] {
            assert_eq!(matches(cron, at), is, "{cron} at {at}");
        }
    }

    #[test]
    fn invalid_expressions_are_rejected() {
        for cron in [
            "",
            "* * * *",
            "60 * * * *",
            "* 24 * * *",
            "* * 0 * *",
            "5-1 * * * *",
            "*/0 * * * *",
            "a * * * *",
        ] {
            assert!(cron.parse::<Cron>().is_err(), "{cron}");
        }
    }
}
