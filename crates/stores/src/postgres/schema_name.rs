//! The name of the outbox's schema, and its substitution into SQL.
//!
//! All SQL in this store, including migrations, is written for the schema `sendoff`.
//! [`SchemaName::sql`] substitutes another quoted name when a statement is prepared or sent. So the
//! source shows the SQL as it usually runs, and migrations have the same checksum everywhere.
//!
//! `search_path` would allow object hijacking, and does not survive transaction pooling.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use sendoff_core::{Error, Result};

/// The default schema, and the placeholder for the schema in all SQL.
const DEFAULT: &str = "sendoff";
/// PostgreSQL truncates names to 63 bytes, and the wake-up channel adds a 7-byte suffix.
const BYTES_MAX: usize = 56;
/// Functions whose string argument is an object name. All other strings are values.
const NAME_FUNCTIONS: [&str; 5] =
    ["to_regclass(", "to_regnamespace(", "to_regproc(", "to_regrole(", "nextval("];

/// The name of the outbox's schema, `sendoff` by default.
///
/// Outboxes in different schemas share nothing: each has its own tables, lanes, functions and
/// wake-ups.
///
/// ```
/// use sendoff_stores::postgres::SchemaName;
/// assert_eq!(SchemaName::default().as_str(), "sendoff");
/// assert_eq!(SchemaName::new("Shop 2").unwrap().as_str(), "Shop 2");
/// assert!(SchemaName::new("pg_mine").is_err());
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SchemaName(Option<Arc<Name>>);

/// The schema `sendoff`.
pub(super) static DEFAULT_SCHEMA: SchemaName = SchemaName(None);

#[derive(Debug, PartialEq, Eq)]
struct Name {
    plain: String,
    quoted: String,
}

impl fmt::Display for SchemaName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl SchemaName {
    /// Takes the name as it appears in the catalog. Case, spaces and double quotes are preserved.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if the name is empty, exceeds 56 bytes, begins with
    /// `pg_`, or contains a control character, `'`, `\`, `$` or `%`.
    pub fn new(name: impl Into<String>) -> Result<Self> {
        let name = name.into();
        let quoted = quoted_name("checking a schema name", &name, BYTES_MAX)?;
        if name == DEFAULT {
            return Ok(Self::default());
        }
        Ok(Self(Some(Arc::new(Name { plain: name, quoted }))))
    }

    /// Returns the unquoted name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.as_ref().map_or(DEFAULT, |name| &name.plain)
    }

    /// Returns the name as an SQL identifier.
    #[must_use]
    pub fn quoted(&self) -> &str {
        self.0.as_ref().map_or(DEFAULT, |name| &name.quoted)
    }

    /// Rewrites a statement written for `sendoff` to use this schema.
    pub(super) fn sql(&self, template: &'static str) -> Cow<'static, str> {
        match &self.0 {
            None => Cow::Borrowed(template),
            Some(name) => Cow::Owned(put(template, &[(DEFAULT, &name.quoted)])),
        }
    }

    /// Like `sql`, for a statement built at run time.
    pub(super) fn sql_of(&self, template: String) -> String {
        match &self.0 {
            None => template,
            Some(name) => put(&template, &[(DEFAULT, &name.quoted)]),
        }
    }

    /// Returns the quoted name of the wake-up channel.
    pub(super) fn channel(&self) -> String {
        quoted(&format!("{}_outbox", self.as_str()))
    }

    /// Returns a per-schema advisory lock key, so that schemas do not block each other.
    pub(super) fn lock(&self, key: i64) -> i64 {
        // FNV-1a, because the hash must be stable across releases.
        let hash = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        match &self.0 {
            None => key,
            Some(name) => {
                let hash = name.plain.bytes().fold(0xcbf2_9ce4_8422_2325, hash);
                key ^ i64::from_ne_bytes(hash.to_ne_bytes())
            }
        }
    }
}

