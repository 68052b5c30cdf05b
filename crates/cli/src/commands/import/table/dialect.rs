//! The SQL that differs between databases.

use sendoff_stores::ValueKind;

use super::column::Column;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Postgres,
    MySql,
    Sqlite,
}

/// Common names that no database reserves.
const PLAIN: &str = "id seq status state sent published processed payload body content data \
                     headers metadata options outbox events messages topic destination added";

/// Writes a column's name, or part of a table's, for `[layout]`.
pub(super) fn setting_name(name: &str) -> String {
    let is_plain = name.chars().all(|c| c.is_alphanumeric() || c == '_') && name != "none";
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

impl Dialect {
    pub(super) fn of(url: &str) -> Self {
        match url.split(':').next() {
            Some("sqlite") => Self::Sqlite,
            Some("mysql" | "mariadb") => Self::MySql,
            _ => Self::Postgres,
        }
    }

    /// Writes an identifier, without quotes only if that is certainly safe.
    pub(super) fn name(self, name: &str) -> String {
        let is_lower = name.starts_with(|c: char| c.is_ascii_lowercase())
            && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
        let is_compound =
            ["_at", "_id", "_idx", "_on", "_name", "_type", "_outbox", "_events", "_messages"]
                .iter()
                .any(|end| name.ends_with(end))
                || name.starts_with("is_")
                || name.starts_with("outbox_");
        if is_lower && (is_compound || PLAIN.split(' ').any(|plain| plain == name)) {
            return name.to_owned();
        }
        match self {
            Self::MySql => format!("`{}`", name.replace('`', "``")),
            _ => format!("\"{}\"", name.replace('"', "\"\"")),
        }
    }

    pub(super) fn literal(self, text: &str) -> String {
        let quoted = format!("'{}'", text.replace('\'', "''"));
        if self == Self::MySql { quoted.replace('\\', r"\\") } else { quoted }
    }

    /// Writes a value of the column.
    pub(super) fn value(self, column: &Column, text: &str) -> String {
        let is_bare = match column.kind {
            ValueKind::Boolean => ["true", "false"].contains(&text),
            _ => column.is_number() && text.parse::<i64>().is_ok(),
        };
        if is_bare { text.to_owned() } else { self.literal(text) }
    }

    /// The condition that the column has one of these values. `null` stands for NULL.
    pub(super) fn is_any(self, column: &Column, words: &[&str]) -> String {
        let name = self.name(&column.name);
        let values = words.iter().filter(|word| **word != "null");
        let values: Vec<String> = values.map(|word| self.value(column, word)).collect();
        let test = match values.as_slice() {
            [] => return format!("{name} IS NULL"),
            [value] => format!("{name} = {value}"),
            values => format!("{name} IN ({})", values.join(", ")),
        };
        if words.contains(&"null") { format!("({test} OR {name} IS NULL)") } else { test }
    }

    /// Reads a nested member of a JSON column as text. With `unquote`, a string loses its quotes.
    /// The names in `path` must need no escaping.
    pub(super) fn member(self, column: &Column, path: &[&str], unquote: bool) -> String {
        let name = self.name(&column.name);
        let dotted: String = path.iter().map(|member| format!(".\"{member}\"")).collect();
        match (self, unquote) {
            (Self::Postgres, _) => {
                let cast = if column.kind == ValueKind::Json { "" } else { "::json" };
                let path = format!("'{{{}}}'", path.join(","));
                match unquote {
                    true => format!("{name}{cast} #>> {path}"),
                    false => format!("({name}{cast} #> {path})::text"),
                }
            }
            (Self::MySql, true) => format!("JSON_UNQUOTE(JSON_EXTRACT({name}, '${dotted}'))"),
            (Self::MySql, false) => format!("JSON_EXTRACT({name}, '${dotted}')"),
            (Self::Sqlite, true) => format!("{name} ->> '${dotted}'"),
            (Self::Sqlite, false) => format!("{name} -> '${dotted}'"),
        }
    }

    /// The last path segment of a URI.
    pub(super) fn last_segment(self, column: &Column) -> String {
        let name = self.text(column);
        match self {
            Self::Postgres => {
                format!("regexp_replace(rtrim(split_part({name}, '?', 1), '/'), '^.*/', '')")
            }
            Self::MySql => format!(
                "SUBSTRING_INDEX(TRIM(TRAILING '/' FROM SUBSTRING_INDEX({name}, '?', 1)), '/', -1)"
            ),
            Self::Sqlite => {
                let path = format!("rtrim(substr({name}, 1, instr({name} || '?', '?') - 1), '/')");
                format!("substr({path}, length(rtrim({path}, replace({path}, '/', ''))) + 1)")
            }
        }
    }

    /// The function that builds a JSON object from names and values.
    pub(super) fn json_object(self) -> &'static str {
        if self == Self::Postgres { "json_build_object" } else { "json_object" }
    }

    pub(super) fn time_type(self) -> &'static str {
        match self {
            Self::Postgres => "timestamptz",
            Self::MySql => "DATETIME(6)",
            Self::Sqlite => "DATETIME",
        }
    }

    /// Reads a column of text or bytes as text.
    pub(super) fn text(self, column: &Column) -> String {
        let name = self.name(&column.name);
        match self {
            _ if column.kind != ValueKind::Bytes => name,
            Self::Postgres => format!("convert_from({name}, 'UTF8')"),
            Self::MySql => format!("CONVERT({name} USING utf8mb4)"),
            Self::Sqlite => format!("CAST({name} AS TEXT)"),
        }
    }

    /// Reads a column of times, or of text that spells them, as a time.
    pub(super) fn time(self, column: &Column) -> String {
        match self == Self::Sqlite || column.has_time_type() {
            true => self.text(column),
            false => format!("CAST(NULLIF({}, '') AS {})", self.text(column), self.time_type()),
        }
    }

    /// Adds seconds to such a column.
    pub(super) fn later(self, column: &Column, seconds: &str) -> String {
        let time = self.time(column);
        match self {
            Self::Postgres => format!("{time} + {seconds} * INTERVAL '1 second'"),
            Self::MySql => format!("{time} + INTERVAL {seconds} SECOND"),
            Self::Sqlite => format!("datetime({time}, ({seconds}) || ' seconds')"),
        }
    }

    /// Selects the start of a value, as text or bytes.
    pub(super) fn sample(self, column: &Column, chars: usize) -> String {
        let name = self.name(&column.name);
        match (self, column.kind) {
            (Self::Postgres, ValueKind::Bytes) | (Self::Sqlite, _) => {
                format!("substr({name}, 1, {chars})")
            }
            (Self::Postgres, _) => format!("left({name}::text, {chars})"),
            (Self::MySql, ValueKind::Boolean) => format!("{name} + 0"),
            (Self::MySql, _) => format!("LEFT({name}, {chars})"),
        }
    }

    /// Selects every table as `space` and `name`, and `visible`: 1 if it needs no schema.
    pub(super) fn tables(self) -> &'static str {
        match self {
            Self::Postgres => {
                "SELECT n.nspname::text AS space, c.relname::text AS name, c.relkind::text AS kind, \
                        pg_table_is_visible(c.oid)::int AS visible \
                   FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
                  WHERE c.relkind IN ('r', 'p', 'v', 'f') \
                    AND n.nspname NOT IN ('pg_catalog', 'information_schema')"
            }
            Self::MySql => {
                "SELECT table_schema AS space, table_name AS name, \
                        table_schema <=> DATABASE() AS visible FROM information_schema.tables"
            }
            Self::Sqlite => {
                "SELECT 'main' AS space, name, 1 AS visible FROM sqlite_master \
                  WHERE type IN ('table', 'view')"
            }
        }
    }

    /// Selects the columns of a schema's tables as `name` and `field`.
    pub(super) fn columns(self, schema: &str) -> String {
        match self {
            Self::Postgres => format!(
                "SELECT c.relname::text AS name, a.attname::text AS field \
                   FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
                   JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 \
                  WHERE c.relkind IN ('r', 'p') AND n.nspname = {}",
                self.literal(schema)
            ),
            Self::MySql => format!(
                "SELECT table_name AS name, column_name AS field \
                   FROM information_schema.columns WHERE table_schema = {}",
                self.literal(schema)
            ),
            Self::Sqlite => "SELECT m.name AS name, c.name AS field \
                               FROM sqlite_master m, pragma_table_info(m.name) c \
                              WHERE m.type = 'table' AND m.rootpage > 0"
                .to_owned(),
        }
    }

    /// Selects SQL that contains each partial index's condition, as `predicate`. MySQL has none.
    pub(super) fn predicates(self, name: &str, qualified: &str) -> Option<String> {
        match self {
            Self::Postgres => Some(format!(
                "SELECT pg_get_expr(indpred, indrelid) AS predicate FROM pg_catalog.pg_index \
                  WHERE indpred IS NOT NULL AND indrelid = to_regclass({})",
                self.literal(qualified)
            )),
            Self::MySql => None,
            Self::Sqlite => Some(format!(
                "SELECT sql AS predicate FROM sqlite_master \
                  WHERE type = 'index' AND sql LIKE '%where%' AND tbl_name = {}",
                self.literal(name)
            )),
        }
    }

    /// Selects SQL that contains a table's CHECK constraints, as `create table`.
    pub(super) fn definition(self, name: &str, qualified: &str) -> String {
        match self {
            Self::Postgres => format!(
                "SELECT pg_get_constraintdef(oid) AS \"create table\" FROM pg_catalog.pg_constraint \
                  WHERE contype = 'c' AND conrelid = to_regclass({})",
                self.literal(qualified)
            ),
            // MySQL and MariaDB have different catalog tables for constraints.
            Self::MySql => format!("SHOW CREATE TABLE {qualified}"),
            Self::Sqlite => format!(
                "SELECT sql AS \"create table\" FROM sqlite_master WHERE type = 'table' AND name = {}",
                self.literal(name)
            ),
        }
    }
}
