//! What is known of a table: its definition and a sample of its rows.

use super::column::Column;
use super::dialect::Dialect;

pub(super) struct Survey {
    pub(super) dialect: Dialect,
    /// Set only if the name needs it.
    pub(super) schema: Option<String>,
    pub(super) name: String,
    pub(super) columns: Vec<Column>,
    pub(super) indexes: Vec<Index>,
    /// SQL that contains the condition of each partial index.
    pub(super) predicates: Vec<String>,
    pub(super) is_view: bool,
    /// Whether PostgreSQL partitions it, which limits how it can be indexed.
    pub(super) is_partitioned: bool,
    /// Whether it has SQLite's implicit counter.
    pub(super) has_rowid: bool,
    /// The database's date, as `2030-01-31`.
    pub(super) today: String,
    /// The database's time after sampling, in nanoseconds since 1970.
    pub(super) now: i128,
    pub(super) neighbors: Vec<Neighbor>,
}

/// Another table of the schema, which may record how far this one has been read.
pub(super) struct Neighbor {
    pub(super) name: String,
    /// Only those named like a reader's position or an outbox's id.
    pub(super) columns: Vec<String>,
}

pub(super) struct Index {
    pub(super) columns: Vec<String>,
    pub(super) is_unique: bool,
    pub(super) is_primary: bool,
    pub(super) is_partial: bool,
}

impl Survey {
    pub(super) fn rows(&self) -> usize {
        self.columns.first().map_or(0, |column| column.values.len())
    }

    pub(super) fn primary_key(&self) -> &[String] {
        self.indexes.iter().find(|index| index.is_primary).map_or(&[], |index| &index.columns)
    }

    /// Whether the column alone identifies a row.
    pub(super) fn is_unique(&self, column: &Column) -> bool {
        self.indexes.iter().any(|index| {
            (index.is_primary || (index.is_unique && !index.is_partial && !column.nullable))
                && index.columns == [column.name.as_str()]
        })
    }

    /// The table's name, with `quote` applied to each part.
    pub(super) fn qualified(&self, quote: impl Fn(&str) -> String) -> String {
        self.in_schema(&self.name, quote)
    }

    /// The same for any table of its schema.
    pub(super) fn in_schema(&self, name: &str, quote: impl Fn(&str) -> String) -> String {
        self.schema.as_deref().into_iter().chain([name]).map(quote).collect::<Vec<_>>().join(".")
    }
}
