//! Durations as the databases store them.

use std::time::Duration;

use sendoff_core::time::whole_micros;

/// A duration in microseconds, saturating.
pub(crate) fn micros(time: Duration) -> i64 {
    i64::try_from(whole_micros(time)).unwrap_or(i64::MAX)
}
