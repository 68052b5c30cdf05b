//! What is known of a column: its definition and its sampled values.

use std::collections::{BTreeMap, BTreeSet};

use sendoff_core::time::Timestamp;
use sendoff_stores::{TimeFormat, ValueKind};
use serde_json::{Map, Value};

/// In the unit of [`instant`].
pub(super) const SECOND: i128 = 1_000_000_000;

pub(super) struct Column {
    pub(super) name: String,
    pub(super) type_name: String,
    pub(super) kind: ValueKind,
    pub(super) nullable: bool,
    pub(super) default: Option<String>,
    pub(super) is_serial: bool,
    /// The values that an enum or a CHECK constraint allows.
    pub(super) labels: Vec<String>,
    /// The start of its value in each sampled row.
    pub(super) values: Vec<Option<String>>,
}

/// Whether this is a type's zero value, as Go, .NET and MySQL write for a missing one.
pub(super) fn is_blank(value: &str) -> bool {
    ["", "0", "false", "00:00:00"].contains(&value)
        || ["0000-00-00", "0001-01-01", "1970-01-01"].iter().any(|day| value.starts_with(day))
}

/// The date that a time begins with, as `2030-01-31`.
pub(super) fn day(time: &str) -> Option<&str> {
    time.get(..10).filter(|day| day.get(4..5) == Some("-"))
}

/// Reads a time as nanoseconds since 1970. One without an offset is taken for UTC.
pub(super) fn instant(value: &str) -> Option<i128> {
    if is_blank(value) {
        return None;
    }
    if value == "infinity" || value.starts_with("9999-12-3") {
        return Some(Timestamp::MAX.as_nanosecond());
    }
    if day(value).is_some() {
        // Ruby and Go put a zone after a second space.
        let time = value.split(' ').take(2).collect::<Vec<_>>().join("T");
        let parse = |end| format!("{time}{end}").parse().ok();
        return ["", "Z", "T00:00Z"].into_iter().find_map(parse).map(Timestamp::as_nanosecond);
    }
    let whole: i128 = value.split('.').next()?.parse().ok()?;
    Some(match TimeFormat::of_value(value)? {
        TimeFormat::Seconds => whole * SECOND,
        TimeFormat::Milliseconds => whole * 1_000_000,
        TimeFormat::Microseconds => whole * 1_000,
        TimeFormat::Ticks => (whole - 621_355_968_000_000_000) * 100,
        TimeFormat::Julian => ((whole - 2_440_588) * 86_400 + 43_200) * SECOND,
        _ => whole,
    })
}

impl Column {
    pub(super) fn is_integer(&self) -> bool {
        matches!(self.kind, ValueKind::Integer | ValueKind::BigInteger)
    }

    pub(super) fn is_number(&self) -> bool {
        self.is_integer() || self.kind == ValueKind::Decimal
    }

    pub(super) fn has_time_type(&self) -> bool {
        matches!(self.kind, ValueKind::Time | ValueKind::LocalTime)
    }

    /// The sampled values that are not NULL.
    pub(super) fn present(&self) -> impl Iterator<Item = &str> {
        self.values.iter().flatten().map(String::as_str)
    }

    /// How often each value was sampled.
    pub(super) fn counts(&self) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        for value in self.present() {
            *counts.entry(value).or_default() += 1;
        }
        counts
    }

    /// Whether a sampled row has a value that is neither NULL nor blank.
    pub(super) fn is_set(&self, row: usize) -> bool {
        self.values.get(row).and_then(Option::as_deref).is_some_and(|value| !is_blank(value))
    }

    pub(super) fn count_set(&self, rows: &[usize]) -> usize {
        rows.iter().filter(|row| self.is_set(**row)).count()
    }

    /// The default or sampled values that stand for "not yet", in place of NULL.
    pub(super) fn blanks(&self) -> BTreeSet<&str> {
        self.present().chain(self.default.as_deref()).filter(|value| is_blank(value)).collect()
    }

    /// Whether a new row has no value, so that the column can mark rows.
    pub(super) fn starts_unset(&self) -> bool {
        match self.default.as_deref() {
            Some(default) => is_blank(default),
            None => self.nullable || !self.blanks().is_empty(),
        }
    }

    /// The sampled values that are JSON objects.
    pub(super) fn objects(&self) -> Vec<Map<String, Value>> {
        self.present().filter_map(|value| serde_json::from_str(value).ok()).collect()
    }
}
