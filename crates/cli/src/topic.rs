//! Checks the topic patterns that an operator types.

use sendoff::message::TopicPattern;

/// An invalid pattern is left for the command to refuse.
pub(crate) fn warn_of_literal_wildcard(pattern: Option<&str>) {
    if let Some(Ok(pattern)) = pattern.map(str::parse::<TopicPattern>) {
        pattern.log_warning();
    }
}
