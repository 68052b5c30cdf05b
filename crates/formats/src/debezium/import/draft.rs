//! An import in progress, and its result.

use indexmap::IndexMap;
use serde::Serialize;

use super::properties::Properties;

/// The equivalent of a connector. It contains no password.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Import {
    /// Keys and values of `sendoff.toml`.
    pub settings: Vec<(&'static str, String)>,
    /// What the operator has to do or know.
    pub notes: Vec<String>,
    /// Options that have no effect on the records.
    pub ignored: Vec<String>,
}

impl Import {
    /// The text of `sendoff.toml`, with the notes as comments.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let ignored = self.ignored.iter().map(|name| format!("Not needed: {name}"));
        let comments = self.notes.iter().cloned().chain(ignored);
        let comments = comments.map(|note| format!("# {}\n", sendoff_core::text::escape(&note)));
        let mut tables = IndexMap::from([("", comments.collect::<String>())]);
        for (key, value) in &self.settings {
            let (table, name) = key.split_once('.').unwrap_or(("", key));
            // A JSON string is also a TOML string.
            let line = format!("{name} = {}\n", serde_json::Value::from(value.as_str()));
            tables.entry(table).or_insert_with(|| format!("\n[{table}]\n")).push_str(&line);
        }
        tables.into_values().collect()
    }
}

/// An option that prevents the import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Unsupported {
    /// The option's name.
    pub option: String,
    /// Why, and what to do.
    pub reason: String,
}

pub(super) struct Draft {
    pub(super) connector: Properties,
    pub(super) worker: Properties,
    import: Import,
    unsupported: Vec<Unsupported>,
}

impl Draft {
    pub(super) fn new(connector: Properties, worker: Properties) -> Self {
        Self { connector, worker, import: Import::default(), unsupported: Vec::new() }
    }

    /// Removes a connector option whose value has to be known.
    pub(super) fn take(&mut self, option: &str) -> Option<String> {
        let value = self.connector.0.remove(option)?;
        if is_placeholder(&value) {
            self.refuse(option, "comes from a config provider: write its value");
        }
        Some(value)
    }

    pub(super) fn set(&mut self, key: &'static str, value: impl Into<String>) {
        self.import.settings.push((key, value.into()));
    }

    pub(super) fn setting(&self, key: &str) -> Option<&str> {
        self.import.settings.iter().find(|(name, _)| *name == key).map(|(_, text)| text.as_str())
    }

    pub(super) fn note(&mut self, note: impl Into<String>) {
        self.import.notes.push(note.into());
    }

    pub(super) fn ignore(&mut self, option: String) {
        self.import.ignored.push(option);
    }

    pub(super) fn refuse(&mut self, option: &str, reason: &str) {
        self.unsupported.push(Unsupported { option: option.to_owned(), reason: reason.to_owned() });
    }

    pub(super) fn finish(mut self) -> Result<Import, Vec<Unsupported>> {
        self.unsupported.sort_by(|a, b| a.option.cmp(&b.option));
        self.unsupported.dedup_by(|a, b| a.option == b.option);
        if self.unsupported.is_empty() { Ok(self.import) } else { Err(self.unsupported) }
    }
}

pub(super) const UNKNOWN: &str =
    "has no equivalent; remove it if your consumers do not depend on it";

/// Whether a value contains `${provider:key}`.
fn is_placeholder(value: &str) -> bool {
    let mut inner = value.split("${").skip(1).filter_map(|rest| rest.split_once('}'));
    inner.any(|(name, _)| name.contains(':'))
}
