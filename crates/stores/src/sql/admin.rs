//! Decodes the results of admin queries. PostgreSQL and SQLite select the columns in this order.
//!
//! Any program may have written a row, and an operator must still be able to see it. So invalid
//! text, headers and times are not errors.

use sendoff_core::Result;
use sendoff_core::message::Headers;
use sendoff_core::store::{
    Holder, Pause, PauseScope, PauseStatus, Place, QuarantineGroup, QuarantinedMessage,
    RetainedCursor, RetainedMessage, Retention,
};
use sendoff_core::time::{Timestamp, whole_micros};

use super::value::Fields;

/// Returns `None` for a row of nulls, and for a scope that only a newer version knows.
pub(crate) fn pause(row: &mut Fields) -> Option<Pause> {
    let scope = PauseScope::parse(&row.lossy_text()?, &text(row))?;
    Some(Pause { scope, reason: text(row), paused_at: time(row) })
}

/// Decodes pauses that are followed by their counts of parked and held rows.
pub(crate) fn pause_statuses(rows: impl IntoIterator<Item = Fields>) -> Result<Vec<PauseStatus>> {
    let mut statuses = Vec::new();
    for mut row in rows {
        if let Some(pause) = pause(&mut row) {
            statuses.push(PauseStatus::new(pause, row.count()?, row.count()?));
        }
    }
    Ok(statuses)
}

pub(crate) fn quarantined(mut row: Fields) -> Result<QuarantinedMessage> {
    Ok(QuarantinedMessage {
        seq: row.integer()?,
        id: text(&mut row),
        source: text(&mut row),
        topic: text(&mut row),
        key: row.lossy_text(),
        headers: row
            .maybe_bytes()
            .and_then(|json| Headers::from_json(&json).ok())
            .unwrap_or_default(),
        body_bytes: row.count()?,
        reason: text(&mut row),
        error: text(&mut row),
        attempts: attempts(&mut row)?,
        quarantined_at: time(&mut row),
        holds: row.count()?,
    })
}

pub(crate) fn quarantine_group(mut row: Fields) -> Result<QuarantineGroup> {
    Ok(QuarantineGroup::new(text(&mut row), row.count()?, row.count()?, row.integer()?))
}

pub(crate) fn holder(mut row: Fields) -> Result<Holder> {
    Ok(Holder {
        seq: row.integer()?,
        id: text(&mut row),
        source: text(&mut row),
        topic: text(&mut row),
        key: row.lossy_text(),
        place: if row.bool()? { Place::Quarantined } else { Place::Retrying },
        attempts: attempts(&mut row)?,
        retry_at: row.maybe_time().unwrap_or(None),
        error: row.lossy_text(),
        holds: row.count()?,
    })
}

pub(crate) fn retained(mut row: Fields) -> Result<RetainedMessage> {
    let published_at = time(&mut row);
    Ok(RetainedMessage {
        mark: RetainedCursor { published_at, n: row.integer()?, seq: row.integer()? },
        published_at,
        id: text(&mut row),
        source: text(&mut row),
        topic: text(&mut row),
        key: row.lossy_text(),
        body_bytes: row.count()?,
        sent_at: time(&mut row),
        attempts: attempts(&mut row)?,
        target: row.lossy_text(),
    })
}

/// Validates a retention and returns its period in microseconds, if it has one.
pub(crate) fn retention_micros(retention: Retention) -> Result<Option<i64>> {
    retention.check()?;
    Ok(match retention {
        Retention::DeleteBehind => None,
        Retention::KeepFor(time) => i64::try_from(whole_micros(time)).ok(),
    })
}

fn text(row: &mut Fields) -> String {
    row.lossy_text().unwrap_or_default()
}

fn time(row: &mut Fields) -> Timestamp {
    row.maybe_time().unwrap_or(None).unwrap_or(Timestamp::UNIX_EPOCH)
}

fn attempts(row: &mut Fields) -> Result<u32> {
    Ok(u32::try_from(row.integer()?).unwrap_or(0))
}
