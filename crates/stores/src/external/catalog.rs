//! What a database's catalog says about a table.

use sendoff_core::store::ExternalRow;

use crate::sql::dialect::Dialect;

/// A table's columns and indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableDescription {
    /// The columns, in order. Empty if there is no such table.
    pub columns: Vec<ColumnDescription>,
    /// The indexes, including the primary key.
    pub indexes: Vec<IndexDescription>,
    /// `table`, `view`, `unlogged`, `foreign`, or the name of a MySQL engine other than InnoDB.
    pub storage: String,
}

/// A column of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ColumnDescription {
    /// Its name.
    pub name: String,
    /// Its type as the database spells it, in lower case.
    pub type_name: String,
    /// The kind of value that it holds.
    pub kind: ValueKind,
    /// Whether it allows null.
    pub nullable: bool,
    /// Its default: an expression, or a constant without quotes.
    pub default: Option<String>,
    /// Whether the database numbers new rows in it.
    pub is_serial: bool,
    /// The labels of an enum.
    pub labels: Vec<String>,
    /// Whether the database can give a new row the number of a deleted one.
    pub(crate) reuses_numbers: bool,
}

/// A family of column types. On SQLite it reflects the declared type, which values need not follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ValueKind {
    /// A boolean, including MySQL's `TINYINT(1)` and `BIT(1)`.
    Boolean,
    /// An integer of at most 32 bits.
    Integer,
    /// An integer of 64 bits, as all of SQLite's are.
    BigInteger,
    /// A decimal or floating-point number.
    Decimal,
    /// A point in time.
    Time,
    /// A date or time without a time zone.
    LocalTime,
    /// Text or an enum.
    Text,
    /// JSON.
    Json,
    /// A UUID.
    Uuid,
    /// Bytes.
    Bytes,
    /// Anything else.
    Other,
}

/// An index of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexDescription {
    /// The key's columns, in order. An expression has an empty name.
    pub columns: Vec<String>,
    /// Whether it is unique.
    pub is_unique: bool,
    /// Whether it is the primary key.
    pub is_primary: bool,
    /// Whether it covers only some rows.
    pub is_partial: bool,
}

impl TableDescription {
    /// Decodes the results of a dialect's two catalog queries.
    pub(crate) fn read(dialect: Dialect, columns: &[ExternalRow], parts: &[ExternalRow]) -> Self {
        let index = |parts: &[ExternalRow]| IndexDescription {
            columns: parts.iter().map(|part| text(part, "part")).collect(),
            is_unique: flag(&parts[0], "is_unique"),
            is_primary: flag(&parts[0], "is_primary"),
            is_partial: flag(&parts[0], "is_partial"),
        };
        Self {
            columns: columns.iter().map(|row| ColumnDescription::read(dialect, row)).collect(),
            indexes: parts.chunk_by(|a, b| a.get("name") == b.get("name")).map(index).collect(),
            storage: columns.first().map(|row| text(row, "storage")).unwrap_or_default(),
        }
    }

    /// Finds a column. Only PostgreSQL's names are case-sensitive.
    pub(crate) fn column(&self, name: &str, dialect: Dialect) -> Option<&ColumnDescription> {
        self.columns.iter().find(|column| match dialect {
            Dialect::Postgres => column.name == name,
            Dialect::MySql | Dialect::Sqlite => column.name.to_lowercase() == name.to_lowercase(),
        })
    }

    /// The indexes that begin with this column.
    pub(crate) fn led_by<'a>(
        &'a self,
        column: &'a ColumnDescription,
    ) -> impl Iterator<Item = &'a IndexDescription> {
        self.indexes.iter().filter(|index| index.columns.first() == Some(&column.name))
    }

    /// Whether this column alone identifies every row.
    pub(crate) fn is_key(&self, column: &ColumnDescription) -> bool {
        let is_unique = |index: &IndexDescription| {
            index.is_unique && !index.is_partial && index.columns.len() == 1
        };
        !column.nullable && self.led_by(column).any(is_unique)
    }

    /// The column that identifies rows, preferably the primary key.
    pub(crate) fn key(&self) -> Option<&ColumnDescription> {
        let keys = self.columns.iter().filter(|column| self.is_key(column));
        keys.min_by_key(|column| !self.led_by(column).any(|index| index.is_primary))
    }
}

impl ColumnDescription {
    fn read(dialect: Dialect, row: &ExternalRow) -> Self {
        let declared = text(row, "type_name");
        let labels: Vec<String> = match declared.strip_prefix("enum('") {
            Some(list) => {
                let list = list.strip_suffix("')").unwrap_or(list);
                list.split("','").map(|label| label.replace("''", "'")).collect()
            }
            None => serde_json::from_str(&text(row, "labels")).unwrap_or_default(),
        };
        let type_name = declared.to_lowercase();
        let default = row.text("default_value").ok().flatten();
        Self {
            name: text(row, "name"),
            kind: match dialect {
                _ if !labels.is_empty() => ValueKind::Text,
                Dialect::Sqlite => ValueKind::of_declared(&type_name),
                Dialect::Postgres | Dialect::MySql => ValueKind::of(dialect, &type_name),
            },
            type_name,
            nullable: flag(row, "nullable"),
            default: default.as_deref().and_then(constant),
            is_serial: flag(row, "is_serial"),
            labels,
            reuses_numbers: match dialect {
                Dialect::Sqlite => {
                    flag(row, "is_serial") && !has_autoincrement(&text(row, "definition"))
                }
                Dialect::Postgres | Dialect::MySql => flag(row, "reuses_numbers"),
            },
        }
    }

