//! Rewrites named parameters (`:name`) to the positional ones that drivers take.
//!
//! Quoted text, comments, dollar quotes, casts (`::text`) and slices (`[1 : 2]`) are left alone.

use std::ops::Range;
use std::sync::Arc;

use sendoff_core::store::Cell;

use super::names::{identifier, literal, table_parts};
use crate::sql::dialect::Dialect;

/// Parameter values by name.
pub(crate) type Params = Vec<(&'static str, Cell)>;

impl Dialect {
    /// Quotes a string. On MySQL, a backslash escapes within it.
    pub(crate) fn literal(self, text: &str) -> String {
        match self {
            Self::Postgres | Self::Sqlite => literal(text),
            Self::MySql => literal(&text.replace('\\', r"\\")),
        }
    }

    /// Quotes a column's name.
    pub(crate) fn identifier(self, name: &str) -> String {
        match self {
            Self::Postgres | Self::Sqlite => identifier(name),
            Self::MySql => format!("`{}`", name.replace('`', "``")),
        }
    }

    /// Quotes a table's name, which may be schema-qualified.
    pub(crate) fn table(self, table: &str) -> String {
        table_parts(table).iter().map(|part| self.identifier(part)).collect::<Vec<_>>().join(".")
    }
}

/// A statement with numbered parameters, and their names in that order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NamedSql {
    pub(crate) text: Arc<str>,
    pub(crate) names: Vec<String>,
    /// Each placeholder's range in `text`, and its index in `names`.
    places: Vec<(Range<usize>, usize)>,
}

impl NamedSql {
    /// Parses a statement. Errors do not quote it.
    pub(crate) fn parse(sql: &str, dialect: Dialect) -> Result<Self, String> {
        let sql = sql.trim();
        let out = String::with_capacity(sql.len());
        let mut reader = Reader { sql, dialect, out, copied: 0, places: Vec::new() };
        let names = reader.read()?;
        reader.copy_to(sql.len());
        Ok(Self { text: reader.out.trim_end().into(), names, places: reader.places })
    }

    /// Returns the statement with each parameter replaced by an SQL fragment.
    #[cfg_attr(
        not(any(
            feature = "sqlx-0_9-postgres",
            feature = "diesel-async-0_9",
            feature = "sea-orm-2",
            feature = "mysql"
        )),
        allow(
            dead_code,
            reason = "drivers that let the server find out what a parameter is bind it"
        )
    )]
    pub(crate) fn filled(&self, value: impl Fn(&str) -> String) -> String {
        let (mut filled, mut copied) = (String::new(), 0);
        for (place, number) in &self.places {
            filled.push_str(self.text.get(copied..place.start).unwrap_or_default());
            // The space keeps the value from merging with the preceding word.
            filled.push(' ');
            filled.push_str(&self.names.get(*number).map(|name| value(name)).unwrap_or_default());
            copied = place.end;
        }
        filled.push_str(self.text.get(copied..).unwrap_or_default());
        filled
    }

    /// The values in placeholder order.
    #[cfg(any(feature = "postgres", feature = "sqlite"))]
    pub(crate) fn bind<'a>(&'a self, params: &'a Params) -> impl Iterator<Item = &'a Cell> {
        self.names.iter().map(|name| value_of(params, name))
    }

    /// Returns whether the statement has a parameter with this name.
    pub(crate) fn takes(&self, name: &str) -> bool {
        self.names.iter().any(|taken| taken == name)
    }
}

/// A parameter without a value is NULL.
pub(crate) fn value_of<'a>(params: &'a Params, name: &str) -> &'a Cell {
    params.iter().find(|(given, _)| *given == name).map_or(&Cell::Null, |(_, cell)| cell)
}

struct Reader<'a> {
    sql: &'a str,
    dialect: Dialect,
    out: String,
    /// The offset up to which `sql` has been copied to `out`.
    copied: usize,
    places: Vec<(Range<usize>, usize)>,
}

