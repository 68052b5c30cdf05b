//! The rules for characters, names and namespaces, and the limits, which reading and writing share.

use crate::document::text::{invalid, too_large};
use crate::value::Halt;

const DEPTH_MAX: usize = 128;
const ATTRIBUTES_MAX: usize = 1_024;
/// Maximum number of namespace declarations in scope.
const BINDINGS_MAX: usize = 256;
/// Maximum length of a name or a namespace URI.
const NAME_BYTES_MAX: usize = 1_024;

pub(super) const SPACE: [char; 4] = [' ', '\t', '\r', '\n'];
pub(super) const XML: &str = "http://www.w3.org/XML/1998/namespace";
pub(super) const XSI: &str = "http://www.w3.org/2001/XMLSchema-instance";
const XMLNS: &str = "http://www.w3.org/2000/xmlns/";

/// Checks the depth of an element. The root's is 0.
pub(super) fn check_depth(depth: usize) -> Result<(), Halt> {
    if depth >= DEPTH_MAX {
        return Err(too_large(format!("elements are nested deeper than {DEPTH_MAX}")));
    }
    Ok(())
}

pub(super) fn check_attribute_count(count: usize) -> Result<(), Halt> {
    if count > ATTRIBUTES_MAX {
        return Err(too_large(format!("an element has more than {ATTRIBUTES_MAX} attributes")));
    }
    Ok(())
}

/// Whether XML cannot carry a character, even as a reference.
pub(super) fn is_forbidden(character: char) -> bool {
    matches!(character, '\0'..='\x08' | '\x0b' | '\x0c' | '\x0e'..='\x1f' | '\u{fffe}' | '\u{ffff}')
}

pub(super) fn forbidden(character: char) -> Halt {
    invalid(format!("XML does not allow the character U+{:04X}", u32::from(character)))
}

pub(super) fn check_characters(text: &str) -> Result<(), Halt> {
    text.chars().find(|character| is_forbidden(*character)).map(forbidden).map_or(Ok(()), Err)
}

fn starts_name(character: char) -> bool {
    matches!(character,
        'A'..='Z' | 'a'..='z' | '_' | '\u{c0}'..='\u{d6}' | '\u{d8}'..='\u{f6}' | '\u{f8}'..='\u{2ff}'
        | '\u{370}'..='\u{37d}' | '\u{37f}'..='\u{1fff}' | '\u{200c}' | '\u{200d}'
        | '\u{2070}'..='\u{218f}' | '\u{2c00}'..='\u{2fef}' | '\u{3001}'..='\u{d7ff}'
        | '\u{f900}'..='\u{fdcf}' | '\u{fdf0}'..='\u{fffd}' | '\u{10000}'..='\u{effff}')
}

fn continues_name(character: char) -> bool {
    starts_name(character)
        || matches!(character,
            '0'..='9' | '-' | '.' | '\u{b7}' | '\u{300}'..='\u{36f}' | '\u{203f}' | '\u{2040}')
}

/// Checks a name without a prefix.
pub(super) fn check_name(name: &str) -> Result<(), Halt> {
    check_length(name)?;
    if name.starts_with(starts_name) && name.chars().all(continues_name) {
        return Ok(());
    }
    Err(invalid("a name is empty or has a character that XML does not allow there"))
}

pub(super) fn check_length(name: &str) -> Result<(), Halt> {
    if name.len() > NAME_BYTES_MAX {
        return Err(too_large(format!("a name, namespace or path exceeds {NAME_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// Checks a name, and splits it into its prefix, which may be empty, and its local part.
pub(super) fn split_name(name: &str) -> Result<(&str, &str), Halt> {
    match name.split_once(':') {
        Some((prefix, local)) => check_name(prefix).and(check_name(local)).and(Ok((prefix, local))),
        None => check_name(name).and(Ok(("", name))),
    }
}

/// Returns the prefix that an attribute declares. It is empty for the default namespace.
pub(super) fn declared_prefix(attribute: &str) -> Option<&str> {
    match attribute.strip_prefix("xmlns")? {
        "" => Some(""),
        rest => rest.strip_prefix(':').filter(|prefix| !prefix.is_empty()),
    }
}

/// Returns an attribute's key in its element's table, which does not depend on the prefix.
pub(super) fn attribute_key(namespace: &str, local: &str) -> String {
    match namespace {
        "" => local.to_owned(),
        XML => format!("xml:{local}"),
        _ => format!("{{{namespace}}}{local}"),
    }
}

/// The namespace declarations in scope, as prefix and URI, outermost first.
#[derive(Default)]
pub(super) struct Scope(pub(super) Vec<(String, String)>);

impl Scope {
    pub(super) fn declare(&mut self, prefix: &str, uri: &str) -> Result<(), Halt> {
        check_length(uri)?;
        if !prefix.is_empty() {
            check_name(prefix)?;
        }
        if prefix == "xmlns" || uri == XMLNS || (prefix == "xml") != (uri == XML) {
            return Err(invalid("a namespace declaration uses a reserved prefix or URI"));
        }
        if uri.is_empty() && !prefix.is_empty() {
            return Err(invalid("a prefix is declared with an empty namespace"));
        }
        if self.0.len() >= BINDINGS_MAX {
            return Err(too_large(format!("more than {BINDINGS_MAX} namespaces are in scope")));
        }
        self.0.push((prefix.to_owned(), uri.to_owned()));
        Ok(())
    }

    /// Returns a prefix's namespace, which is empty for no namespace.
    pub(super) fn get(&self, prefix: &str) -> Option<&str> {
        let declared = self.0.iter().rev().find(|(declared, _)| declared == prefix);
        declared.map(|(_, uri)| uri.as_str()).or(match prefix {
            "" => Some(""),
            "xml" => Some(XML),
            _ => None,
        })
    }

    pub(super) fn resolve(&self, prefix: &str) -> Result<&str, Halt> {
        self.get(prefix).ok_or_else(|| invalid("a name has a prefix that is not declared"))
    }

    /// Returns a prefix that stands for a namespace.
    pub(super) fn prefix_of(&self, uri: &str) -> Option<&str> {
        let declared = self.0.iter().rev().filter(|(_, declared)| declared == uri);
        let mut prefixes = declared.map(|(prefix, _)| prefix.as_str()).chain(["xml"]);
        prefixes.find(|prefix| !prefix.is_empty() && self.get(prefix) == Some(uri))
    }
}
