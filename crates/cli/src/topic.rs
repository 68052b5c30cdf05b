//! Checks the topic patterns that an operator types.

use sendoff_core::Result;
use sendoff_core::message::TopicPattern;

/// The search itself would take `orders*` literally, because the console links to any topic.
pub(crate) fn check(pattern: Option<&str>) -> Result<()> {
    pattern.map(str::parse::<TopicPattern>).transpose().map(drop)
}
