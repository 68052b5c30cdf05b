//! Turns a table's row, in PostgreSQL's text format, into a message.

use std::sync::Arc;

use bytes::Bytes;
use sendoff_core::Message;
use sendoff_core::store::{Cell, ExternalRow, ReadRow, TableColumn, Unreadable};
use serde_json::{Value, json};

use super::spill::{Payload, Undecodable};
use crate::external::layout::{Kind, Layout};

/// Fields whose column may have been added after a row was written.
pub(super) const OPTIONAL: [&str; 3] = ["source", "headers", "event_type"];

const NO_SOURCE: &str = "its id is not a UUID, so it could be dropped as a duplicate of another \
                         table's message; set the top-level `source`, and requeue it";

#[derive(Debug, Clone)]
pub(super) struct Column {
    pub(super) definition: TableColumn,
    pub(super) type_id: u32,
    pub(super) format: Format,
    /// Its number in the catalog, or 0.
    pub(super) number: i16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Text,
    Padded,
    Integer,
    Hex,
}

impl Format {
    pub(super) fn of(type_name: &str) -> Self {
        match type_name {
            "int2" | "int4" | "int8" => Self::Integer,
            "bpchar" => Self::Padded,
            "bytea" => Self::Hex,
            _ => Self::Text,
        }
    }

    fn cell(self, value: &[u8]) -> Cell {
        let Ok(text) = str::from_utf8(value) else {
            return Cell::Bytes(Bytes::copy_from_slice(value));
        };
        let parsed = match self {
            Self::Integer => text.parse().ok().map(Cell::Integer),
            Self::Hex => value.strip_prefix(b"\\x").map(|digits| {
                let nibble = |digit: u8| ((digit & 15) + 9 * (digit >> 6)) & 15;
                let pairs = digits.as_chunks().0.iter();
                Cell::Bytes(pairs.map(|[high, low]| (nibble(*high) << 4) | nibble(*low)).collect())
            }),
            Self::Text | Self::Padded => None,
        };
        parsed.unwrap_or_else(|| Cell::Text(text.to_owned()))
    }
}

/// The reader's field names and their columns, as a polling relay's claim selects them.
fn fields(layout: &Layout) -> Vec<(&'static str, Option<&str>)> {
    let mapping = match &layout.kind {
        Kind::Messaging => {
            return ["seq", "id", "header", "data"].map(|name| (name, Some(name))).into();
        }
        Kind::BabelQueue => {
            return vec![("seq", Some("id")), ("queue", Some("queue")), ("body", Some("body"))];
        }
        Kind::Mapped(mapping) => mapping,
    };
    vec![
        ("seq", Some(&mapping.id)),
        ("id", Some(&mapping.id)),
        ("topic", mapping.topic.as_deref()),
        ("body", Some(&mapping.body)),
        ("key", mapping.key.as_deref()),
        ("source", mapping.source.as_deref()),
        ("headers", mapping.headers.as_deref()),
        ("event_type", mapping.event_type.as_deref()),
    ]
}

/// The columns by which a table is recognized as an outbox.
pub(super) fn identifying_columns(layout: &Layout) -> Vec<&str> {
    let wanted = fields(layout).into_iter().filter(|(name, _)| matches!(*name, "topic" | "body"));
    wanted.filter_map(|(_, column)| column).collect()
}

struct Field<'a> {
    name: &'static str,
    column: Option<&'a str>,
    index: Option<usize>,
}

/// Reads the rows of one version of the table.
pub(super) struct Projection<'a> {
    layout: &'a Layout,
    reader: &'a dyn ReadRow,
    /// The result of [`ReadRow::for_table`].
    whole: Result<Option<Box<dyn ReadRow>>, Unreadable>,
    columns: Vec<Column>,
    fields: Vec<Field<'a>>,
    names: Arc<[String]>,
}

