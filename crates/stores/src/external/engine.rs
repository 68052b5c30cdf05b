//! Engines: outboxes defined by the user's own SQL.
//!
//! An [`Engine`] is a set of statements with named parameters. It is validated when a store is
//! created from it, and all problems are reported at once.

use sendoff_core::{Error, Result};

use super::named_sql::NamedSql;
use crate::sql::dialect::Dialect;

/// The SQL statements for an outbox in your own table.
///
/// Parameters are named, as in `:seq`. Each statement must take exactly those listed for it.
/// Otherwise creating a store (`PostgresEngine`, `SqliteEngine`) fails with one error that lists
/// every invalid statement and parameter.
///
/// ```
/// use sendoff_stores::Engine;
/// let engine = Engine {
///     emit: "INSERT INTO events (source, id, header, data) VALUES (:source, :id, :header::jsonb, :data)".into(),
///     claim_row: "SELECT seq, header, data FROM events WHERE published_at IS NULL AND failed IS NULL \
///                 ORDER BY seq LIMIT 1 FOR UPDATE SKIP LOCKED".into(),
///     mark_published: "UPDATE events SET published_at = now() WHERE seq = :seq".into(),
///     quarantine: "UPDATE events SET failed = :reason WHERE seq = :seq".into(),
///     ..Engine::named("events")
/// };
/// # drop(engine);
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Engine {
    /// The name used in errors, and for the lease shared by relays of one SQLite file.
    pub name: String,
    /// Inserts one event. Takes `source`, `id`, `header` (a JSON object of string arrays) and
    /// `data`. It must fail for a duplicate source and id.
    pub emit: String,
    /// Returns the oldest row that is neither published nor quarantined, if any. If the database
    /// has row locks, it locks that row and skips locked ones. The column `seq` (a number, text or
    /// UUID) identifies the row, an optional column `attempts` counts failures, and the row reader
    /// decodes the others.
    ///
    /// Without parameters it returns one row. To return a batch, take `rows_max` and optionally
    /// `bytes_max`.
    #[doc(alias = "ClaimRow")]
    pub claim_row: String,
    /// Marks a row as published. Takes `seq`, and must change exactly one row.
    pub mark_published: String,
    /// Quarantines a row, so that `claim_row` skips it. Takes `seq` and a human-readable `reason`,
    /// and must change exactly one row.
    pub quarantine: String,
    /// Records a failed publish. Takes `seq` and `error`. If `None`, failures are not recorded.
    pub mark_failed: Option<String>,
    /// Counts rows, and takes no parameters. Returns the column `pending`, and optionally
    /// `quarantined` and `oldest_due_ms`, the age of the oldest pending row in milliseconds. Only
    /// `run_until_drained`, alerts, `status` and `doctor` need it.
    pub count: Option<String>,
}

impl Engine {
    /// Returns an engine with this name and no statements.
    #[must_use]
    pub fn named(name: impl Into<String>) -> Self {
        Self { name: name.into(), ..Self::default() }
    }
}

/// The parsed statements of an engine or a layout.
#[derive(Debug, Clone)]
pub(crate) struct Statements {
    pub(crate) name: String,
    pub(crate) emit: Option<NamedSql>,
    pub(crate) claim: NamedSql,
    pub(crate) published: NamedSql,
    /// Like `published`, with an array as `seq`.
    #[cfg_attr(not(feature = "postgres"), allow(dead_code, reason = "SQLite has no arrays"))]
    pub(crate) published_many: Option<NamedSql>,
    pub(crate) quarantine: Option<NamedSql>,
    pub(crate) failed: Option<NamedSql>,
    pub(crate) count: Option<NamedSql>,
}

/// Unparsed statements. `None` marks one that is not needed.
pub(crate) struct Texts<'a> {
    pub(crate) name: &'a str,
    pub(crate) is_layout: bool,
    pub(crate) emit: Option<&'a str>,
    pub(crate) claim: &'a str,
    pub(crate) published: &'a str,
    pub(crate) published_many: Option<&'a str>,
    pub(crate) quarantine: Option<&'a str>,
    pub(crate) failed: Option<&'a str>,
    pub(crate) count: Option<&'a str>,
}

impl Engine {
    pub(crate) fn texts(&self) -> Texts<'_> {
        Texts {
            name: &self.name,
            is_layout: false,
            emit: Some(&self.emit),
            claim: &self.claim_row,
            published: &self.mark_published,
            published_many: None,
            quarantine: Some(&self.quarantine),
            failed: self.mark_failed.as_deref(),
            count: self.count.as_deref(),
        }
    }
}

/// A statement's required (`wanted`) and optional (`allowed`) parameters.
struct Signature {
    field: &'static str,
    required: &'static [&'static str],
    optional: &'static [&'static str],
}

const EMIT: Signature =
    Signature { field: "emit", required: &["source", "id", "header", "data"], optional: &[] };
const CLAIM: Signature =
    Signature { field: "claim_row", required: &[], optional: &["rows_max", "bytes_max"] };
const PUBLISHED: Signature =
    Signature { field: "mark_published", required: &["seq"], optional: &[] };
const QUARANTINE: Signature =
    Signature { field: "quarantine", required: &["seq", "reason"], optional: &[] };
/// A layout's settings call the reason `error`, as for any failure. `hold` is appended to it.
const LAYOUT_QUARANTINE: Signature =
    Signature { required: &["seq", "error"], optional: &["hold"], ..QUARANTINE };
const FAILED: Signature =
    Signature { field: "mark_failed", required: &["seq", "error"], optional: &[] };
