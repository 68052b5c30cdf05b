//! Reads settings from `sendoff.toml`, rejecting unknown keys.

use std::path::Path;

use sendoff_brokers::target_drivers;
use sendoff_core::{Error, ErrorKind, Result};
use sendoff_stores::store_drivers;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::list::Item;
use super::routes::{Reader, RouteTable, line_of};
use super::settings::{self, LISTS, List};
use super::{Origin, Value};
use crate::exit::not_built;

const OPERATION: &str = "reading the configuration";

/// The parsed file.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) values: Vec<Value>,
    /// The entries of arrays of tables, in file order.
    pub(super) items: Vec<Item>,
    pub(super) routes: RouteTable,
}

/// Reads the file. Returns `None` if it is missing and was not named explicitly.
///
/// # Errors
/// If a named file is missing, or the file is unreadable, is not TOML or has an unknown key. The
/// error names the file and line.
pub(super) fn read(path: &Path, named: bool) -> Result<Option<Contents>> {
    let subject = path.display().to_string();
    let text = match sendoff_core::text::read_file(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && !named => return Ok(None),
        Err(error) => {
            return Err(Error::new(ErrorKind::Invalid, OPERATION)
                .subject(subject)
                .caused_by(error)
                .advice("pass a readable file with --config"));
        }
    };
    parse(path, &text).map(Some)
}

fn parse(path: &Path, text: &str) -> Result<Contents> {
    let root = DeTable::parse(text).map_err(|error| {
        // The parser's own Display quotes the line, which may hold a password.
        toml_error(OPERATION, &format!("it is not TOML: {}", error.message()), path, text, &error)
    })?;
    if ["db", "tenant"].into_iter().all(|key| root.get_ref().contains_key(key)) {
        return Err(Error::invalid(
            OPERATION,
            "this is a host's file, which only `sendoff host` reads",
        )
        .subject(path.display().to_string())
        .advice("pass its db.url with --store, instead of --config"));
    }
    let mut visitor = Visitor { reader: Reader { path, text }, contents: Contents::default() };
    visitor.table("", root.get_ref())?;
    visitor.contents.routes.check()?;
    Ok(visitor.contents)
}

/// Reports a TOML error with its line, and names a character there that only looks like syntax.
/// Text copied from a web page or a word processor has those.
pub(crate) fn toml_error(
    operation: &'static str,
    detail: &str,
    path: &Path,
    text: &str,
    cause: &toml::de::Error,
) -> Error {
    let line = cause.span().map_or(1, |span| line_of(text, span.start));
    let error = Error::invalid(operation, detail).subject(format!("{}:{line}", path.display()));
    let mut characters = (1..).zip(text.lines().nth(line - 1).unwrap_or_default().chars());
    let advice = characters.find_map(|(column, character)| {
        let (name, fix) = match character {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", "type a plain space"),
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
                ("an invisible character", "delete it")
            }
            '‘'..='‟' => ("a typographic quote", "type a straight one"),
            '\u{80}'.. if character.is_whitespace() => ("a special space", "type a plain space"),
            _ => return None,
        };
        Some(format!("column {column} has {name} (U+{:04X}); {fix}", u32::from(character)))
    });
    match advice {
        Some(advice) => error.advice(advice),
        None => error,
    }
}

/// Removes the `known` settings from another file's root table, and returns their values.
///
/// # Errors
/// If one of their tables has an unknown key.
#[cfg(feature = "script")]
pub(crate) fn take_settings(
    known: &[sendoff_core::backend::Setting],
    path: &Path,
    text: &str,
    root: &mut DeTable<'_>,
) -> Result<Vec<Value>> {
    let (taken, rest): (DeTable<'_>, _) = std::mem::take(root).into_iter().partition(|(key, _)| {
        let key = key.get_ref();
        settings::is_table(known, key) || known.iter().any(|setting| setting.key == key)
    });
    *root = rest;
    let mut visitor = Visitor { reader: Reader { path, text }, contents: Contents::default() };
    visitor.table("", &taken)?;
    Ok(visitor.contents.values)
}

