//! What the tables of seen sets have in common in every database.

use std::time::Duration;

use sendoff_core::{Error, Result};

/// The table of programs in PHP, where they name no other.
pub(crate) const CLAIMS_TABLE: &str = "bq_idempotency";

/// A claim in a table `bq_idempotency`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimedClaim {
    pub(crate) id: String,
    /// In seconds since 1970: whoever steals it sets a later one.
    pub(crate) ends: i64,
}

/// The name of a table, as it stands in SQL without quotes: so do the family's other programs write it.
///
/// # Errors
/// [`sendoff_core::ErrorKind::Invalid`] for everything that has other characters than they allow.
pub(crate) fn table(name: &str) -> Result<&str> {
    let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let digit = name.starts_with(|c: char| c.is_ascii_digit());
    if (1..=63).contains(&name.len()) && !digit && name.chars().all(word) {
        return Ok(name);
    }
    Err(Error::invalid("naming a table of seen messages", "invalid table name")
        .subject(name.escape_debug().to_string())
        .advice("use up to 63 ASCII letters, digits and underscores, not starting with a digit"))
}

/// A time in whole seconds, the least that such a table can tell; never shorter than it was.
pub(crate) fn whole_seconds(ttl: Duration) -> i64 {
    let part = u64::from(ttl.subsec_nanos() > 0);
    // Far beyond every life, and far from where a sum of times overflows.
    i64::try_from(ttl.as_secs().saturating_add(part)).unwrap_or(i64::MAX).clamp(1, 1 << 40)
}

#[cfg(test)]
mod tests {
    use super::table;

    #[test]
    fn a_table_is_a_plain_name() {
        for good in ["bq_idempotency", "_a1", &"x".repeat(63)] {
            assert_eq!(table(good).unwrap(), good);
        }
        for bad in ["", "1a", "a b", "a;DROP TABLE b", "a.b", "\"a\"", "ä", &"x".repeat(64)] {
            assert!(table(bad).is_err(), "{bad}");
        }
    }
}
