//! Rows of external tables, and their conversion to messages.
//!
//! A store that claims with user-supplied statements returns each row as a [`ExternalRow`]. A
//! [`ReadRow`] maps the columns of one kind of table to a message.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::value::RawValue;

use crate::message::{Headers, Message, StoredMessage};

/// One value of a row.
#[derive(Clone, PartialEq, Eq)]
pub enum Cell {
    /// SQL `NULL`.
    Null,
    /// An integer.
    Integer(i64),
    /// Text, or the database's text form of a UUID, JSON or enum value.
    Text(String),
    /// Bytes.
    Bytes(Bytes),
}

impl fmt::Debug for Cell {
    /// Prints only the kind, to keep values out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())
    }
}

impl Cell {
    fn kind(&self) -> &'static str {
        match self {
            Self::Null => "nothing",
            Self::Integer(_) => "a number",
            Self::Text(_) => "text",
            Self::Bytes(_) => "bytes",
        }
    }
}

/// The required type of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnKind {
    /// Integers.
    Integer,
    /// Text, or a type that the database renders as text.
    Text,
    /// Text or bytes.
    Payload,
}

impl ColumnKind {
    /// Describes the type for error messages.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Integer => "a whole number",
            Self::Text => "text",
            Self::Payload => "text or bytes",
        }
    }
}

/// A column that a [`ReadRow`] reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExternalColumn {
    /// Its name in the result.
    pub name: &'static str,
    /// Its required type.
    pub kind: ColumnKind,
    /// Whether the result must include it.
    pub required: bool,
}

impl ExternalColumn {
    /// A required column.
    #[must_use]
    pub const fn required(name: &'static str, kind: ColumnKind) -> Self {
        Self { name, kind, required: true }
    }

    /// An optional column.
    #[must_use]
    pub const fn optional(name: &'static str, kind: ColumnKind) -> Self {
        Self { name, kind, required: false }
    }
}

/// A column's definition in PostgreSQL's catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableColumn {
    /// The column's name.
    pub name: String,
    /// The type's internal name, such as `int4` or `_text`. For a domain, that of its base type.
    pub type_name: String,
    /// The type modifier, such as a timestamp's precision, or -1.
    pub type_modifier: i32,
    /// Whether it allows null.
    pub nullable: bool,
    /// The default, as an SQL expression, unless the type is a domain.
    pub default: Option<String>,
    /// The labels of an enum type, or of an array's enum elements, in order.
    pub labels: Vec<String>,
}

/// A row returned by a claim statement, with values looked up by column name.
#[derive(Debug, Clone)]
pub struct ExternalRow {
    columns: Arc<[String]>,
    cells: Vec<Cell>,
}

/// Why a row cannot be decoded. The text must not quote any value.
pub type Unreadable = String;

impl ExternalRow {
    /// A row with a value for each column.
    #[must_use]
    pub fn new(columns: Arc<[String]>, cells: Vec<Cell>) -> Self {
        Self { columns, cells }
    }

    /// Returns a column's value, or `None` if the result has no such column.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Cell> {
        let at = self.columns.iter().position(|column| column == name)?;
        self.cells.get(at)
    }

    /// Reads an integer. Returns `None` if the column is missing or null.
    ///
    /// # Errors
    /// If the value is neither an integer nor text that parses as one.
    pub fn integer(&self, name: &str) -> Result<Option<i64>, Unreadable> {
        match self.get(name) {
            None | Some(Cell::Null) => Ok(None),
            Some(Cell::Integer(number)) => Ok(Some(*number)),
            Some(Cell::Text(text)) => text.parse().map(Some).map_err(|_| unfit(name, "a number")),
            Some(Cell::Bytes(_)) => Err(unfit(name, "a number")),
        }
    }

    /// Reads text, formatting an integer as decimal. Returns `None` if the column is missing or
    /// null.
    ///
    /// # Errors
    /// If the value is not valid UTF-8.
    pub fn text(&self, name: &str) -> Result<Option<String>, Unreadable> {
        match self.get(name) {
            None | Some(Cell::Null) => Ok(None),
            Some(Cell::Integer(number)) => Ok(Some(number.to_string())),
            Some(Cell::Text(text)) => Ok(Some(text.clone())),
            Some(Cell::Bytes(bytes)) => match std::str::from_utf8(bytes) {
                Ok(text) => Ok(Some(text.to_owned())),
                Err(_) => Err(unfit(name, "text")),
            },
        }
    }

    /// Reads required text.
    ///
    /// # Errors
    /// If the column is missing or null, or is not valid UTF-8.
    pub fn some_text(&self, name: &str) -> Result<String, Unreadable> {
        self.text(name)?.ok_or_else(|| format!("the column {name} has no value"))
    }

    /// Reads a value as bytes, which are empty if the column is missing or null.
    #[must_use]
    pub fn payload(&self, name: &str) -> Bytes {
        match self.get(name) {
            None | Some(Cell::Null) => Bytes::new(),
            Some(Cell::Integer(number)) => Bytes::from(number.to_string()),
            Some(Cell::Text(text)) => Bytes::from(text.clone()),
            Some(Cell::Bytes(bytes)) => bytes.clone(),
        }
    }

    /// The size in memory, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let weight = |cell: &Cell| match cell {
            Cell::Null | Cell::Integer(_) => 8,
            Cell::Text(text) => text.len(),
            Cell::Bytes(bytes) => bytes.len(),
        };
        self.cells.iter().map(weight).sum()
    }
}

