//! Resolves a layout's settings to columns or expressions, and their values to constants.

use super::catalog::{ColumnDescription, TableDescription, ValueKind};
use super::names::{is_expression, split, unquoted};
use crate::sql::dialect::Dialect;

/// A column or an expression over the table `t`.
#[derive(Debug, Clone)]
pub(crate) struct Operand {
    pub(crate) sql: String,
    /// `None` for an expression.
    pub(crate) name: Option<String>,
    /// `None` unless the catalog has the column.
    pub(crate) column: Option<ColumnDescription>,
}

/// A value of a column.
pub(crate) struct Constant {
    pub(crate) value: String,
    /// The condition that the column has this value.
    pub(crate) test: String,
}

/// Looks settings up in a table.
#[derive(Clone, Copy)]
pub(crate) struct Resolver<'a> {
    pub(crate) dialect: Dialect,
    pub(crate) description: &'a TableDescription,
}

impl Resolver<'_> {
    pub(crate) fn named(self, name: &str) -> Operand {
        Operand {
            sql: format!("t.{}", self.dialect.identifier(name)),
            name: Some(name.to_owned()),
            column: self.description.column(name, self.dialect).cloned(),
        }
    }

    pub(crate) fn column(self, setting: &str) -> Operand {
        self.named(&unquoted(setting))
    }

    /// A column, or an expression in parentheses.
    pub(crate) fn value(self, setting: &str) -> Operand {
        match self.column(setting) {
            Operand { column: None, .. } if is_expression(setting) => {
                Operand { sql: enclosed(setting), name: None, column: None }
            }
            column => column,
        }
    }

    /// An expression, or columns separated by commas.
    pub(crate) fn list(self, setting: &str) -> Vec<Operand> {
        let whole = self.value(setting);
        if whole.name.is_none() || whole.column.is_some() {
            return vec![whole];
        }
        split(setting, ',').into_iter().map(|name| self.column(name.trim())).collect()
    }
}

/// Encloses the user's SQL. The line feed ends a trailing comment.
pub(crate) fn enclosed(sql: &str) -> String {
    format!("({sql}\n)")
}

impl Operand {
    pub(crate) fn kind(&self) -> Option<ValueKind> {
        self.column.as_ref().map(|column| column.kind)
    }

    pub(crate) fn shown(&self) -> &str {
        self.name.as_deref().unwrap_or("an expression")
    }

    /// Whether it is SQLite's implicit row number.
    pub(crate) fn is_rowid(&self, dialect: Dialect) -> bool {
        dialect == Dialect::Sqlite && self.shown().eq_ignore_ascii_case("rowid")
    }

    /// Whether it can hold a text of this many characters.
    pub(crate) fn fits(&self, chars: usize) -> bool {
        self.column.as_ref().and_then(length_max).is_none_or(|max| chars <= max)
    }

    fn equals(&self, value: &str) -> Constant {
        Constant { value: value.to_owned(), test: format!("{} = {value}", self.sql) }
    }

    fn null(&self) -> Constant {
        Constant { value: "NULL".to_owned(), test: format!("{} IS NULL", self.sql) }
    }

    /// What the column holds until the relay sets it. `None` for a time that is never NULL.
    pub(crate) fn unset(&self) -> Option<Constant> {
        let Some(column) = &self.column else { return Some(self.null()) };
        let default = column.default.as_deref();
        let blank = match column.kind {
            ValueKind::Boolean => "FALSE",
            ValueKind::Text if column.labels.is_empty() => "''",
            kind if kind.is_number() => "0",
            // MySQL's `IS NULL` matches its zero date.
            _ if default.is_some_and(|date| date.starts_with("0000-")) => return Some(self.null()),
            _ => return column.nullable.then(|| self.null()),
        };
        let Constant { value, test } = self.equals(blank);
        Some(match column.nullable {
            false => Constant { value, test },
            true if column.kind == ValueKind::Boolean || matches!(default, Some("0" | "")) => {
                Constant { value, test: format!("({} OR {test})", self.null().test) }
            }
            true => self.null(),
        })
    }

    /// A status word in the column's type, or why the column cannot hold it.
    pub(crate) fn word(&self, word: &str, dialect: Dialect) -> Result<Constant, String> {
        let (lower, text) = (word.to_lowercase(), dialect.literal(word));
        let Some(column) = &self.column else { return Ok(self.equals(&text)) };
        let unfit = |is: &str, is_not: &str| {
            let name = &column.name;
            Err(format!("the column {name} is {is}, but `{word}` in status_words is not {is_not}"))
        };
        let is_sqlite = dialect == Dialect::Sqlite;
        let is_numeric = column.kind.is_number() || (is_sqlite && column.type_name.is_empty());
        let is_flag = column.kind == ValueKind::Boolean;
        let is_number = word.parse::<f64>().is_ok_and(f64::is_finite);
        match lower.as_str() {
            "null" if column.nullable => Ok(self.null()),
            "1" | "t" | "true" | "y" | "yes" | "on" if is_flag && dialect == Dialect::Postgres => {
                Ok(self.equals("true"))
            }
            "0" | "f" | "false" | "n" | "no" | "off" if is_flag && dialect == Dialect::Postgres => {
                Ok(self.equals("false"))
            }
            "false" | "true" if is_flag || is_numeric => {
                let number = self.equals(if lower == "true" { "1" } else { "0" });
                // SQLite stores the word itself if that is what it was given.
                let either = format!("{} IN ({}, {text})", self.sql, number.value);
                Ok(if is_sqlite { Constant { test: either, ..number } } else { number })
            }
            "0" | "1" if is_flag => Ok(self.equals(word)),
            _ if is_flag && (dialect == Dialect::Postgres || column.type_name == "bit(1)") => {
                unfit("a boolean", "true or false")
            }
            _ if is_number && (is_flag || is_numeric) => Ok(self.equals(word)),
            // Some programs write `t` and `f` to SQLite.
            _ if is_sqlite && (!is_flag || word.len() == 1) => Ok(self.equals(&text)),
            _ if is_flag || is_numeric => unfit("numeric", "a number"),
            _ if !has_label(column, word, dialect) => {
                unfit("an enum", &format!("one of {}", column.labels.join(", ")))
            }
            _ if length_max(column).is_some_and(|max| word.chars().count() > max) => {
                unfit(&column.type_name, "that short")
            }
            _ => Ok(self.equals(&text)),
        }
    }
}

fn has_label(column: &ColumnDescription, word: &str, dialect: Dialect) -> bool {
    let matches = |label: &String| {
        label == word || (dialect == Dialect::MySql && label.eq_ignore_ascii_case(word))
    };
    column.labels.is_empty() || column.labels.iter().any(matches)
}

fn length_max(column: &ColumnDescription) -> Option<usize> {
    let (name, length) = column.type_name.strip_suffix(')')?.split_once('(')?;
    name.contains("char").then(|| length.parse().ok())?
}
