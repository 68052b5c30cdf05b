//! Layouts: descriptions of existing outbox tables, from which the relay's SQL is generated.

use sendoff_core::store::Finding;
use sendoff_core::{Error, Message, Result};

use super::names::table_parts;
use super::time::TimeFormat;

/// How relays share a table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Sharing {
    /// One relay at a time, so rows are published in the table's order. PostgreSQL excludes the
    /// others with an advisory lock, SQLite with a lease.
    #[default]
    Alone,
    /// Rows are locked individually and published in no particular order. SQLite has no row locks,
    /// so there it behaves like [`Sharing::Alone`].
    Rows,
}

/// An external outbox table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) rules: Box<Rules>,
    pub(crate) sharing: Sharing,
    deletes_confirmed: bool,
    /// Whether it is accepted that the messages of a key have no order.
    pub(crate) is_unordered: bool,
    /// Whether rows without a source get the layout's name, which other tables have too.
    pub(crate) is_source_default: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    Messaging,
    BabelQueue,
    Mapped(Box<Mapping>),
}

impl Layout {
    /// Rows per claim, unless the relay's settings say otherwise.
    pub const DEFAULT_BATCH: usize = 1_000;

    /// Describes `messaging_outbox`: CloudEvents in binary mode, with `published_at` and quarantine
    /// columns. Decode its rows with `EventRows`.
    #[must_use]
    pub fn messaging() -> Self {
        Self::new("messaging".to_owned(), Kind::Messaging, Rules::default())
    }

    /// Describes `babelqueue_outbox`: envelopes with a status. Decode its rows with `EnvelopeRows`.
    #[must_use]
    pub fn babelqueue() -> Self {
        Self::new("babelqueue".to_owned(), Kind::BabelQueue, Rules::default())
    }

    /// Describes any table by a column mapping. Decode its rows with `MessageRows`.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if the mapping is incomplete or contradictory.
    pub fn mapped(name: impl Into<String>, mapping: Mapping) -> Result<Self> {
        Self::mapped_with(name, mapping, Rules::default())
    }

    /// Like [`Self::mapped`], for a table that takes more than column names to describe.
    ///
    /// # Errors
    /// As for [`Self::mapped`].
    pub fn mapped_with(name: impl Into<String>, mapping: Mapping, rules: Rules) -> Result<Self> {
        mapping.check(&rules)?;
        Ok(Self::new(name.into(), Kind::Mapped(Box::new(mapping)), rules))
    }

    fn new(name: String, kind: Kind, rules: Rules) -> Self {
        let rules = Box::new(rules);
        Self {
            name,
            kind,
            rules,
            sharing: Sharing::Alone,
            deletes_confirmed: false,
            is_unordered: false,
            is_source_default: false,
        }
    }

    /// Sets how relays share the table.
    #[must_use]
    pub fn with_sharing(mut self, sharing: Sharing) -> Self {
        self.sharing = sharing;
        self
    }

    /// Accepts that the messages of a key are published in any order. A table with a key needs this,
    /// or an order column.
    #[must_use]
    pub fn without_order(mut self) -> Self {
        self.is_unordered = true;
        self
    }

    /// Says that the reader gives rows without a source the layout's name, because nobody chose one.
    /// Such rows are published only if their ids are UUIDs.
    #[doc(hidden)]
    #[must_use]
    pub fn with_default_source(mut self) -> Self {
        self.is_source_default = true;
        self
    }

    /// Whether every row gets the default source, with the id from its column.
    pub(crate) fn has_only_default_source(&self) -> bool {
        self.is_source_default && !self.has_source() && self.kind != Kind::BabelQueue
    }

    /// Whether every row gets the default source, with the id from its envelope.
    pub(crate) fn has_envelopes_without_source(&self) -> bool {
        self.is_source_default && self.kind == Kind::BabelQueue
    }

    /// Whether another table's message could have the same source and id.
    pub(crate) fn is_ambiguous(&self, message: &Message) -> bool {
        self.is_source_default && message.source() == self.name && !is_uuid(message.id())
    }

    /// Confirms that published rows are to be deleted, as they are if no column marks them.
    /// Such a table is not relayed without this.
    #[must_use]
    pub fn with_deletes_confirmed(mut self) -> Self {
        self.deletes_confirmed = true;
        self
    }

