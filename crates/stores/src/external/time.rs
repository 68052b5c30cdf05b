//! Writes and compares times in the form that a column holds them.

use std::ops::Range;
use std::str::FromStr;

use sendoff_core::Error;

use super::catalog::{ColumnDescription, ValueKind};
use crate::sql::dialect::Dialect;

/// How a column that is not of a time type holds times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TimeFormat {
    /// Seconds since 1970.
    Seconds,
    /// Milliseconds since 1970.
    Milliseconds,
    /// Microseconds since 1970.
    Microseconds,
    /// Nanoseconds since 1970.
    Nanoseconds,
    /// .NET's ticks: units of 100 nanoseconds since the year 1.
    Ticks,
    /// A Julian day number.
    Julian,
    /// Text such as `2030-01-31T12:00:00.000Z`.
    Iso,
    /// Text such as `2030-01-31 12:00:00`.
    Sql,
}

/// Each numeric format, its values from 2001 to 2099, and a bound below the next format's values.
const NUMBERS: [(TimeFormat, Range<f64>, &str); 6] = [
    (TimeFormat::Julian, 2.452e6..2.488e6, "1e7"),
    (TimeFormat::Seconds, 1e9..4.1e9, "3e11"),
    (TimeFormat::Milliseconds, 1e12..4.1e12, "3e14"),
    (TimeFormat::Microseconds, 1e15..4.1e15, "3e17"),
    (TimeFormat::Ticks, 6.3e17..6.7e17, "1e18"),
    (TimeFormat::Nanoseconds, 1e18..4.1e18, "1e19"),
];

impl TimeFormat {
    /// Recognizes the format of a time in this century.
    #[must_use]
    pub fn of_value(value: &str) -> Option<Self> {
        if let Ok(number) = value.parse::<f64>() {
            return NUMBERS.iter().find(|(_, range, _)| range.contains(&number)).map(|one| one.0);
        }
        match value.as_bytes() {
            [b'2', _, _, _, b'-', _, _, b'-', _, _, b'T', ..] => Some(Self::Iso),
            [b'2', _, _, _, b'-', _, _, b'-', _, _, b' ', ..] => Some(Self::Sql),
            _ => None,
        }
    }

    /// Its name in the setting `time_format`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Seconds => "seconds",
            Self::Milliseconds => "milliseconds",
            Self::Microseconds => "microseconds",
            Self::Nanoseconds => "nanoseconds",
            Self::Ticks => "ticks",
            Self::Julian => "julian",
            Self::Iso => "iso",
            Self::Sql => "sql",
        }
    }

    pub(crate) fn is_number(self) -> bool {
        !matches!(self, Self::Iso | Self::Sql)
    }
}

impl FromStr for TimeFormat {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self, Error> {
        let mut all = NUMBERS.iter().map(|one| one.0).chain([Self::Iso, Self::Sql]);
        all.find(|format| format.as_str() == name)
            .ok_or_else(|| Error::invalid("reading a layout", "time_format has an unknown value"))
    }
}

/// A time zone's offset from UTC in minutes, unless it is given by name.
pub(crate) fn offset_minutes(zone: &str) -> Option<i32> {
    if ["utc", "z", "gmt", "etc/utc"].contains(&zone.to_lowercase().as_str()) {
        return Some(0);
    }
    let (sign, rest) = zone.split_at_checked(1)?;
    let (hours, minutes) = rest.split_once(':')?;
    let (hours, minutes) = (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok()?);
    let offset =
        (hours < 15 && minutes < 60).then(|| i32::from(hours) * 60 + i32::from(minutes))?;
    match sign {
        "+" => Some(offset),
        "-" => Some(-offset),
        _ => None,
    }
}

/// How one table holds times.
#[derive(Debug, Clone)]
pub(crate) struct Times {
    pub(crate) dialect: Dialect,
    /// The zone of columns without one. On MySQL the session applies it.
    pub(crate) zone: Option<String>,
    pub(crate) configured: Option<TimeFormat>,
    /// The format of the times that were found in the table.
    pub(crate) observed: Option<TimeFormat>,
}

impl Times {
    /// Whether a column's type leaves its format open.
    pub(crate) fn is_open(&self, column: &ColumnDescription) -> bool {
        match column.kind {
            ValueKind::Boolean => false,
            ValueKind::BigInteger | ValueKind::Decimal => true,
            _ => self.dialect == Dialect::Sqlite,
        }
    }

    /// Whether the unit of a numeric column is only a default.
    pub(crate) fn is_assumed(&self, column: &ColumnDescription) -> bool {
        self.is_open(column) && column.kind.is_number() && self.unit().is_none()
    }

    fn unit(&self) -> Option<TimeFormat> {
        self.configured.or(self.observed).filter(|format| format.is_number())
    }

    /// The format in which a column is written.
    pub(crate) fn format(&self, column: &ColumnDescription) -> TimeFormat {
        let is_sqlite = self.dialect == Dialect::Sqlite;
        let observed = self.observed.filter(|_| is_sqlite);
        let format = match column.kind {
            ValueKind::Time | ValueKind::LocalTime if !is_sqlite => None,
            ValueKind::Integer => Some(TimeFormat::Seconds),
            ValueKind::BigInteger if !is_sqlite => self.unit().or(Some(TimeFormat::Milliseconds)),
            ValueKind::BigInteger | ValueKind::Decimal => self.unit().or(Some(TimeFormat::Seconds)),
            ValueKind::Text => self.configured.or(observed.filter(|format| !format.is_number())),
            _ => self.configured.or(observed),
        };
        format.unwrap_or(TimeFormat::Sql)
    }