const COUNT: Signature = Signature { field: "count", required: &[], optional: &[] };

impl Statements {
    /// Parses and validates all statements.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] lists every missing or malformed statement, and every
    /// missing or unknown parameter.
    pub(crate) fn check(texts: &Texts<'_>, dialect: Dialect) -> Result<Self> {
        let mut faults = Vec::new();
        let mut read = |signature: &Signature, text: Option<&str>| {
            text.and_then(|text| statement(signature, text, dialect, &mut faults))
        };
        let emit = read(&EMIT, texts.emit);
        let claim = read(&CLAIM, Some(texts.claim));
        let published = read(&PUBLISHED, Some(texts.published));
        let published_many = read(&PUBLISHED, texts.published_many);
        let signature = if texts.is_layout { &LAYOUT_QUARANTINE } else { &QUARANTINE };
        let quarantine = read(signature, texts.quarantine);
        let failed = read(&FAILED, texts.failed);
        let count = read(&COUNT, texts.count);
        if texts.name.is_empty() {
            faults.push("it has no name".to_owned());
        }
        let (Some(claim), Some(published), true) = (claim, published, faults.is_empty()) else {
            let advice = match texts.is_layout {
                true => "check the SQL in [layout]",
                false => "parameters are written :name; see the documentation of Engine",
            };
            return Err(Error::invalid("checking an engine's statements", faults.join("; "))
                .subject(texts.name)
                .advice(advice));
        };
        Ok(Self {
            name: texts.name.to_owned(),
            emit,
            claim,
            published,
            published_many,
            quarantine,
            failed,
            count,
        })
    }

    /// Returns the statements with their field names.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&'static str, &NamedSql)> {
        [
            ("emit", self.emit.as_ref()),
            ("claim_row", Some(&self.claim)),
            ("mark_published", Some(&self.published)),
            ("quarantine", self.quarantine.as_ref()),
            ("mark_failed", self.failed.as_ref()),
            ("count", self.count.as_ref()),
        ]
        .into_iter()
        .filter_map(|(field, statement)| Some((field, statement?)))
    }
}

fn statement(
    signature: &Signature,
    text: &str,
    dialect: Dialect,
    faults: &mut Vec<String>,
) -> Option<NamedSql> {
    let field = signature.field;
    if text.trim().is_empty() {
        faults.push(format!("{field} is not defined"));
        return None;
    }
    let read = match NamedSql::parse(text, dialect) {
        Ok(read) => read,
        Err(why) => {
            faults.push(format!("{field}: {why}"));
            return None;
        }
    };
    let missing: Vec<&str> =
        signature.required.iter().copied().filter(|name| !read.takes(name)).collect();
    let known =
        |name: &str| signature.required.contains(&name) || signature.optional.contains(&name);
    let unknown: Vec<&str> =
        read.names.iter().map(String::as_str).filter(|name| !known(name)).collect();
    if missing.is_empty() && unknown.is_empty() {
        return Some(read);
    }
    let mut fault = format!(
        "{field} takes [{}], want [{}]",
        read.names.join(", "),
        signature.required.join(", ")
    );
    if !missing.is_empty() {
        fault.push_str(&format!(" (it lacks {})", missing.join(", ")));
    }
    if !unknown.is_empty() {
        fault.push_str(&format!(" (unknown: {})", unknown.join(", ")));
    }
    faults.push(fault);
    None
}

#[cfg(test)]
mod tests {
    use super::{Engine, Statements};
    use crate::sql::dialect::Dialect;

    fn whole() -> Engine {
        Engine {
            emit: "INSERT INTO t VALUES (:source, :id, :header, :data)".into(),
            claim_row: "SELECT seq, header, data FROM t".into(),
            mark_published: "DELETE FROM t WHERE seq = :seq".into(),
            quarantine: "UPDATE t SET why = :reason WHERE seq = :seq".into(),
            ..Engine::named("t")
        }
    }

    #[test]
    fn reports_all_missing_statements_and_wrong_parameters_in_one_error() {
        let engine = Engine {
            emit: " ".into(),
            claim_row: "SELECT 1 LIMIT :limit".into(),
            mark_published: "DELETE FROM t WHERE seq = :id".into(),
            quarantine: "UPDATE t SET why = 'never'".into(),
            mark_failed: Some("UPDATE t SET why = ':error".into()),
            ..Engine::named("t")
        };
        let error = Statements::check(&engine.texts(), Dialect::Postgres).unwrap_err();
        let text = error.to_string();
        for part in [
            "emit is not defined",
            "claim_row takes [limit], want [] (unknown: limit)",
            "mark_published takes [id], want [seq] (it lacks seq) (unknown: id)",
            "quarantine takes [], want [seq, reason] (it lacks seq, reason)",
            "mark_failed: unterminated quote",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        let nothing = Statements::check(&Engine::default().texts(), Dialect::Sqlite).unwrap_err();
        assert_eq!(nothing.to_string().matches("is not defined").count(), 4, "{nothing}");
    }

    #[test]
    fn accepts_a_complete_engine_with_optional_claim_limits() {
        let engine = Engine {
            claim_row: "SELECT seq FROM t LIMIT :rows_max".into(),
            count: Some("SELECT count(*) AS pending FROM t".into()),
            ..whole()
        };
        for engine in [whole(), engine] {
            let read = Statements::check(&engine.texts(), Dialect::Sqlite).unwrap();
            assert_eq!(read.all().count(), 4 + usize::from(engine.count.is_some()));
        }
    }
}