    /// Reports that the relay deletes published rows, if no column marks them as published. The
    /// finding is a failure until [confirmed](Self::with_deletes_confirmed).
    #[must_use]
    pub fn deletion(&self) -> Option<Finding> {
        const CHECK: &str = "deletes";
        let Kind::Mapped(mapping) = &self.kind else { return None };
        if mapping.marks_published() || self.rules.on_published.is_some() {
            return None;
        }
        let found = format!(
            "no column marks rows as published, so relaying publishes every row of {}, including \
             old ones, and then deletes it",
            mapping.table
        );
        let next = "to keep the rows, set `published_at` or `status` in [layout]; to confirm the \
                    deletion, set `delete_published = true`";
        Some(match self.deletes_confirmed {
            true => Finding::ok(CHECK, found),
            false => Finding::failure(CHECK, found, next),
        })
    }

    /// Returns the layout's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the table's name.
    #[must_use]
    pub fn table(&self) -> &str {
        match &self.kind {
            Kind::Messaging => "messaging_outbox",
            Kind::BabelQueue => "babelqueue_outbox",
            Kind::Mapped(mapping) => &mapping.table,
        }
    }

    /// Returns the columns that a built-in layout needs besides those of its mapping.
    pub(crate) fn unmapped_columns(&self) -> &'static [&'static str] {
        match &self.kind {
            Kind::Messaging => &["id", "header", "created_at"],
            Kind::BabelQueue => &["created_at"],
            Kind::Mapped(_) => &[],
        }
    }

    /// Returns the column that orders rows.
    #[cfg(feature = "postgres")]
    pub(crate) fn order(&self) -> Option<&str> {
        match &self.kind {
            Kind::Messaging => Some("seq"),
            Kind::BabelQueue => Some("id"),
            Kind::Mapped(mapping) => mapping.order.as_deref(),
        }
    }

    /// Refuses what needs a query, since WAL mode sees only the values of inserted rows.
    #[cfg(feature = "postgres")]
    pub(crate) fn check_for_wal(&self) -> Result<()> {
        let Kind::Mapped(mapping) = &self.kind else { return Ok(()) };
        if self.rules.conditions().next().is_none()
            && !mapping.columns().any(super::names::is_expression)
        {
            return Ok(());
        }
        let detail =
            "WAL mode cannot apply expressions, `filter`, `pending`, `quarantined` or `due_at`";
        Err(Error::invalid(READING, detail).advice("remove them, or poll the table"))
    }

    /// Returns whether the table has a source column.
    pub(crate) fn has_source(&self) -> bool {
        match &self.kind {
            Kind::Messaging => true,
            Kind::BabelQueue => false,
            Kind::Mapped(mapping) => mapping.source.is_some(),
        }
    }

    /// Whether a row that can never be published holds back the later rows of its key. It does if
    /// keys have an order, unless the layout says to skip such rows.
    pub(crate) fn holds_keys(&self) -> bool {
        let Kind::Mapped(mapping) = &self.kind else { return false };
        let is_ordered = mapping.order.is_some() && self.sharing == Sharing::Alone;
        let skips = self.rules.skip_unpublishable && !self.has_quarantine();

        mapping.key.is_some() && is_ordered && !skips
    }

    /// Returns whether a column can mark a row as quarantined.
    #[must_use]
    pub fn has_quarantine(&self) -> bool {
        match &self.kind {
            Kind::Messaging | Kind::BabelQueue => true,
            Kind::Mapped(mapping) => mapping.has_quarantine() || self.rules.quarantined.is_some(),
        }
    }
}

const READING: &str = "reading a layout";

/// Accepts a UUID with or without hyphens, and as PostgreSQL prints one in a `bytea` column.
pub(crate) fn is_uuid(id: &str) -> bool {
    let mut digits = id.trim_start_matches("\\x").bytes().filter(|byte| *byte != b'-');

    digits.clone().count() == 32 && digits.all(|digit| digit.is_ascii_hexdigit())
}