fn unfit(name: &str, wanted: &str) -> Unreadable {
    format!("the column {name} is not {wanted}")
}

/// Reads messages from the rows of one kind of table.
///
/// Besides the reader's columns, every result has `seq`, which identifies the row in the mark
/// statements, and may have `attempts`.
pub trait ReadRow: fmt::Debug + Send + Sync + 'static {
    /// The columns that it reads.
    fn columns(&self) -> &[ExternalColumn];

    /// Converts a row to a message.
    ///
    /// # Errors
    /// Why the row cannot be decoded, without quoting a value. The row is quarantined.
    fn read(&self, row: &ExternalRow) -> Result<Message, Unreadable>;

    /// The same for a WAL relay, which skips the row if there is no message.
    ///
    /// # Errors
    /// As for [`Self::read`].
    fn read_or_skip(&self, row: &ExternalRow) -> Result<Option<Message>, Unreadable> {
        self.read(row).map(Some)
    }

    /// A reader that maps the table's own columns, instead of those that the layout selects. A WAL
    /// relay asks whenever the table's definition changes, and then passes it whole rows.
    ///
    /// # Errors
    /// A column is missing, or has a type that cannot be mapped.
    fn for_table(&self, _columns: &[TableColumn]) -> Result<Option<Box<dyn ReadRow>>, Unreadable> {
        Ok(None)
    }
}

impl ReadRow for Box<dyn ReadRow> {
    fn columns(&self) -> &[ExternalColumn] {
        (**self).columns()
    }

    fn read(&self, row: &ExternalRow) -> Result<Message, Unreadable> {
        (**self).read(row)
    }

    fn read_or_skip(&self, row: &ExternalRow) -> Result<Option<Message>, Unreadable> {
        (**self).read_or_skip(row)
    }

    fn for_table(&self, columns: &[TableColumn]) -> Result<Option<Box<dyn ReadRow>>, Unreadable> {
        (**self).for_table(columns)
    }
}

/// Reads rows whose columns are a message's fields. `id`, `topic` and `body` are required.
/// `source`, `key`, `headers` (a JSON object) and `event_type`, which becomes the header
/// `eventType`, are optional.
///
/// ```
/// use sendoff_core::store::{Cell, ExternalRow, MessageRows, ReadRow};
/// let columns: Vec<String> = ["seq", "id", "topic", "body"].map(str::to_owned).into();
/// let text = |text: &str| Cell::Text(text.to_owned());
/// let row = ExternalRow::new(
///     columns.into(),
///     vec![Cell::Integer(1), text("a-1"), text("orders.placed"), text("{}")],
/// );
/// let message = MessageRows::of_source("shop").read(&row).unwrap();
/// assert_eq!((message.source(), message.topic()), ("shop", "orders.placed"));
/// ```
#[derive(Debug, Clone)]
pub struct MessageRows {
    source: String,
}

impl MessageRows {
    /// Creates a reader that uses this source for rows without one.
    #[must_use]
    pub fn of_source(source: impl Into<String>) -> Self {
        Self { source: source.into() }
    }
}

impl ReadRow for MessageRows {
    fn columns(&self) -> &[ExternalColumn] {
        const COLUMNS: [ExternalColumn; 7] = [
            ExternalColumn::required("id", ColumnKind::Text),
            ExternalColumn::required("topic", ColumnKind::Text),
            ExternalColumn::required("body", ColumnKind::Payload),
            ExternalColumn::optional("source", ColumnKind::Text),
            ExternalColumn::optional("key", ColumnKind::Text),
            ExternalColumn::optional("headers", ColumnKind::Text),
            ExternalColumn::optional("event_type", ColumnKind::Text),
        ];
        &COLUMNS
    }

