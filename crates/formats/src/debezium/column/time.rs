//! Dates, times and intervals.

use super::calendar::{Civil, DAY_US, days};
use crate::debezium::data::{Schema, Value};

/// What the JDBC driver and Debezium use for `infinity` and `-infinity`.
const INFINITE_MS: [i128; 2] = [9_223_372_036_825_200_000, -9_223_372_036_832_400_000];
const INFINITE_DAYS: [i128; 2] = [2_146_033_979, -2_147_472_691];

/// The representation of a date, time or timestamp without a zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Millis,
    Micros,
    Nanos,
    Iso,
    /// Kafka Connect's own types.
    Connect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Date,
    Time,
    Timestamp,
}

impl Unit {
    /// For a `time.precision.mode`, and a column with this many fractional digits.
    pub(super) fn of(mode: &str, kind: Kind, digits: usize) -> Self {
        match mode {
            "connect" => Self::Connect,
            "isostring" => Self::Iso,
            "nanoseconds" => Self::Nanos,
            "microseconds" => Self::Micros,
            "adaptive_time_microseconds" if kind == Kind::Time => Self::Micros,
            _ if digits <= 3 => Self::Millis,
            _ => Self::Micros,
        }
    }

    pub(super) fn schema(self, kind: Kind) -> Schema {
        let narrow = if kind == Kind::Timestamp { "int64" } else { "int32" };
        let (scalar, prefix) = match (self, kind) {
            (Self::Connect, _) => (narrow, "org.apache.kafka.connect.data."),
            (Self::Iso, _) => ("string", "time.Iso"),
            (Self::Millis, _) | (_, Kind::Date) => (narrow, "time."),
            (Self::Micros, _) => ("int64", "time.Micro"),
            (Self::Nanos, _) => ("int64", "time.Nano"),
        };
        Schema::scalar(scalar).logical(&format!("{prefix}{kind:?}"))
    }

    pub(super) fn parse(self, kind: Kind, text: &str) -> Option<Value<'static>> {
        let infinite = ["infinity", "-infinity"].iter().position(|word| *word == text);
        let micros = match (kind, infinite) {
            (Kind::Time, _) => clock(text)?,
            (Kind::Date, Some(sign)) => INFINITE_DAYS[sign] * DAY_US,
            (Kind::Timestamp, Some(sign)) => INFINITE_MS[sign] * 1_000,
            _ => instant(text)?,
        };
        let (ms, day) = (saturate(micros.div_euclid(1_000)), saturate(micros.div_euclid(DAY_US)));
        Some(match (self, kind) {
            (Self::Iso, _) => {
                let civil = Civil::of(micros);
                Value::from(match kind {
                    Kind::Date => format!("{}Z", civil.iso_date()),
                    Kind::Time => format!("{}Z", civil.clock(None)),
                    Kind::Timestamp => format!("{}T{}Z", civil.iso_date(), civil.clock(None)),
                })
            }
            (Self::Connect, Kind::Date) => Value::Date { number: day, ms },
            (Self::Connect, _) => Value::Date { number: ms, ms },
            (_, Kind::Date) => Value::Integer(day),
            (Self::Millis, _) => Value::Integer(ms),
            (Self::Micros, _) => Value::Integer(saturate(micros)),
            (Self::Nanos, _) => Value::Integer(saturate(micros * 1_000)),
        })
    }
}

fn saturate(number: i128) -> i64 {
    number.try_into().unwrap_or(if number < 0 { i64::MIN } else { i64::MAX })
}

/// Numbers are short in PostgreSQL's output, so no sum overflows.
fn number(text: &str) -> Option<i128> {
    text.parse::<i64>().ok().map(i128::from)
}

/// `H[:M[:S[.F]]]` in microseconds.
fn clock(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let scale = 10_i128.pow(6_u32.checked_sub(fraction.len().try_into().ok()?)?);
    let mut parts = whole.split(':').zip([3_600_000_000, 60_000_000, 1_000_000]);
    parts.try_fold(number(fraction)? * scale, |sum, (part, unit)| Some(sum + number(part)? * unit))
}

/// A time of day with an optional offset, in microseconds from midnight in UTC.
fn clock_in_utc(text: &str) -> Option<i128> {
    let Some(at) = text.find(['+', '-']) else { return clock(text) };
    let (local, offset) = (clock(&text[..at])?, clock(&text[at + 1..])?);
    Some(if text[at..].starts_with('+') { local - offset } else { local + offset })
}

/// A date with an optional time, in microseconds since 1970.
fn instant(text: &str) -> Option<i128> {
    let before_christ = text.strip_suffix(" BC");
    let text = before_christ.unwrap_or(text);
    let (date, time) = text.split_once(' ').unwrap_or((text, "0"));
    let mut parts = date.split('-').map(|part| part.parse::<i32>().ok().map(i128::from));
    let (year, month, day) = (parts.next()??, parts.next()??, parts.next()??);
    let year = if before_christ.is_some() { 1 - year } else { year };
    Some(days(year, month, day) * DAY_US + clock_in_utc(time)?)
}

pub(super) fn zoned_timestamp(text: &str, digits: usize) -> Option<String> {
    if text.ends_with("infinity") {
        return Some(text.to_owned());
    }
    let civil = Civil::of(instant(text)?);
    Some(format!("{}T{}Z", civil.iso_date(), civil.clock(Some(digits))))
}

pub(super) fn zoned_time(text: &str) -> Option<String> {
    Some(format!("{}Z", Civil::of(clock_in_utc(text)?).clock(None)))
}

/// Reads `1 year 2 mons -3 days +04:05:06.7`, as ISO 8601 or as microseconds.
pub(super) fn interval(text: &str, as_text: bool) -> Option<Value<'static>> {
    let (mut years, mut months, mut days, mut micros) = (0, 0, 0, 0);
    let mut words = text.split(' ');
    while let Some(word) = words.next() {
        match words.next().map(|unit| unit.trim_end_matches('s')) {
            Some("year") => years = number(word)?,
            Some("mon") => months = number(word)?,
            Some("day") => days = number(word)?,
            Some(_) => return None,
            None if word.starts_with('-') => micros = -clock(&word[1..])?,
            None => micros = clock(word)?,
        }
    }
    if !as_text {
        // A month is a twelfth of 365.25 days.
        let months_us = (years * 12 + months) * DAY_US * 1_461 / 48;
        return Some(Value::Integer(saturate(months_us + days * DAY_US + micros)));
    }
    let (hours, minutes) = (micros / 3_600_000_000, micros / 60_000_000 % 60);
    let rest = micros % 60_000_000;
    let sign = if rest < 0 { "-" } else { "" };
    let seconds = format!("{sign}{}.{:06}", rest.abs() / 1_000_000, rest.abs() % 1_000_000);
    let seconds = seconds.trim_end_matches('0').trim_end_matches('.');
    Some(format!("P{years}Y{months}M{days}DT{hours}H{minutes}M{seconds}S").into())
}