/// Quotes a name. Rejects one that would be unsafe in a statement, a string literal, a function
/// body or a `RAISE` format.
pub(super) fn quoted_name(operation: &'static str, name: &str, bytes_max: usize) -> Result<String> {
    let refuse = |what: String| {
        let subject = format!("`{}`", name.escape_debug());
        Err(Error::invalid(operation, what).subject(subject).advice("choose another name"))
    };
    if name.is_empty() {
        return refuse("it is empty".to_owned());
    }
    if name.len() > bytes_max {
        return refuse(format!("it has {} bytes, the limit is {bytes_max}", name.len()));
    }
    if name.starts_with("pg_") {
        return refuse("names that begin with pg_ are reserved by PostgreSQL".to_owned());
    }
    if name.chars().any(|c| c.is_control() || "'\\$%".contains(c)) {
        return refuse("it must not contain a control character, ', \\, $ or %".to_owned());
    }
    Ok(quoted(name))
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Replaces placeholders, which all begin with `sendoff`, with quoted names.
///
/// Only whole words are replaced. Topics (`$sendoff.barrier`) and the start of string values
/// (`'sendoff.barrier'`) are left alone.
pub(super) fn put(template: &str, names: &[(&str, &str)]) -> String {
    let of_word = |c: char| c.is_alphanumeric() || c == '_';
    let of_other = |c: char| of_word(c) || "$-\"".contains(c);
    let mut put = String::with_capacity(template.len() + 64);
    let mut rest = template;
    while let Some(at) = rest.find(DEFAULT) {
        put.push_str(&rest[..at]);
        rest = &rest[at..];
        let (word, after) = rest.split_at(rest.find(|c| !of_word(c)).unwrap_or(rest.len()));
        let is_part = put.chars().next_back().is_some_and(of_other) || after.starts_with(of_other);
        let is_value = put
            .strip_suffix('\'')
            .is_some_and(|before| !NAME_FUNCTIONS.iter().any(|taker| before.ends_with(taker)));
        let name = names.iter().find(|(name, _)| *name == word);
        match name {
            Some((_, name)) if !is_part && !is_value => put.push_str(name),
            _ => put.push_str(word),
        }
        rest = after;
    }
    put.push_str(rest);
    put
}

#[cfg(test)]
mod tests {
    use super::{SchemaName, put};

    #[test]
    fn replaces_the_schema_only_in_identifiers() {
        for (template, expected) in [
            ("SELECT sendoff.f(o) FROM sendoff.outbox o", "SELECT \"x\".f(o) FROM \"x\".outbox o"),
            ("DECLARE b sendoff.barrier;", "DECLARE b \"x\".barrier;"),
            ("CREATE SCHEMA sendoff;", "CREATE SCHEMA \"x\";"),
            ("to_regclass('sendoff.lane')", "to_regclass('\"x\".lane')"),
            ("to_regnamespace('sendoff')", "to_regnamespace('\"x\"')"),
            ("to_regproc('sendoff.f')", "to_regproc('\"x\".f')"),
            ("nextval('sendoff.s')", "nextval('\"x\".s')"),
            ("k.source = 'sendoff.barrier'", "k.source = 'sendoff.barrier'"),
            ("'sendoff-barrier', sendoff_outbox", "'sendoff-barrier', sendoff_outbox"),
            ("starts_with(t, '$sendoff.')", "starts_with(t, '$sendoff.')"),
            ("no name at all", "no name at all"),
        ] {
            assert_eq!(put(template, &[("sendoff", "\"x\"")]), expected);
        }
    }

    #[test]
    fn a_name_containing_a_placeholder_is_inserted_verbatim() {
        let names = [("sendoff", "\"a sendoff_relay\""), ("sendoff_relay", "\"sendoff\"")];
        let put = put("GRANT USAGE ON SCHEMA sendoff TO sendoff_relay", &names);
        assert_eq!(put, "GRANT USAGE ON SCHEMA \"a sendoff_relay\" TO \"sendoff\"");
    }

    #[test]
    fn refuses_names_that_could_escape_quoting() {
        let long = "x".repeat(57);
        for name in ["", "pg_x", "a'b", "a\\b", "a$$b", "100%", "a\nb", "a\0b", long.as_str()] {
            let error = SchemaName::new(name).unwrap_err();
            assert_eq!(error.kind(), sendoff_core::ErrorKind::Invalid, "{name:?}");
        }
        for name in ["sendoff", "Übel \"x\"", "a.b", "select", "--", ";"] {
            assert_eq!(SchemaName::new(name).unwrap().as_str(), name);
        }
    }

    #[test]
    fn the_default_schema_is_unchanged() {
        let usual = SchemaName::new("sendoff").unwrap();
        assert_eq!(usual, SchemaName::default());
        assert_eq!(usual.channel(), "\"sendoff_outbox\"");
        assert_eq!(usual.lock(7), 7);
        assert_eq!(usual.sql("SELECT sendoff.f()"), "SELECT sendoff.f()");
        let other = SchemaName::new("Übel \"x\"").unwrap();
        assert_eq!(other.channel(), "\"Übel \"\"x\"\"_outbox\"");
        assert_eq!(other.quoted(), "\"Übel \"\"x\"\"\"");
        assert_ne!(other.lock(7), SchemaName::new("y").unwrap().lock(7));
    }
}
