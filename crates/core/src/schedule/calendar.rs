//! Finds the instants of a cron expression in a time zone.

use std::time::Duration;

use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;

use super::expression::Expression;
use crate::time::Timestamp;

/// 29 February falls on each day of the week at least once in 40 years.
const DAYS_SEARCHED: u16 = 41 * 366;

/// Walks through the zone's periods, within each of which the offset from UTC is constant.
pub(super) fn next_after(
    expression: &Expression,
    zone: &TimeZone,
    time: Timestamp,
) -> Option<Timestamp> {
    let (mut from, is_hourly) = (next_second(time)?, expression.has_every_hour());
    // Starting in the period of `time` keeps a transition at `from` in view.
    let (mut offset, mut transitions) = (zone.to_offset(time), zone.following(time).peekable());
    loop {
        let local = first_match(expression, offset.to_datetime(from))?;
        let at = offset.to_timestamp(local).ok()?;
        if let Some(transition) = transitions.next_if(|one| one.timestamp() <= at) {
            (from, offset) = (transition.timestamp(), transition.offset());
            let is_skipped = local < offset.to_datetime(from);
            if is_skipped && !is_hourly {
                return Some(from);
            }
        } else if is_hourly || zone.to_ambiguous_timestamp(local).earlier().ok()? == at {
            return Some(at);
        } else {
            from = next_second(at)?;
        }
    }
}

/// A binary search, so that the rules for changes of the clocks exist only in [`next_after`].
pub(super) fn latest(
    expression: &Expression,
    zone: &TimeZone,
    time: Timestamp,
) -> Option<Timestamp> {
    let mut seconds = time.as_second() - i64::from(DAYS_SEARCHED) * 86_400..time.as_second();
    let mut found = None;
    while !seconds.is_empty() {
        let middle = seconds.start + (seconds.end - seconds.start) / 2;
        match next_after(expression, zone, Timestamp::from_second(middle).ok()?)? {
            at if at <= time => (found, seconds.start) = (Some(at), at.as_second()),
            _ => seconds.end = middle,
        }
    }
    found
}

fn next_second(time: Timestamp) -> Option<Timestamp> {
    Timestamp::from_second(time.as_second() + 1).ok()
}

/// The first match that is not before `from`, which is a whole second.
fn first_match(expression: &Expression, from: DateTime) -> Option<DateTime> {
    let from = from.checked_add(Duration::from_secs(59)).ok()?;
    let dates = std::iter::successors(Some(from.date()), |date| date.tomorrow().ok());
    dates.take(DAYS_SEARCHED.into()).filter(|date| expression.has_date(*date)).find_map(|date| {
        let earliest = if date == from.date() { from.time() } else { Time::MIN };
        Some(date.to_datetime(expression.first_time(earliest)?))
    })
}