struct Visitor<'a> {
    reader: Reader<'a>,
    contents: Contents,
}

impl Visitor<'_> {
    fn table(&mut self, prefix: &str, table: &DeTable<'_>) -> Result<()> {
        for (name, value) in table {
            let key = if prefix.is_empty() {
                name.get_ref().to_string()
            } else {
                format!("{prefix}.{}", name.get_ref())
            };
            let line = line_of(self.reader.text, name.span().start);
            if key == "target" {
                self.contents.routes.targets = self.reader.targets(value)?;
            } else if key == "route" {
                self.contents.routes.routes = self.reader.routes(value)?;
            } else if let Some(list) = LISTS.iter().find(|list| list.key == key) {
                self.list(list, value, line)?;
            } else if let (DeValue::Table(inner), true) =
                (value.get_ref(), settings::is_table(&settings::ALL, &key))
            {
                self.table(&key, inner)?;
            } else {
                self.value(&key, value, line)?;
            }
        }
        Ok(())
    }

    fn value(&mut self, key: &str, value: &Spanned<DeValue<'_>>, line: usize) -> Result<()> {
        let Some(setting) = settings::find(key) else {
            if store_drivers().disabled().chain(target_drivers().disabled()).any(|off| off == key) {
                return Err(not_built(OPERATION, key).subject(self.origin(line).to_string()));
            }
            let mut known: Vec<&str> = settings::ALL.iter().map(|setting| setting.key).collect();
            known.extend(LISTS.iter().map(|list| list.key));
            known.extend(["[target.NAME]", "[[route]]"]);
            return Err(self.unknown(line, key, &known));
        };
        let value = self.read(setting.key, value, line)?;
        self.contents.values.push(value);
        Ok(())
    }

    /// Reads an array of tables.
    fn list(
        &mut self,
        list: &'static List,
        value: &Spanned<DeValue<'_>>,
        line: usize,
    ) -> Result<()> {
        let tables = value.get_ref().as_array().map(|array| array.iter()).unwrap_or_default();
        let is_list = value.get_ref().is_array();
        for table in tables {
            let line = line_of(self.reader.text, table.span().start);
            let Some(inner) = table.get_ref().as_table() else {
                return Err(self.no_list(line, list));
            };
            let mut item = Item { list: list.key, origin: self.origin(line), values: Vec::new() };
            for (name, value) in inner {
                let line = line_of(self.reader.text, name.span().start);
                let key = format!("{}.{}", list.key, name.get_ref());
                let Some((key, _)) = list.entries.iter().find(|(entry, _)| *entry == key) else {
                    let known: Vec<&str> = list.entries.iter().map(|(entry, _)| *entry).collect();
                    return Err(self.unknown(line, &key, &known));
                };
                item.values.push(self.read(key, value, line)?);
            }
            self.contents.items.push(item);
        }
        if is_list { Ok(()) } else { Err(self.no_list(line, list)) }
    }

    fn read(&self, key: &'static str, value: &Spanned<DeValue<'_>>, line: usize) -> Result<Value> {
        let text = self.reader.text(key, value)?;
        Ok(Value { key, text, origin: self.origin(line) })
    }

    fn origin(&self, line: usize) -> Origin {
        Origin::File(self.reader.path.to_path_buf(), line)
    }

    fn refused(&self, line: usize, detail: String) -> Error {
        Error::invalid(OPERATION, detail).subject(format!("{}:{line}", self.reader.path.display()))
    }

    fn unknown(&self, line: usize, key: &str, known: &[&str]) -> Error {
        self.refused(line, format!("`{key}` is not a setting"))
            .advice(format!("the settings are {}", known.join(", ")))
    }

    fn no_list(&self, line: usize, list: &List) -> Error {
        self.refused(line, format!("`{}` is a list of tables", list.key))
            .advice(format!("write [[{}]], with two brackets, above each of them", list.key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_text(text: &str) -> Result<Contents> {
        parse(Path::new("sendoff.toml"), text)
    }

    #[test]
    fn keys_are_read_with_their_lines() {
        let read = read_text("store = 'sqlite:a.db'\n\n[relay]\nin_flight = 1_000\n").unwrap();
        let seen: Vec<_> =
            read.values.iter().map(|v| (v.key, v.text.as_str(), v.origin.to_string())).collect();
        assert!(seen.contains(&("store", "sqlite:a.db", "sendoff.toml:1".into())), "{seen:?}");
        assert!(seen.contains(&("relay.in_flight", "1000", "sendoff.toml:4".into())), "{seen:?}");
    }

    #[test]
    fn an_unknown_key_is_refused_with_its_line() {
        for (text, line) in [
            ("\nstroe = 'x'\n", 2),
            ("[relay]\nleese = '1s'\n", 2),
            ("[store]\nurl = 'x'\n", 1),
            ("[other]\nx = 1\n", 1),
            ("[[relay.override]]\ntopics = 'a'\n[[relay.override]]\ntopic = 'b'\n", 4),
            ("[relay]\n[relay.override]\ntopics = 'b'\n", 2),
            ("[relay]\noverride = [1]\n", 2),
        ] {
            let error = read_text(text).unwrap_err().to_string();
            assert!(error.contains(&format!("sendoff.toml:{line}")), "{error}");
        }
    }

    #[test]
    fn a_hosts_file_is_recognized() {
        let error = read_text("[db]\nurl = 'x'\n[tenant.shop]\n").unwrap_err().to_string();
        assert!(error.contains("a host's file") && error.contains("--store"), "{error}");
    }

    #[test]
    fn the_tables_of_a_list_are_read_in_their_order_with_their_lines() {
        let read = read_text(
            "[relay]\nhold = 'none'\n\n[[relay.override]]\ntopics = 'a'\nattempts_max = 5\n\
             [[relay.override]]\ntopics = 'b'\n",
        )
        .unwrap();
        let seen: Vec<(String, Vec<&str>)> = read
            .items
            .iter()
            .map(|item| {
                let values = item.values.iter().map(|value| value.text.as_str());
                (item.origin.to_string(), values.collect())
            })
            .collect();
        let expected = [
            ("sendoff.toml:4".to_owned(), vec!["5", "a"]),
            ("sendoff.toml:7".to_owned(), vec!["b"]),
        ];
        let sorted: Vec<(String, Vec<&str>)> = seen
            .into_iter()
            .map(|(origin, mut values)| {
                values.sort_unstable();
                (origin, values)
            })
            .collect();
        assert_eq!(sorted, expected);
    }

    #[test]
    fn a_syntax_error_names_the_line_and_quotes_no_value() {
        let error =
            read_text("to = 'x'\nstore = 'postgres://u:secret@h/d\n").unwrap_err().to_string();
        assert!(error.contains("sendoff.toml:2"), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }

    #[test]
    fn a_syntax_error_names_a_character_that_looks_like_syntax() {
        for (line, expected) in [
            ("store\u{a0}= 'x'", "column 6 has a no-break space (U+00A0)"),
            ("store =\u{a0}'x'", "no-break space"),
            ("store = 'x'\u{202f}", "no-break space"),
            ("\u{a0}", "no-break space"),
            ("[relay]\u{a0}", "no-break space"),
            ("\u{feff}[relay]", "invisible character"),
            ("store = “x”", "typographic quote"),
        ] {
            let error = read_text(&format!("to = 'x'\n{line}\n")).unwrap_err().to_string();
            assert!(error.contains("sendoff.toml:2") && error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_value_of_another_type_is_refused() {
        let error = read_text("source = ['a']\n").unwrap_err().to_string();
        assert!(error.contains("of type array"), "{error}");
    }
}
