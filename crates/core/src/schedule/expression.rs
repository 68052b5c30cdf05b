//! Parses cron expressions.
//!
//! The script host has released this grammar, so an expression must keep its meaning. The crate `croner` ends the
//! weekdays `1/2` before Sunday, and can lose a run when the clocks skip to midnight.

use std::num::NonZeroUsize;

use jiff::civil::{Date, Time};

use crate::error::{Error, Result};

const OPERATION: &str = "parsing a cron expression";

/// Stands for `L` among the days of the month, which start at 1.
const LAST_DAY: i8 = 0;

/// The values of one field, as bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Values(u64);

impl Values {
    fn has(self, value: i8) -> bool {
        self.0 >> value & 1 == 1
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Fields {
    minutes: Values,
    hours: Values,
    days: Values,
    months: Values,
    weekdays: Values,
    either_day: bool,
}

#[derive(Debug, Clone, Eq)]
pub(super) struct Expression {
    pub(super) text: String,
    fields: Fields,
}

impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.fields == other.fields
    }
}

impl Expression {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        let spelled_out = match text.to_ascii_lowercase().as_str() {
            "@hourly" => "0 * * * *",
            "@daily" | "@midnight" => "0 0 * * *",
            "@weekly" => "0 0 * * 0",
            "@monthly" => "0 0 1 * *",
            "@yearly" | "@annually" => "0 0 1 1 *",
            _ => &text,
        };
        let parts = Vec::from_iter(spelled_out.split_whitespace());
        let [minutes, hours, days, months, weekdays] = parts[..] else {
            let hint =
                if parts.len() > 5 { "; there is no field for seconds or years" } else { "" };
            return Err(invalid(format!("expected 5 fields, found {}{hint}", parts.len())));
        };

        let Values(week) = WEEKDAY.parse(weekdays)?;
        let fields = Fields {
            minutes: MINUTE.parse(minutes)?,
            hours: HOUR.parse(hours)?,
            days: DAY.parse(days)?,
            months: MONTH.parse(months)?,
            // Both 0 and 7 are Sunday.
            weekdays: Values((week | week >> 7) & 0x7f),
            either_day: !days.starts_with('*') && !weekdays.starts_with('*'),
        };

        if fields.either_day {
            refuse_week_of_month(days, weekdays)?;
        }
        Ok(Self { text, fields })
    }

    pub(super) fn has_every_hour(&self) -> bool {
        self.fields.hours.0.count_ones() == 24
    }

    pub(super) fn has_date(&self, date: Date) -> bool {
        let Fields { days, months, weekdays, either_day, .. } = self.fields;
        let by_day = days.has(date.day()) || (days.has(LAST_DAY) && date == date.last_of_month());
        let by_weekday = weekdays.has(date.weekday().to_sunday_zero_offset());

        months.has(date.month())
            && if either_day { by_day || by_weekday } else { by_day && by_weekday }
    }

    /// The first matching time of day, from the minute of `from` on.
    pub(super) fn first_time(&self, from: Time) -> Option<Time> {
        (from.hour()..24).filter(|hour| self.fields.hours.has(*hour)).find_map(|hour| {
            let first = if hour == from.hour() { from.minute() } else { 0 };
            Time::new(hour, (first..60).find(|minute| self.fields.minutes.has(*minute))?, 0, 0).ok()
        })
    }
}

#[derive(PartialEq)]
struct Field {
    title: &'static str,
    min: usize,
    max: usize,
    /// The names of the values, from `min` on.
    names: &'static [&'static str],
}

const MINUTE: Field = Field { title: "minute", min: 0, max: 59, names: &[] };
const HOUR: Field = Field { title: "hour", min: 0, max: 23, names: &[] };
const DAY: Field = Field { title: "day of the month", min: 1, max: 31, names: &[] };
const MONTH: Field = Field {
    title: "month",
    min: 1,
    max: 12,
    names: &["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"],
};
const WEEKDAY: Field = Field {
    title: "day of the week",
    min: 0,
    max: 7,
    names: &["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"],
};

impl Field {
    fn parse(&self, text: &str) -> Result<Values> {
        let mut bits = 0;
        for item in text.split(',') {
            bits |= self.item(item).ok_or_else(|| self.error(text, item))?;
            self.refuse_long_step(item)?;
        }
        Ok(Values(bits))
    }

