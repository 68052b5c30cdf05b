//! Checks the topic patterns that an operator types.

use crate::output::shown;

/// Only warns, because a topic may contain a literal `*`.
pub(crate) fn warn_of_literal_wildcard(pattern: Option<&str>) {
    if let Some(pattern) = pattern
        && pattern.split('.').any(|token| token.len() > 1 && token.contains(['*', '>']))
    {
        tracing::warn!(
            "in {} a wildcard inside a token matches literally; write orders.* or orders.>",
            shown(pattern)
        );
    }
}