    /// The current time, for a column.
    pub(crate) fn now(&self, column: Option<&ColumnDescription>) -> String {
        let is_local = column.is_some_and(|column| column.kind != ValueKind::Time);
        match column.map_or(TimeFormat::Sql, |column| self.format(column)) {
            TimeFormat::Sql => self.now_in(self.zone.as_deref().filter(|_| is_local)),
            format => self.now_as(format),
        }
    }

    fn now_in(&self, zone: Option<&str>) -> String {
        match (self.dialect, zone, zone.and_then(offset_minutes)) {
            (Dialect::MySql, ..) => "NOW(6)".to_owned(),
            (Dialect::Sqlite, _, Some(minutes)) => format!("datetime('now', '{minutes} minutes')"),
            (Dialect::Sqlite, ..) => "CURRENT_TIMESTAMP".to_owned(),
            // As a string, an offset would get the opposite sign.
            (Dialect::Postgres, _, Some(minutes)) => {
                format!("(statement_timestamp() AT TIME ZONE INTERVAL '{minutes} minutes')")
            }
            (Dialect::Postgres, Some(name), None) => {
                format!("(statement_timestamp() AT TIME ZONE {})", self.dialect.literal(name))
            }
            (Dialect::Postgres, None, None) => "statement_timestamp()".to_owned(),
        }
    }

    fn now_as(&self, format: TimeFormat) -> String {
        let (micros, divide, iso) = match self.dialect {
            Dialect::Postgres => (
                "(extract(epoch FROM statement_timestamp()) * 1000000)::bigint",
                "/",
                r#"to_char(statement_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')"#,
            ),
            Dialect::MySql => (
                "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))",
                "DIV",
                "CONCAT(LEFT(DATE_FORMAT(UTC_TIMESTAMP(3), '%Y-%m-%dT%H:%i:%s.%f'), 23), 'Z')",
            ),
            Dialect::Sqlite => (
                "CAST(unixepoch('now', 'subsec') * 1000000 AS INTEGER)",
                "/",
                "strftime('%Y-%m-%dT%H:%M:%fZ', 'now')",
            ),
        };
        match format {
            TimeFormat::Seconds => format!("({micros} {divide} 1000000)"),
            TimeFormat::Milliseconds => format!("({micros} {divide} 1000)"),
            TimeFormat::Microseconds => micros.to_owned(),
            TimeFormat::Nanoseconds => format!("({micros} * 1000)"),
            TimeFormat::Ticks => format!("({micros} * 10 + 621355968000000000)"),
            TimeFormat::Julian => format!("({micros} / 864e8 + 2440587.5)"),
            TimeFormat::Iso => iso.to_owned(),
            TimeFormat::Sql => self.now_in(None),
        }
    }

    /// The condition that a time is NULL or has passed. So has one that is [`Self::unreadable`], so
    /// that its row is claimed and quarantined.
    pub(crate) fn has_passed(&self, value: &str, column: Option<&ColumnDescription>) -> String {
        let passed = match column.map(|column| column.kind) {
            _ if self.dialect == Dialect::Sqlite => {
                let minutes = self.zone.as_deref().and_then(offset_minutes).unwrap_or(0);
                format!(
                    "CASE WHEN {} THEN {} ELSE coalesce({} <= julianday('now', \
                       CASE WHEN substr({value}, 11) GLOB '*[ZU+-]*' THEN '0 minutes' \
                            ELSE '{minutes} minutes' END), 1) END",
                    is_sqlite_number(value),
                    self.number_has_passed(&format!("({value} + 0)")),
                    sqlite_days(value),
                )
            }
            Some(kind) if kind.is_number() && kind != ValueKind::Integer => {
                self.number_has_passed(value)
            }
            _ => format!("{value} <= {}", self.now(column)),
        };
        format!("({value} IS NULL OR {passed})")
    }

    /// A number's magnitude shows its unit, so no setting can make a row leave early.
    fn number_has_passed(&self, value: &str) -> String {
        let case = |(format, _, bound): &(TimeFormat, Range<f64>, &str)| {
            format!("WHEN {value} < {bound} THEN {value} <= {}", self.now_as(*format))
        };
        format!("CASE {} ELSE FALSE END", NUMBERS.iter().map(case).collect::<Vec<_>>().join(" "))
    }

    /// The condition that a value is no time. Only SQLite's columns can hold such a value.
    pub(crate) fn unreadable(&self, value: &str) -> Option<String> {
        (self.dialect == Dialect::Sqlite).then(|| {
            format!("(NOT {} AND {} IS NULL)", is_sqlite_number(value), sqlite_days(value))
        })
    }
}

fn is_sqlite_number(value: &str) -> String {
    format!("(typeof({value}) IN ('integer', 'real') OR {value} NOT GLOB '*[^0-9.]*')")
}

/// Parses what SQLite does, Ruby's `12:00:00 UTC` and Go's `12:00:00.5 +0100 CET`.
fn sqlite_days(value: &str) -> String {
    let sign = format!("20 + instr(substr({value}, 20), ' ')");
    format!(
        "coalesce(julianday(replace({value}, ' UTC', '')), julianday(substr({value}, 1, 19) \
           || substr({value}, {sign}, 3) || ':' || substr({value}, {sign} + 3, 2)))"
    )
}