fn begins_name(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || byte == b'_' || byte >= 0x80
}

fn in_name(byte: u8) -> bool {
    begins_name(byte) || byte.is_ascii_digit()
}

impl Reader<'_> {
    fn byte(&self, at: usize) -> u8 {
        self.sql.as_bytes().get(at).copied().unwrap_or(0)
    }

    fn copy_to(&mut self, at: usize) {
        self.out.push_str(self.sql.get(self.copied..at).unwrap_or_default());
        self.copied = at;
    }

    fn read(&mut self) -> Result<Vec<String>, String> {
        let mut names: Vec<String> = Vec::new();
        let (mut at, mut ended) = (0, false);
        let is_mysql = self.dialect == Dialect::MySql;
        while at < self.sql.len() {
            let (byte, next) = (self.byte(at), self.byte(at + 1));
            let begins = at;
            at = match byte {
                // In MySQL, `1--1` is a subtraction.
                b'-' if next == b'-' && !(is_mysql && self.byte(at + 2) > b' ') => {
                    self.line_end(at)
                }
                b'#' if is_mysql => self.line_end(at),
                b'/' if next == b'*' => self.comment_end(at)?,
                b if b.is_ascii_whitespace() => at + 1,
                b';' => {
                    ended = true;
                    // Drop the semicolon from the text that the driver gets.
                    self.copy_to(at);
                    self.copied = at + 1;
                    at + 1
                }
                _ if ended => return Err("it is more than one statement".to_owned()),
                b'\'' | b'"' => self.quote_end(at, byte, is_mysql)?,
                b'`' if self.dialect != Dialect::Postgres => self.quote_end(at, b'`', false)?,
                b'[' if self.dialect == Dialect::Sqlite => self.bracket_end(at)?,
                b':' if next == b':' => at + 2,
                b':' if begins_name(next) => self.parameter(at, &mut names),
                b'$' if self.dialect == Dialect::Postgres => self.dollar_end(at)?,
                b'?' | b'@' | b'$' if self.is_placeholder(byte, next) => return Err(numbered()),
                b if begins_name(b) => self.word_end(at)?,
                _ => at + 1,
            };
            debug_assert!(at > begins, "it goes on");
        }
        Ok(names)
    }

    fn is_placeholder(&self, byte: u8, next: u8) -> bool {
        match self.dialect {
            Dialect::Postgres => false,
            Dialect::Sqlite => byte == b'?' || in_name(next),
            Dialect::MySql => byte == b'?',
        }
    }

    fn parameter(&mut self, at: usize, names: &mut Vec<String>) -> usize {
        let mut end = at + 1;
        while in_name(self.byte(end)) {
            end += 1;
        }
        self.copy_to(at);
        let name = self.sql.get(at + 1..end).unwrap_or_default();
        let number = names.iter().position(|taken| taken == name).unwrap_or_else(|| {
            names.push(name.to_owned());
            names.len() - 1
        });
        let begins = self.out.len();
        self.out.push(if self.dialect == Dialect::Postgres { '$' } else { '?' });
        if self.dialect != Dialect::MySql {
            self.out.push_str(&(number + 1).to_string());
        }
        self.places.push((begins..self.out.len(), number));
        self.copied = end;
        end
    }

    fn line_end(&self, at: usize) -> usize {
        let rest = self.sql.as_bytes().get(at..).unwrap_or_default();
        rest.iter().position(|byte| *byte == b'\n').map_or(self.sql.len(), |end| at + end + 1)
    }

    /// PostgreSQL's comments nest, SQLite's do not.
    fn comment_end(&self, at: usize) -> Result<usize, String> {
        let (mut at, mut depth) = (at + 2, 1_u32);
        while at < self.sql.len() {
            match (self.byte(at), self.byte(at + 1)) {
                (b'*', b'/') => {
                    depth -= 1;
                    at += 2;
                    if depth == 0 {
                        return Ok(at);
                    }
                }
                (b'/', b'*') if self.dialect == Dialect::Postgres => {
                    depth += 1;
                    at += 2;
                }
                _ => at += 1,
            }
        }
        // SQLite would accept this, but it is a mistake.
        Err("unterminated comment".to_owned())
    }

    /// Returns the offset after the quoted text at `at`. A doubled quote character is an escape.
    fn quote_end(&self, at: usize, mark: u8, escapes: bool) -> Result<usize, String> {
        let mut at = at + 1;
        while at < self.sql.len() {
            let byte = self.byte(at);
            if escapes && byte == b'\\' {
                at += 2;
            } else if byte != mark {
                at += 1;
            } else if self.byte(at + 1) == mark {
                at += 2;
            } else {
                return Ok(at + 1);
            }
        }
        Err("unterminated quote".to_owned())
    }

    fn bracket_end(&self, at: usize) -> Result<usize, String> {
        let rest = self.sql.as_bytes().get(at..).unwrap_or_default();
        let end = rest.iter().position(|byte| *byte == b']');
        end.map(|end| at + end + 1).ok_or_else(|| "unterminated name in brackets".to_owned())
    }

    /// `$tag$ ... $tag$`, or a lone dollar sign.
    fn dollar_end(&self, at: usize) -> Result<usize, String> {
        if self.byte(at + 1).is_ascii_digit() {
            return Err(numbered());
        }
        let mut tag_end = at + 1;
        while in_name(self.byte(tag_end)) {
            tag_end += 1;
        }
        if self.byte(tag_end) != b'$' {
            return Ok(at + 1);
        }
        let tag = self.sql.get(at..=tag_end).unwrap_or_default();
        let text = self.sql.get(tag_end + 1..).unwrap_or_default();
        let end = text.find(tag).map(|end| tag_end + 1 + end + tag.len());
        end.ok_or_else(|| "unterminated dollar quote".to_owned())
    }

    /// Returns the offset after a word, or after an `E'...'` string with backslash escapes.
    fn word_end(&self, at: usize) -> Result<usize, String> {
        let mut end = at + 1;
        // PostgreSQL allows dollar signs inside identifiers.
        while in_name(self.byte(end))
            || (self.dialect == Dialect::Postgres && self.byte(end) == b'$')
        {
            end += 1;
        }
        let word = self.sql.get(at..end).unwrap_or_default();
        let escapes = self.dialect == Dialect::Postgres && word.eq_ignore_ascii_case("e");
        if escapes && self.byte(end) == b'\'' {
            return self.quote_end(end, b'\'', true);
        }
        Ok(end)
    }
}

