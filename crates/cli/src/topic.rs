//! Checks the topic patterns that an operator types.

use sendoff::Result;
use sendoff::message::TopicPattern;

/// The search itself would take `orders*` literally, because the console links to any topic.
pub(crate) fn check(pattern: Option<&str>) -> Result<()> {
    pattern.map(str::parse::<TopicPattern>).transpose().map(drop)
}
