//! Formats numbers, durations and names for display.

use std::time::Duration;

use sendoff_core::message::split_subscriber;
use sendoff_core::text::is_unprintable;
pub use sendoff_core::text::{counted, grouped, plural};
use sendoff_core::worker::GiveUp;
use serde_json::Value;

/// Makes untrusted text safe for one terminal line by replacing unprintable characters.
pub fn shown(text: &str) -> String {
    text.chars().map(|c| if is_unprintable(c) { '\u{fffd}' } else { c }).collect()
}

/// Quotes a word for a POSIX shell, if necessary.
pub fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "_./:@=-+%,".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', "'\\''"))
}

/// Formats a duration in at most two units.
pub fn duration_text(duration: Duration) -> String {
    let ms = duration.as_millis();
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..60_000 => format!("{}.{} s", ms / 1_000, ms % 1_000 / 100),
        60_000..3_600_000 => format!("{} min {} s", ms / 60_000, ms % 60_000 / 1_000),
        _ => format!("{} h {} min", ms / 3_600_000, ms % 3_600_000 / 60_000),
    }
}

/// A selection as the log shows it: without its defaults, and with a long list as its length.
pub fn logged(mut selection: Value) -> Value {
    const LISTED_MAX: usize = 100;
    if let Some(fields) = selection.as_object_mut() {
        fields.retain(|_, value| match value {
            Value::Null | Value::Bool(false) => false,
            Value::Array(list) => !list.is_empty(),
            _ => true,
        });
        for name in ["seqs", "marks"] {
            let length = fields.get(name).and_then(Value::as_array).map_or(0, Vec::len);
            if length > LISTED_MAX {
                fields.insert(name.to_owned(), length.into());
            }
        }
    }
    selection
}

/// A delivery's source, topic or key as its application wrote it.
pub fn own_name(name: &str) -> &str {
    split_subscriber(name).map_or(name, |(_, own)| own)
}

/// The subscriber in a delivery's source, topic or key, also for a give-up delivery.
pub fn subscriber_of(name: &str) -> Option<&str> {
    split_subscriber(name).map(|(subscriber, _)| subscriber.trim_end_matches(GiveUp::SUFFIX))
}

/// Like [`subscriber_of`], but it tells the two handlers apart.
pub fn handler_of(name: &str) -> Option<String> {
    split_subscriber(name).map(|(subscriber, _)| subscriber.replace(GiveUp::SUFFIX, " (giving up)"))
}

/// A rate, with decimals only if it is low.
pub fn rate_text(rate: f64) -> String {
    match format!("{rate:.0}").parse::<u64>() {
        Ok(whole @ 10..) => grouped(whole),
        _ => ((rate * 100.0).round() / 100.0).to_string(),
    }
}

/// Such as "orders.placed for email", if it is a delivery's source, topic or key.
pub fn qualified(name: &str) -> String {
    handler_of(name)
        .map_or_else(|| name.to_owned(), |handler| format!("{} for {handler}", own_name(name)))
}
