//! How a failed publish is recorded. Publicly exported from `store`.

/// Why a message is quarantined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum QuarantineReason {
    /// The row cannot be decoded.
    Undecodable,
    /// The publisher rejected it permanently.
    Permanent,
    /// It exceeds the publisher's size limit.
    TooLarge,
    /// It reached the attempt limit.
    Attempts,
    /// No route matches its topic.
    NoRoute,
}

impl QuarantineReason {
    /// The stored form of the reason.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Undecodable => "undecodable",
            Self::Permanent => "permanent",
            Self::TooLarge => "too_large",
            Self::Attempts => "attempts",
            Self::NoRoute => "no_route",
        }
    }

    /// Parses the stored form; `None` if it is unknown.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        [Self::Undecodable, Self::Permanent, Self::TooLarge, Self::Attempts, Self::NoRoute]
            .into_iter()
            .find(|reason| reason.as_str() == word)
    }
}

/// Maximum characters of error text stored with a row.
pub const ERROR_CHARS_MAX: usize = 500;

/// Sanitises error text for storage and display: one line, no control characters, no credentials in
/// URLs, at most [`ERROR_CHARS_MAX`] characters.
///
/// ```
/// use sendoff_core::store::clean_error;
/// assert_eq!(clean_error("no\0 route to nats://me:secret@host"), "no route to nats://***@host");
/// ```
#[must_use]
pub fn clean_error(text: &str) -> String {
    let spaced: String = text
        .chars()
        .filter_map(|c| match c {
            '\n' | '\r' | '\t' => Some(' '),
            c if c.is_control() => None,
            c => Some(c),
        })
        .collect();
    without_credentials(&spaced).chars().take(ERROR_CHARS_MAX).collect()
}

pub(super) fn without_credentials(mut rest: &str) -> String {
    let mut clean = String::with_capacity(rest.len());
    while let Some(at) = rest.find("://") {
        let (before, after) = rest.split_at(at + 3);
        clean.push_str(before);
        let authority_len =
            after.find(|c: char| c == '/' || c.is_whitespace()).unwrap_or(after.len());
        rest = after;
        if let Some(end) = after[..authority_len].rfind('@') {
            clean.push_str("***");
            rest = &after[end..];
        }
    }
    clean + rest
}
