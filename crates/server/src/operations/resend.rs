//! Selects retained messages to send again.

use std::collections::BTreeSet;

use sendoff_core::backend::{Store, parse_duration};
use sendoff_core::message::TopicPattern;
use sendoff_core::store::{Resend, RetainedCursor, Wanted};
use sendoff_core::time::{Clock, Timestamp};
use sendoff_core::{Error, ErrorKind};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::display::shown;

/// The retained messages to send again. Give `marks`, or at least one of `id`, `from`, `topic` and
/// `key`.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = ResendSelection)]
pub struct Selection {
    pub id: Option<String>,
    /// Up to 1,000 messages, each by the `mark` that a listing returned.
    #[serde(default)]
    pub marks: Vec<String>,
    /// First published at or after this RFC 3339 time, or this long ago, such as `2h`.
    pub from: Option<String>,
    /// First published before this time.
    pub to: Option<String>,
    /// A topic pattern.
    pub topic: Option<String>,
    pub key: Option<String>,
    /// Run this subscriber's handler again, and send the messages nowhere else.
    pub subscriber: Option<String>,
    pub limit: Option<u64>,
    /// The cursor at which an earlier request stopped.
    pub after: Option<String>,
    /// Only count.
    #[serde(default)]
    pub dry_run: bool,
}

/// Runs one step, and returns whether more may remain.
pub async fn step(
    store: &Store,
    run: &mut Resend,
    subscriber: Option<&str>,
) -> Result<bool, Error> {
    match subscriber {
        Some(name) => run.step_for(&*store.retention()?, &*store.deliveries()?, name).await,
        None => run.step(&*store.retention()?).await,
    }
}

pub fn not_retained(id: &str, subscriber: Option<&str>) -> Error {
    let topic =
        subscriber.map(|name| format!(" with a topic of {}", shown(name))).unwrap_or_default();
    Error::new(ErrorKind::NotFound, "resending a message")
        .detail(format!("no message {}{topic} is retained", shown(id)))
        .advice(
            "`sendoff messages show ID` says where it is; `sendoff retention` shows the retention period",
        )
}

/// The messages that a selection names, in the order of their first publish.
pub(crate) fn marks(selection: &Selection) -> Result<Vec<RetainedCursor>, Error> {
    let Selection { id, from, to, topic, key, subscriber, after, .. } = selection;
    let has_filter = [id, from, to, topic, key, subscriber, after].into_iter().any(Option::is_some);
    if has_filter || selection.limit.is_some() || selection.marks.len() > 1_000 {
        return Err(Error::invalid("reading the marks", "give at most 1,000, and no filter"));
    }
    let marks = selection.marks.iter().map(|mark| mark.parse());
    Ok(Vec::from_iter(marks.collect::<Result<BTreeSet<_>, _>>()?))
}

/// Validates a selection's filter.
pub fn wanted(selection: &Selection) -> Result<Wanted, Error> {
    let now = Clock::system().now();
    let until = match &selection.to {
        Some(text) => Some(time("reading --to", text, now)?),
        // Exclude messages that are published while the resend runs.
        None if selection.id.is_none() => Some(now),
        None => None,
    };
    let from = selection.from.as_deref().map(|text| time("reading --from", text, now));
    let from = from.transpose()?;
    if let (Some(begin), Some(end)) = (from, until)
        && begin >= end
    {
        return Err(Error::invalid("reading --from", format!("{begin} is not before {end}"))
            .advice(
                "a duration is how long ago: --from 2h --to 1h is the hour before the last one",
            ));
    }
    Ok(Wanted {
        from,
        until,
        topic: selection.topic.as_deref().map(str::parse::<TopicPattern>).transpose()?,
        key: selection.key.clone(),
        id: selection.id.clone(),
        limit: selection.limit,
        after: selection.after.as_deref().map(str::parse).transpose()?,
    })
}

/// Parses a timestamp, or a duration before `now`.
fn time(operation: &'static str, text: &str, now: Timestamp) -> Result<Timestamp, Error> {
    let refuse = || {
        Error::invalid(operation, format!("`{}` is not a time", shown(text)))
            .advice("write a time as 2030-01-31T09:00:00Z, or how long ago as 2h")
    };
    match parse_duration(text) {
        Ok(ago) => now.checked_sub(ago).map_err(|_| refuse()),
        Err(_) => text.parse().map_err(|_| refuse()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_absolute_and_relative_times() {
        let now: Timestamp = "2030-01-31T10:00:00Z".parse().unwrap();
        for text in ["2030-01-31T09:00:00Z", "2030-01-31T10:00:00+01:00", "1h", "60m"] {
            let read = time("reading --from", text, now).unwrap();
            assert_eq!(read.to_string(), "2030-01-31T09:00:00Z", "{text}");
        }
        for text in ["", "yesterday", "2030-01-31T09:00:00", "-1h", "99999999999d"] {
            let error = time("reading --from", text, now).unwrap_err().to_string();
            assert!(error.contains("2h"), "{text}: {error}");
        }
    }
}