fn numbered() -> String {
    "it has a numbered parameter; write names, such as :seq".to_owned()
}

#[cfg(test)]
mod tests {
    use super::{Dialect, NamedSql};

    fn postgres(sql: &str) -> Result<NamedSql, String> {
        NamedSql::parse(sql, Dialect::Postgres)
    }

    fn sqlite(sql: &str) -> Result<NamedSql, String> {
        NamedSql::parse(sql, Dialect::Sqlite)
    }

    fn same(sql: &str, dialect: Dialect) {
        let read = NamedSql::parse(sql, dialect).unwrap();
        assert_eq!((&*read.text, read.names.len()), (sql, 0));
    }

    #[test]
    fn parameters_are_numbered_by_first_occurrence() {
        let read = postgres("INSERT INTO t VALUES (:id, :seq::text, :id) -- :no").unwrap();
        assert_eq!(&*read.text, "INSERT INTO t VALUES ($1, $2::text, $1) -- :no");
        assert_eq!(read.names, ["id", "seq"]);
        let read = sqlite("UPDATE t SET a=:a_1 WHERE b=:b").unwrap();
        assert_eq!(
            (&*read.text, read.names),
            ("UPDATE t SET a=?1 WHERE b=?2", vec!["a_1".to_owned(), "b".to_owned()])
        );
    }