/// What a [`Mapping`] cannot say about a table. SQL is in the database's own dialect, and the table
/// has the alias `t`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    /// A condition. Other rows are neither published, counted nor changed.
    pub filter: Option<String>,
    /// The condition for unpublished rows, instead of the one that the mapping implies.
    pub pending: Option<String>,
    /// The condition for quarantined rows, instead of the one that the mapping implies.
    pub quarantined: Option<String>,
    /// Columns, separated by commas, or an expression. A row waits until each is NULL or has passed.
    pub due_at: Option<String>,
    /// More assignments for a published row, which is then not deleted.
    pub on_published: Option<String>,
    /// More assignments for a row that failed and stays pending. They may use `:error`.
    pub on_failed: Option<String>,
    /// More assignments for a row that is quarantined. They may use `:error`.
    pub on_quarantined: Option<String>,
    /// More assignments for a row that is requeued.
    pub on_requeued: Option<String>,
    /// Whether to pass over a row that can never be published, if the table cannot record that.
    /// Otherwise it blocks the others.
    pub skip_unpublishable: bool,
    /// How to write times to columns of other types. By default, like the table's other times.
    pub time_format: Option<TimeFormat>,
    /// The zone of times that are stored without one: `UTC`, an offset such as `+02:00`, or a name.
    pub time_zone: Option<String>,
}

impl Rules {
    fn conditions(&self) -> impl Iterator<Item = &String> {
        [&self.filter, &self.pending, &self.quarantined, &self.due_at].into_iter().flatten()
    }

    /// Whether a condition seems to use this column.
    pub(crate) fn tests(&self, column: &str) -> bool {
        self.conditions().any(|sql| mentions(sql, column))
    }

    /// Whether `pending` does.
    pub(crate) fn pending_tests(&self, column: &str) -> bool {
        self.pending.as_ref().is_some_and(|sql| mentions(sql, column))
    }
}

fn mentions(sql: &str, column: &str) -> bool {
    let (sql, column) = (sql.to_lowercase(), column.to_lowercase());
    sql.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == column)
}

/// Maps a table's columns to message fields. `None` means that there is no such column.
///
/// A name may be in double quotes. Instead of a column, a part of the message may be an SQL
/// expression in parentheses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mapping {
    /// The table's name, as `schema.table` if it is not on the search path.
    pub table: String,
    /// The column that orders rows: an increasing number or timestamp, or several separated by
    /// commas. A table with a key needs one, or [`Layout::without_order`].
    pub order: Option<String>,
    /// The message's id: a unique number, text or UUID. It also identifies the row, unless only
    /// another key of the table has an index.
    pub id: String,
    /// The message's source.
    pub source: Option<String>,
    /// The message's topic, which is appended to `topic_prefix`.
    pub topic: Option<String>,
    /// The topic's prefix, or the whole topic if there is no topic column.
    pub topic_prefix: String,
    /// The message's key.
    pub key: Option<String>,
    /// The message's headers: a JSON object.
    pub headers: Option<String>,
    /// The event type, which becomes the header `eventType`.
    pub event_type: Option<String>,
    /// The message's body: text, JSON or bytes.
    pub body: String,
    /// The row's status: pending, published or failed, spelled as in `words`.
    pub status: Option<String>,
    /// The values of the `status` column.
    pub words: StatusWords,
    /// When the row was published. Without this or a status column, published rows are deleted.
    pub published_at: Option<String>,
    /// The number of failed publish attempts.
    pub attempts: Option<String>,
    /// The last publish error.
    pub last_error: Option<String>,
    /// When the last publish attempt failed.
    pub failed_at: Option<String>,
    /// When the row was quarantined as unpublishable.
    pub quarantined_at: Option<String>,
    /// Why the row was quarantined.
    pub quarantine_reason: Option<String>,
}

/// The values of a status column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusWords {
    /// The row is waiting to be published. `|` separates several values; requeuing sets the first.
    pub pending: String,
    /// The row was published.
    pub published: String,
    /// The row is quarantined because it can never be published. Empty if there is no such value.
    pub failed: String,
}

impl StatusWords {
    pub(crate) fn each_pending(&self) -> impl Iterator<Item = &str> {
        self.pending.split('|').map(str::trim)
    }
}

impl Default for StatusWords {
    fn default() -> Self {
        let [pending, published, failed] = ["pending", "published", "failed"].map(str::to_owned);
        Self { pending, published, failed }
    }
}