    /// The number of different values. Sunday has two numbers.
    fn cycle(&self) -> usize {
        if *self == WEEKDAY { 7 } else { self.max - self.min + 1 }
    }

    fn error(&self, text: &str, item: &str) -> Error {
        let Self { title, min, max, .. } = self;
        match self.as_list(item) {
            Some(list) => Error::invalid(
                OPERATION,
                format!("the {title} {item:?} is a range that runs backwards"),
            )
            .advice(format!("a range cannot wrap around, so write {list}")),
            None => invalid(format!(
                "the {title} {text:?} is outside the range {min} to {max}, or is not a value, range, list or step"
            )),
        }
    }

    /// Writes a range that wraps around, such as `22-2`, as a list with the same meaning.
    fn as_list(&self, item: &str) -> Option<String> {
        let (range, step) = item.split_once('/').unwrap_or((item, "1"));
        let step = step.parse::<NonZeroUsize>().ok()?.get();
        let (first, last) = range.split_once('-')?;
        let from = self.value(first, self.min)?;
        let to = self.value(last, self.min)?;

        if step == 1 && self.names.is_empty() {
            return Some(format!("{from}-{},{}-{to}", self.max, self.min));
        }

        let values = (from..self.min + self.cycle()).chain(self.min..=to).step_by(step);
        let names = values.map(|value| {
            self.names.get(value - self.min).map_or_else(|| value.to_string(), ToString::to_string)
        });
        Some(Vec::from_iter(names).join(","))
    }

    /// A step does not carry over into the next field, so `*/90` in the minutes would run every hour.
    fn refuse_long_step(&self, item: &str) -> Result<()> {
        let step = item.split_once('/').and_then(|(_, step)| step.parse::<usize>().ok());
        if step.is_none_or(|step| step <= self.cycle()) {
            return Ok(());
        }

        let cause = format!(
            "the {} {item:?} would match only its first value, because a step starts again after {} values",
            self.title,
            self.cycle()
        );
        Err(Error::invalid(OPERATION, cause).advice("list the values, or use an interval"))
    }

    fn item(&self, item: &str) -> Option<u64> {
        if *self == DAY && item.eq_ignore_ascii_case("L") {
            return Some(1 << LAST_DAY);
        }

        let (range, step) = match item.split_once('/') {
            Some((range, step)) => (range, Some(step.parse().ok().filter(|step| *step > 0)?)),
            None => (item, None),
        };
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let from = if range == "*" { self.min } else { self.value(first, self.min)? };
        let is_open = range == "*" || (step.is_some() && !range.contains('-'));
        let to = if is_open { self.max } else { self.value(last, from)? };
        Some((from..=to).step_by(step.unwrap_or(1)).fold(0, |bits, value| bits | 1 << value))
    }

    /// A value that is at least `least`. So `SUN` is 7 at the end of `FRI-SUN`.
    fn value(&self, text: &str, least: usize) -> Option<usize> {
        let named =
            self.names.iter().zip(self.min..).filter(|(name, _)| name.eq_ignore_ascii_case(text));
        named
            .map(|(_, value)| value)
            .chain(text.parse().ok())
            .find(|value| (least..=self.max).contains(value))
    }
}

/// Spring and systemd require both day fields, so `1-7 * MON` is a common way to write the first Monday.
/// In cron either may match, and it would run about ten times a month.
fn refuse_week_of_month(days: &str, weekdays: &str) -> Result<()> {
    // The last Friday needs the ten days from the 22nd.
    let is_about_a_week = |item: &&str| {
        let count = DAY.item(item).map_or(0, u64::count_ones);
        item.contains('-') && !item.contains('/') && count <= 10
    };
    let Some(range) = days.split(',').find(is_about_a_week) else { return Ok(()) };

    let cause = format!(
        "the day of the month {range:?} with the day of the week {weekdays:?} would run whenever either matches"
    );
    Err(Error::invalid(OPERATION, cause).advice(
        "to require both, write * as the day of the week and check the weekday in the handler; \
         to accept either, list the days of the month with commas",
    ))
}

fn invalid(what: String) -> Error {
    Error::invalid(OPERATION, what).advice("example: */15 8-18 * * MON-FRI")
}
