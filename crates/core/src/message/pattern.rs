//! Topic patterns, which select messages for routes and overrides.

use std::fmt;
use std::str::FromStr;

use super::limits::Limits;
use crate::error::{Error, Result};

/// A topic pattern made of dot-separated tokens, like a NATS subject.
///
/// `*` matches one token and a final `>` matches one or more. Other tokens match literally, so a
/// plain topic is also a pattern. What only looks like a wildcard, as in `orders*` or `orders.#`, is refused.
///
/// ```
/// use sendoff_core::message::TopicPattern;
/// let placed: TopicPattern = "orders.*.placed".parse()?;
/// assert!(placed.matches("orders.eu.placed"));
/// assert!(!placed.matches("orders.eu.north.placed"));
/// let orders: TopicPattern = "orders.>".parse()?;
/// assert!(orders.matches("orders.eu.north.placed"));
/// assert!(!orders.matches("orders"));
/// # Ok::<(), sendoff_core::Error>(())
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct TopicPattern(Box<str>);

impl TopicPattern {
    /// Returns the pattern that matches every topic.
    #[must_use]
    pub fn any() -> Self {
        Self(">".into())
    }

    /// The pattern as it was written.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Like [`str::parse`], but what only looks like a wildcard matches literally. It is for stored
    /// patterns, and for a search that may name any topic.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] if the pattern is empty, exceeds the topic size limit, or has
    /// a `>` before its end.
    #[doc(hidden)]
    pub fn lenient(text: &str) -> Result<Self> {
        if text.is_empty() || text.len() > Limits::NAME_BYTES_MAX {
            return Err(refusal(text, "it must be 1 to 255 bytes long"));
        }

        let before = text.strip_suffix(".>").or_else(|| text.strip_suffix('>')).unwrap_or(text);
        if before.split('.').any(|token| token == ">") {
            return Err(refusal(text, "`>` matches all remaining tokens and must come last"));
        }
        Ok(Self(text.into()))
    }

    /// The first token that only looks like a wildcard, as in `orders*` or `orders.#`.
    #[doc(hidden)]
    #[must_use]
    pub fn false_wildcard(&self) -> Option<&str> {
        self.0.split('.').find(|token| match *token {
            "*" | ">" => false,
            _ => *token == "+" || token.contains(['*', '>']) || token.ends_with(['#', '%']),
        })
    }

    /// Returns whether `topic` matches.
    #[must_use]
    pub fn matches(&self, topic: &str) -> bool {
        let mut tokens = topic.split('.');
        for wanted in self.0.split('.') {
            match (wanted, tokens.next()) {
                (">", Some(_)) => return true,
                ("*", Some(_)) => {}
                (wanted, Some(token)) if wanted == token => {}
                _ => return false,
            }
        }
        tokens.next().is_none()
    }
}

impl FromStr for TopicPattern {
    type Err = Error;

    /// # Errors
    /// [`crate::ErrorKind::Invalid`] if the pattern is empty, exceeds the topic size limit, has
    /// a `>` before its end, or has what only looks like a wildcard.
    fn from_str(text: &str) -> Result<Self> {
        let pattern = Self::lenient(text)?;
        match pattern.false_wildcard() {
            Some(token) => Err(refusal(text, format!("`{token}` is not a wildcard"))),
            None => Ok(pattern),
        }
    }
}

fn refusal(text: &str, why: impl Into<String>) -> Error {
    Error::invalid("reading a topic pattern", why)
        .subject(format!("`{text}`"))
        .advice("write orders.* for one more token, or orders.> for one or more")
}

impl fmt::Display for TopicPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for TopicPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicPattern({:?})", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::TopicPattern;

    fn matches(pattern: &str, topic: &str) -> bool {
        pattern.parse::<TopicPattern>().unwrap().matches(topic)
    }

    #[test]
    fn a_literal_pattern_matches_only_its_topic() {
        assert!(matches("orders.placed", "orders.placed"));
        assert!(!matches("orders.placed", "orders.placed.eu"));
        assert!(!matches("orders.placed", "orders"));
        assert!(!matches("orders.placed", "Orders.placed"));
    }

    #[test]
    fn wildcards_stand_for_whole_tokens() {
        assert!(matches("*.placed", "orders.placed"));
        assert!(matches("*", "orders"));
        assert!(matches("*.placed", ".placed"));
        assert!(matches("orders.>", "orders.eu"));
        assert!(matches(">", "a") && matches(">", "a.b.c") && matches(">", "x y"));
        assert!(!matches("orders.>", "orders"));
        assert_eq!(TopicPattern::any(), ">".parse().unwrap());
    }

    #[test]
    fn what_only_looks_like_a_wildcard_is_refused_unless_it_is_stored() {
        for text in ["orders*", "orders.#", "#", "orders.**", "orders>", "orders.+.paid", "orders%"]
        {
            assert!(text.parse::<TopicPattern>().is_err(), "{text}");
            assert!(TopicPattern::lenient(text).unwrap().matches(text), "{text}");
        }
        for text in ["chat.#general", "c++", "50%off"] {
            assert!(matches(text, text), "{text}");
        }
    }

    #[test]
    fn invalid_patterns_are_refused() {
        for text in ["", "a.>.b", ">.a", &"x".repeat(256)] {
            assert!(text.parse::<TopicPattern>().is_err(), "{text}");
        }
    }
}