impl Mapping {
    /// Maps `outboxevent`, the table of Debezium's outbox event router: `id`, `aggregatetype`,
    /// `aggregateid`, `type` and `payload`. The topic is `outbox.event.` followed by the aggregate
    /// type, and the key is the aggregate id. Published rows are deleted, which needs
    /// [`Layout::with_deletes_confirmed`].
    #[must_use]
    pub fn debezium() -> Self {
        let some = |name: &str| Some(name.to_owned());
        Self {
            table: "outboxevent".to_owned(),
            id: "id".to_owned(),
            topic: some("aggregatetype"),
            topic_prefix: "outbox.event.".to_owned(),
            key: some("aggregateid"),
            event_type: some("type"),
            body: "payload".to_owned(),
            ..Self::default()
        }
    }

    fn marks_published(&self) -> bool {
        self.status.is_some() || self.published_at.is_some()
    }

    fn has_quarantine(&self) -> bool {
        (self.status.is_some() && !self.words.failed.is_empty())
            || self.quarantined_at.is_some()
            || self.quarantine_reason.is_some()
    }

    /// Returns the settings that name one column or expression.
    pub(crate) fn columns(&self) -> impl Iterator<Item = &str> {
        let optional = [
            &self.source,
            &self.topic,
            &self.key,
            &self.headers,
            &self.event_type,
            &self.status,
            &self.published_at,
            &self.attempts,
            &self.last_error,
            &self.failed_at,
            &self.quarantined_at,
            &self.quarantine_reason,
        ];
        [&self.id, &self.body].into_iter().chain(optional.into_iter().flatten()).map(String::as_str)
    }

    fn check(&self, rules: &Rules) -> Result<()> {
        let mut faults: Vec<String> = Vec::new();
        for (what, value) in [("table", &self.table), ("id", &self.id), ("body", &self.body)] {
            if value.is_empty() {
                faults.push(format!("{what} is not set"));
            }
        }
        if self.topic.is_none() && self.topic_prefix.is_empty() {
            faults.push("neither a topic column nor a fixed topic is set".to_owned());
        }
        if self.columns().chain([self.table.as_str()]).any(|name| name.contains('\0')) {
            faults.push("a name contains a NUL character".to_owned());
        }
        let parts = table_parts(&self.table);
        if parts.len() > 2 || (parts.iter().any(String::is_empty) && !self.table.is_empty()) {
            let fault = "the table is written table or schema.table; quote a name that has a dot";
            faults.push(fault.to_owned());
        }
        if rules.on_published.is_some() && rules.pending.is_none() && !self.marks_published() {
            faults
                .push("on_published needs `pending`, to tell which rows it has marked".to_owned());
        }
        if rules.on_quarantined.is_some() && rules.quarantined.is_none() && !self.has_quarantine() {
            faults.push("on_quarantined needs `quarantined`, to find those rows".to_owned());
        }
        let StatusWords { published, failed, .. } = &self.words;
        let is_taken = |word: &str| word == published || word == failed;
        if self.status.is_some() && self.words.each_pending().any(is_taken) {
            faults.push("pending has the same value as another status".to_owned());
        }
        if self.status.is_some() && published == failed {
            // Discarding quarantined rows would also delete published ones.
            faults.push("the values for published and failed are the same".to_owned());
        }
        if faults.is_empty() {
            return Ok(());
        }
        Err(Error::invalid(READING, faults.join("; ")).advice("see the layout reference"))
    }
}

#[cfg(test)]
mod tests {
    use super::{Layout, Mapping, StatusWords};

    #[test]
    fn an_incomplete_mapping_reports_everything_that_is_missing() {
        let error = Layout::mapped("x", Mapping::default()).unwrap_err().to_string();
        for part in ["table is not set", "id is not set", "body is not set", "topic"] {
            assert!(error.contains(part), "{part}: {error}");
        }
        let words = StatusWords { failed: "pending".to_owned(), ..StatusWords::default() };
        let status = Some("state".to_owned());
        let same = StatusWords { failed: "published".to_owned(), ..StatusWords::default() };
        let same = Mapping { words: same, status: status.clone(), ..Mapping::debezium() };
        let error = Layout::mapped("x", same).unwrap_err().to_string();
        assert!(error.contains("published and failed are the same"), "{error}");
        let broken = Mapping { words, status, table: "a.b.c".to_owned(), ..Mapping::debezium() };
        let error = Layout::mapped("x", broken).unwrap_err().to_string();
        assert!(error.contains("schema.table") && error.contains("another status"), "{error}");
        assert!(Layout::mapped("debezium", Mapping::debezium()).is_ok());
    }
}