    #[test]
    fn values_replace_only_parameters() {
        let read = postgres("\n  INSERT INTO t VALUES(:a, ':a', :b::text,:a) ; -- :a\n").unwrap();
        assert_eq!(
            read.filled(|name| format!("<{name} $1 :a>")),
            "INSERT INTO t VALUES( <a $1 :a>, ':a',  <b $1 :a>::text, <a $1 :a>)  -- :a"
        );
        assert_eq!(postgres("SELECT:a").unwrap().filled(|_| "1".to_owned()), "SELECT 1");
        assert_eq!(postgres("SELECT 1").unwrap().filled(|_| String::new()), "SELECT 1");
    }

    #[test]
    fn quoted_text_and_comments_have_no_parameters() {
        for sql in [
            "SELECT ':a', \":b\" -- :c\n, 1",
            "SELECT 'it''s :a'",
            "SELECT E'\\':a', e'\\\\', 1",
            "SELECT /* :a /* :b */ :c */ 1",
            "SELECT $$ :a $$, $x$ :b $$ :c $x$",
            "SELECT a::text, b :: int, c[1:2], d[1 : 2], f(x := 1)",
            "SELECT a$b$c FROM t",
            "SELECT é::text, '→:a'",
            "SELECT U&\"d:a\"\"b\" , '\\'",
        ] {
            same(sql, Dialect::Postgres);
        }
        for sql in [
            "SELECT ':a', \":b\", `:c`, [:d] -- :e",
            "SELECT '\\', 1 /* /* :a */",
            "SELECT a FROM t WHERE b IN (1)",
        ] {
            same(sql, Dialect::Sqlite);
        }
    }

    #[test]
    fn a_parameter_after_a_quoted_string_is_found() {
        for sql in ["SELECT '\\', :a", "SELECT \"x\"\"y\",:a", "SELECT $q$ $ $q$ || :a"] {
            assert_eq!(postgres(sql).unwrap().names, ["a"], "{sql}");
        }
        assert_eq!(postgres("SELECT E'\\'' || :a").unwrap().names, ["a"]);
        assert_eq!(postgres("SELECT tile'\\' || :a").unwrap().names, ["a"], "no escapes there");
    }

    #[test]
    fn mysql_has_its_own_quotes_and_comments_and_no_numbers() {
        let read = NamedSql::parse("SELECT :a, :b, 1--:a", Dialect::MySql).unwrap();
        assert_eq!(&*read.text, "SELECT ?, ?, 1--?");
        assert_eq!(read.names, ["a", "b"]);
        same(r#"SELECT '\':a', "\":b", `:c\`, @d := 1 # :e"#, Dialect::MySql);
        assert!(NamedSql::parse("SELECT ?", Dialect::MySql).is_err());
    }

    #[test]
    fn unterminated_quotes_and_comments_are_reported() {
        for sql in ["SELECT 'a", "SELECT \"a", "SELECT /* /* */", "SELECT $x$ a $y$"] {
            assert!(postgres(sql).unwrap_err().contains("unterminated"), "{sql}");
        }
        assert!(sqlite("SELECT [a").is_err());
    }

    #[test]
    fn numbered_parameters_and_second_statements_are_refused() {
        for sql in ["SELECT $1", "SELECT a=$2"] {
            assert!(postgres(sql).unwrap_err().contains("numbered"), "{sql}");
        }
        for sql in ["SELECT ?", "SELECT ?1", "SELECT @a", "SELECT $a"] {
            assert!(sqlite(sql).unwrap_err().contains("numbered"), "{sql}");
        }
        assert!(postgres("SELECT 1; SELECT 2").unwrap_err().contains("more than one"));
        assert_eq!(&*postgres("SELECT :a ; -- done\n").unwrap().text, "SELECT $1  -- done");
        // These are PostgreSQL operators.
        for sql in ["SELECT a ? 'b', a @> b, a ?| c", "SELECT @ -1"] {
            same(sql, Dialect::Postgres);
        }
    }
}