    /// Whether its name suggests a time, as in `created_at` or `occurredOn`.
    pub(crate) fn is_named_like_a_time(&self) -> bool {
        let lower = self.name.to_lowercase();
        let endings = ["_at", "_on", "_ts", "_ms", "time", "date", "stamp", "utc"];
        endings.iter().any(|ending| lower.ends_with(ending))
            || ["At", "On"].iter().any(|ending| self.name.ends_with(ending))
            || ["created", "occurred"].contains(&lower.as_str())
    }
}

impl ValueKind {
    fn of(dialect: Dialect, name: &str) -> Self {
        let is_mysql = dialect == Dialect::MySql;
        match name.split(['(', ' ']).next().unwrap_or_default() {
            _ if name.ends_with("[]") => Self::Other,
            _ if is_mysql && (name.starts_with("tinyint(1)") || name == "bit(1)") => Self::Boolean,
            "boolean" => Self::Boolean,
            "tinyint" | "smallint" | "mediumint" | "int" | "integer" => Self::Integer,
            "bit" if is_mysql => Self::Integer,
            "bigint" => Self::BigInteger,
            "numeric" | "decimal" | "real" | "double" | "float" => Self::Decimal,
            "timestamp" if !name.contains("without") => Self::Time,
            "timestamp" | "datetime" | "date" => Self::LocalTime,
            "json" | "jsonb" => Self::Json,
            "uuid" => Self::Uuid,
            "bytea" | "binary" | "varbinary" => Self::Bytes,
            "char" | "character" | "varchar" => Self::Text,
            base if base.ends_with("text") => Self::Text,
            base if base.ends_with("blob") => Self::Bytes,
            _ => Self::Other,
        }
    }

    /// SQLite accepts any type name.
    fn of_declared(name: &str) -> Self {
        let kinds: [(&[&str], Self); 8] = [
            (&["bool"], Self::Boolean),
            (&["date", "time"], Self::LocalTime),
            (&["int"], Self::BigInteger),
            (&["char", "clob", "text"], Self::Text),
            (&["real", "floa", "doub", "num", "dec"], Self::Decimal),
            (&["blob", "binary"], Self::Bytes),
            (&["json"], Self::Json),
            (&["uuid"], Self::Uuid),
        ];
        let found = kinds.iter().find(|(parts, _)| parts.iter().any(|part| name.contains(part)));
        found.map_or(Self::Other, |(_, kind)| *kind)
    }

    pub(crate) fn is_number(self) -> bool {
        matches!(self, Self::Integer | Self::BigInteger | Self::Decimal)
    }

    pub(crate) fn is_time(self) -> bool {
        matches!(self, Self::Time | Self::LocalTime)
    }
}

/// Strips the quotes and the cast from a constant, as in `'new'::text` or `b'0'`.
fn constant(default: &str) -> Option<String> {
    if default == "NULL" || default.starts_with("NULL::") {
        return None;
    }
    let quoted = default.strip_prefix('\'').or_else(|| default.strip_prefix("b'"));
    let inner = quoted.and_then(|rest| Some(rest.rsplit_once('\'')?.0));
    Some(inner.map_or_else(|| default.to_owned(), |inner| inner.replace("''", "'")))
}

/// Whether SQLite's definition of a table has this keyword, outside comments and quotes.
fn has_autoincrement(definition: &str) -> bool {
    const SKIPPED: [(&str, &str); 6] =
        [("--", "\n"), ("/*", "*/"), ("'", "'"), ("\"", "\""), ("`", "`"), ("[", "]")];
    let is_in_word = |c: char| c.is_alphanumeric() || c == '_' || c == '$';

    let mut rest = definition;
    while let Some(first) = rest.chars().next() {
        let skipped =
            SKIPPED.iter().find_map(|(start, end)| Some((rest.strip_prefix(start)?, end)));

        if let Some((inside, end)) = skipped {
            rest = inside.split_once(end).map_or("", |(_, after)| after);
        } else if is_in_word(first) {
            let (word, after) = rest.split_at(rest.find(|c| !is_in_word(c)).unwrap_or(rest.len()));
            if word.eq_ignore_ascii_case("autoincrement") {
                return true;
            }
            rest = after;
        } else {
            rest = &rest[first.len_utf8()..];
        }
    }

    false
}

fn text(row: &ExternalRow, name: &str) -> String {
    row.text(name).ok().flatten().unwrap_or_default()
}

fn flag(row: &ExternalRow, name: &str) -> bool {
    row.integer(name) == Ok(Some(1))
}