    fn read(&self, row: &ExternalRow) -> Result<Message, Unreadable> {
        let mut headers = match row.text("headers")? {
            None => Headers::new(),
            Some(json) => read_headers(&json)?,
        };
        if let Some(kind) = row.text("event_type")? {
            headers.set("eventType", kind);
        }
        let source = row.text("source")?.unwrap_or_else(|| self.source.clone());
        let (id, topic, key) = (row.some_text("id")?, row.some_text("topic")?, row.text("key")?);
        let stored = StoredMessage {
            id: &id,
            source: &source,
            topic: &topic,
            // An empty key means no key, so the message is unordered.
            key: key.as_deref().filter(|key| !key.is_empty()),
            headers,
            body: row.payload("body"),
            due_at: None,
        };
        Message::restore(stored).map_err(|error| error.to_string())
    }
}

/// Reads headers as programs store them: an object, a list of pairs, or either in a JSON string.
/// A value that is an object or array becomes its JSON text.
fn read_headers(json: &str) -> Result<Headers, Unreadable> {
    #[derive(serde::Deserialize)]
    struct Pair<'a> {
        #[serde(alias = "Key", alias = "name", alias = "Name")]
        key: String,
        #[serde(borrow, alias = "Value")]
        value: &'a RawValue,
    }
    let inner = serde_json::from_str::<String>(json).ok();
    let json = inner.as_deref().unwrap_or(json).trim();
    let pairs: Result<BTreeMap<String, &RawValue>, _> = match json {
        "" | "null" => return Ok(Headers::new()),
        list if list.starts_with('[') => serde_json::from_str::<Vec<Pair<'_>>>(list)
            .map(|pairs| pairs.into_iter().map(|pair| (pair.key, pair.value)).collect()),
        object => serde_json::from_str(object),
    };
    // Drop the parser's message, which can quote a value.
    let pairs = pairs.map_err(|_| "decoding the headers: they are not a JSON object")?;
    let mut headers = Headers::new();
    for (name, value) in pairs {
        let value = match value.get() {
            "null" => continue,
            text if text.starts_with('"') => serde_json::from_str(text)
                .map_err(|_| format!("the value of the header {name:?} is not valid Unicode"))?,
            // In JSON, a line break can only be white space.
            other => other.replace(['\r', '\n'], ""),
        };
        headers.set(name, value);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(cells: &[(&str, Cell)]) -> ExternalRow {
        let columns: Vec<String> = cells.iter().map(|(name, _)| (*name).to_owned()).collect();
        ExternalRow::new(columns.into(), cells.iter().map(|(_, cell)| cell.clone()).collect())
    }

    fn text(text: &str) -> Cell {
        Cell::Text(text.to_owned())
    }

    #[test]
    fn converts_a_valid_row_to_a_message() {
        let row = row(&[
            ("id", Cell::Integer(7)),
            ("topic", text("t")),
            ("body", Cell::Bytes(Bytes::from_static(b"\xff"))),
            ("key", text("")),
            ("headers", text(r#"{"a":"b","eventType":"old","n":2,"none":null}"#)),
            ("event_type", text("new")),
        ]);
        let message = MessageRows::of_source("s").read(&row).unwrap();
        assert_eq!((message.id(), message.source(), message.key()), ("7", "s", None));
        assert_eq!((message.headers().get("a"), &message.body()[..]), (Some("b"), &b"\xff"[..]));
        assert_eq!(message.headers().get("eventType"), Some("new"));
        assert_eq!((message.headers().get("n"), message.headers().get("none")), (Some("2"), None));
    }

    #[test]
    fn reads_headers_as_programs_store_them() {
        for (stored, expected) in [
            ("", "{}"),
            ("null", "{}"),
            ("[]", "{}"),
            (r#""{\"a\":1.50}""#, r#"{"a":"1.50"}"#),
            (r#"[{"Key":"a","Value":true}]"#, r#"{"a":"true"}"#),
            ("{\"a\":[1,\n2]}", r#"{"a":"[1,2]"}"#),
        ] {
            assert_eq!(read_headers(stored).unwrap().to_json(), expected, "{stored}");
        }
    }

    #[test]
    fn an_invalid_row_is_reported_without_its_values() {
        let broken = [
            row(&[("id", text("s3cret\n")), ("topic", text("t")), ("body", text(""))]),
            row(&[("id", Cell::Null), ("topic", text("t")), ("body", text("s3cret"))]),
            row(&[("id", text("1")), ("topic", text("t")), ("headers", text(r#"["s3cret"]"#))]),
            row(&[("id", text("1")), ("topic", Cell::Bytes(Bytes::from_static(b"\xffs3cret")))]),
        ];
        for row in broken {
            let why = MessageRows::of_source("s").read(&row).unwrap_err();
            assert!(!why.contains("s3cret") && !why.is_empty(), "{why}");
            assert!(!format!("{row:?}").contains("s3cret"));
        }
    }
}