impl<'a> Projection<'a> {
    pub(super) fn new(layout: &'a Layout, reader: &'a dyn ReadRow, columns: Vec<Column>) -> Self {
        let definitions: Vec<_> = columns.iter().map(|column| column.definition.clone()).collect();
        let field = |(name, column): (_, Option<&'a str>)| {
            let index = definitions.iter().position(|found| Some(found.name.as_str()) == column);
            Field { name, column, index }
        };
        let fields: Vec<_> = fields(layout).into_iter().map(field).collect();
        let whole = reader.for_table(&definitions);
        let names = match whole {
            Ok(Some(_)) => definitions.into_iter().map(|column| column.name).collect(),
            _ => fields.iter().map(|field| field.name.to_owned()).collect(),
        };
        Self { layout, reader, whole, columns, fields, names }
    }

    /// Fails if the table lacks the column of a field that is not `optional`.
    pub(super) fn check(&self, optional: &[&str]) -> Result<(), Unreadable> {
        if self.whole.as_ref()?.is_some() {
            return Ok(());
        }
        let absent = self.fields.iter().filter(|field| field.index.is_none());
        match absent.filter(|field| !optional.contains(&field.name)).find_map(|field| field.column)
        {
            Some(name) => Err(format!("the column {name} is missing, generated or not published")),
            None => Ok(()),
        }
    }

    /// The column of the ids, if it is an integer.
    pub(super) fn numbered_id(&self) -> Option<&TableColumn> {
        let id = self.fields.iter().find(|field| field.name == "id")?;
        let column = self.columns.get(id.index?)?;

        (column.format == Format::Integer).then_some(&column.definition)
    }

    /// Whether the reader maps the table's columns itself, as Debezium's router does.
    pub(super) fn is_mapped_by_reader(&self) -> bool {
        matches!(self.whole, Ok(Some(_)))
    }

    /// `None` if the reader skips the row.
    pub(super) fn read(
        &self,
        values: &[Option<&[u8]>],
        is_partial: bool,
        default_id: impl Fn() -> String,
    ) -> Option<Payload> {
        let message = if is_partial {
            Err("an update brought the row into the row filter, without its large values".into())
        } else {
            self.message(values).transpose()?
        };
        let message = message.and_then(|message| match self.layout.is_ambiguous(&message) {
            true => Err(NO_SOURCE.to_owned()),
            false => Ok(message),
        });

        Some(Payload::new(message, |reason| {
            let text = |at: usize| Some(String::from_utf8_lossy((*values.get(at)?)?).into_owned());
            let field = |name| text(self.fields.iter().find(|field| field.name == name)?.index?);
            let names = self.columns.iter().map(|column| column.definition.name.as_str());
            let row = Value::from_iter(names.zip((0..).map(text)));
            // Nested, so that a requeue cannot deliver it without its large values.
            let row = if is_partial { json!({ "partial": row }) } else { row }.to_string();
            let id = (field("id").or_else(|| field("seq")), default_id());
            Undecodable::new(reason, self.layout.name(), id, field("key"), row.into())
        }))
    }

    fn message(&self, values: &[Option<&[u8]>]) -> Result<Option<Message>, Unreadable> {
        self.check(&OPTIONAL)?;
        let cell = |at: usize| match values.get(at) {
            Some(Some(value)) => self.columns[at].format.cell(value),
            _ => Cell::Null,
        };
        let row = |cells| ExternalRow::new(Arc::clone(&self.names), cells);
        if let Ok(Some(reader)) = &self.whole {
            return reader.read_or_skip(&row((0..self.columns.len()).map(cell).collect()));
        }
        // The same as a cast to text.
        let text = |at: usize| {
            let text = str::from_utf8((*values.get(at)?)?).ok()?;
            Some(if self.columns[at].format == Format::Padded {
                text.trim_end_matches(' ')
            } else {
                text
            })
        };
        let cells = self.fields.iter().map(|field| match (field.name, &self.layout.kind) {
            ("topic", Kind::Mapped(mapping)) => {
                let topic = field.index.map_or(Some(""), text)?;
                Some(Cell::Text([mapping.topic_prefix.as_str(), topic].concat()))
            }
            ("id" | "key" | "source" | "event_type", _) => {
                Some(Cell::Text(text(field.index?)?.to_owned()))
            }
            _ => field.index.map(cell),
        });
        self.reader.read_or_skip(&row(cells.map(|cell| cell.unwrap_or(Cell::Null)).collect()))
    }
}
