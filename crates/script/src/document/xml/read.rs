//! Reads XML into tables, and checks what `quick-xml` leaves unchecked.
//!
//! A DOCTYPE is skipped. No entity that it declares is expanded, and nothing is ever fetched.

use mlua::{Table, Value};
use quick_xml::errors::{Error, IllFormedError};
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesRef, BytesStart, Event};
use quick_xml::{Reader, XmlVersion};
use sendoff_core::text::BYTE_ORDER_MARK;

use super::rules::{self, SPACE, Scope};
use crate::document::charset::Charset;
use crate::document::meter::Meter;
use crate::document::text::{Lines, invalid};
use crate::value::Halt;

const BAD_REFERENCE: &str = "an & starts neither a character reference nor one of &amp; &lt; &gt; \
                             &quot; &apos; (other entities are never expanded)";

/// Returns the root element.
pub(crate) fn read(meter: &Meter<'_>, bytes: &[u8], charset: Charset) -> Result<Table, Halt> {
    let text = charset.decode(meter, bytes)?;
    let text = text.trim_start_matches(BYTE_ORDER_MARK);
    let mut lines = Lines::new(text.as_bytes());
    for (index, (at, character)) in text.char_indices().enumerate() {
        if index.is_multiple_of(1_024) {
            meter.step(1_024)?;
        }
        if rules::is_forbidden(character) {
            return Err(lines.error(at, rules::forbidden(character)));
        }
    }
    let mut reader = Reader::from_str(text);
    reader.config_mut().enable_all_checks(true);
    reader.config_mut().expand_empty_elements = true;
    let mut tree = Tree {
        meter,
        scope: Scope::default(),
        open: Vec::new(),
        root: None,
        text: String::new(),
        has_doctype: false,
    };
    let offset = |reader: &Reader<&[u8]>| usize::try_from(reader.buffer_position()).unwrap_or(0);
    let first = text.len() - text.trim_start_matches(SPACE).len();
    loop {
        let start = offset(&reader);
        let event =
            reader.read_event().map_err(|error| lines.error(start, tree.explain(&error)))?;
        meter.step(offset(&reader).saturating_sub(start))?;
        let mut at = start;
        let added = match &event {
            Event::Eof => return tree.finish().map_err(|halt| lines.error(start, halt)),
            Event::Decl(declaration) if start == first && declaration.version().is_ok() => Ok(()),
            Event::Text(text) => {
                let blank = text.len() - text.trim_start_matches(SPACE).len();
                at += text.find("]]>").unwrap_or(blank);
                tree.add(&event, 0)
            }
            _ => tree.add(&event, lines.at(start)),
        };
        added.map_err(|halt| lines.error(at, halt))?;
    }
}

/// An element whose end tag has not been read.
struct Open {
    element: Table,
    children: Table,
    line: usize,
    /// The number of namespace declarations outside it.
    outer_scope: usize,
    /// `xml:space="preserve"` applies.
    preserves_space: bool,
    /// It has text other than indentation.
    has_text: bool,
}

struct Tree<'a> {
    meter: &'a Meter<'a>,
    scope: Scope,
    open: Vec<Open>,
    root: Option<Table>,
    /// The text since the last tag.
    text: String,
    has_doctype: bool,
}

impl Tree<'_> {
    /// Describes a parser's error. Its own messages for ill-formed XML quote the document.
    fn explain(&self, error: &Error) -> Halt {
        invalid(match (error, self.open.last()) {
            (Error::Syntax(error), _) => error.to_string(),
            (Error::IllFormed(IllFormedError::MismatchedEndTag { .. }), Some(open)) => {
                format!("the end tag does not match the start tag on line {}", open.line)
            }
            (Error::IllFormed(IllFormedError::UnmatchedEndTag(_)), _) => {
                "an end tag has no start tag".to_owned()
            }
            (Error::IllFormed(IllFormedError::UnclosedReference), _) => BAD_REFERENCE.to_owned(),
            (Error::IllFormed(IllFormedError::DoubleHyphenInComment), _) => {
                "a comment contains --".to_owned()
            }
            _ => "the XML is not well-formed".to_owned(),
        })
    }

    fn add(&mut self, event: &Event<'_>, line: usize) -> Result<(), Halt> {
        // Normalising line endings and attribute values copies the event's text.
        self.meter.scratch(self.text.len() + 2 * event.len())?;
        match event {
            Event::Start(tag) => self.start(tag, line),
            Event::End(_) => self.end(),
            Event::Text(text) if self.open.is_empty() && is_space(text) => Ok(()),
            Event::Text(text) if text.contains("]]>") => Err(invalid("text contains ]]>")),
            Event::Text(text) => self.add_text(&text.xml10_content()),
            Event::CData(text) => self.add_text(&text.xml10_content()),
            Event::GeneralRef(reference) => self.add_reference(reference),
            Event::Comment(_) => Ok(()),
            Event::PI(instruction) if !instruction.target().eq_ignore_ascii_case("xml") => {
                rules::check_name(instruction.target())
            }
            Event::DocType(_) if !self.has_doctype && self.root.is_none() => {
                self.has_doctype = true;
                Ok(())
            }
            _ => Err(invalid("an XML declaration or DOCTYPE is malformed or misplaced")),
        }
    }

    fn add_text(&mut self, text: &str) -> Result<(), Halt> {
        if self.open.is_empty() {
            return Err(invalid("there is text outside the root element"));
        }
        self.text.push_str(text);
        Ok(())
    }

    fn add_reference(&mut self, reference: &BytesRef<'_>) -> Result<(), Halt> {
        match reference.resolve_char_ref() {
            Ok(Some(character)) if rules::is_forbidden(character) => {
                Err(rules::forbidden(character))
            }
            Ok(Some(character)) => self.add_text(character.encode_utf8(&mut [0; 4])),
            _ => {
                self.add_text(resolve_xml_entity(reference).ok_or_else(|| invalid(BAD_REFERENCE))?)
            }
        }
    }

    fn start(&mut self, tag: &BytesStart<'_>, line: usize) -> Result<(), Halt> {
        if self.open.is_empty() && self.root.is_some() {
            return Err(invalid("there is a second root element"));
        }
        rules::check_depth(self.open.len())?;
        let lua = self.meter.lua;
        let (prefix, name) = rules::split_name(tag.name().into_inner())?;
        let outer_scope = self.scope.0.len();
        let attributes = self.attributes(tag)?;
        let preserves_space = match attributes.raw_get::<Option<mlua::LuaString>>("xml:space")? {
            Some(space) => space == "preserve",
            None => self.open.last().is_some_and(|parent| parent.preserves_space),
        };
        let (element, children) = (lua.create_table_with_capacity(0, 4)?, lua.create_table()?);
        for (key, text) in
            [("name", name), ("prefix", prefix), ("namespace", self.scope.resolve(prefix)?)]
        {
            if !text.is_empty() {
                element.raw_set(key, text)?;
            }
        }
        element.raw_set("attributes", attributes)?;
        element.raw_set("children", &children)?;
        element.raw_set("line", line)?;
        self.flush_text()?;
        match self.open.last() {
            Some(parent) => parent.children.raw_push(&element)?,
            None => self.root = Some(element.clone()),
        }
        let has_text = preserves_space;
        self.open.push(Open { element, children, line, outer_scope, preserves_space, has_text });
        Ok(())
    }

    /// Reads a tag's attributes, and brings its namespace declarations into scope.
    fn attributes(&mut self, tag: &BytesStart<'_>) -> Result<Table, Halt> {
        let malformed = || invalid("an attribute is malformed; expected name=\"value\"");
        let mut pairs = Vec::new();
        for attribute in tag.attributes().with_checks(false) {
            let attribute = attribute.map_err(|_| malformed())?;
            let name = attribute.key.into_inner();
            self.meter.step(name.len() + attribute.value.len())?;
            rules::check_attribute_count(pairs.len() + 1)?;
            let before = &tag[..name.as_ptr().addr() - tag.as_ptr().addr()];
            if !before.ends_with(SPACE) || attribute.value.contains('<') {
                return Err(malformed());
            }
            let value = attribute.normalized_value(XmlVersion::Implicit1_0);
            let value = value.map_err(|_| invalid(BAD_REFERENCE))?;
            rules::check_characters(&value)?;
            if let Some(prefix) = rules::declared_prefix(name) {
                self.scope.declare(prefix, &value)?;
            }
            pairs.push((name, value));
        }
        let (attributes, mut values) = (self.meter.lua.create_table()?, Vec::new());
        for (name, value) in pairs {
            self.meter.step(value.len())?;
            let key = match rules::split_name(name)? {
                ("" | "xmlns", _) => name.to_owned(),
                (prefix, local) => rules::attribute_key(self.scope.resolve(prefix)?, local),
            };
            if !attributes.raw_get::<Value>(key.as_str())?.is_nil() {
                return Err(invalid("an attribute appears twice"));
            }
            let is_type = key.strip_suffix("}type").is_some_and(|uri| uri.ends_with(rules::XSI));
            attributes.raw_set(key, &*value)?;
            values.push((value, is_type));
        }
        for (value, is_type) in values {
            self.keep_declaration(&attributes, &value, is_type)?;
        }
        Ok(attributes)
    }

    /// Copies the declaration that a value such as `po:Order` depends on to its element, which a
    /// script may write without its ancestors.
    fn keep_declaration(&self, attributes: &Table, value: &str, is_type: bool) -> Result<(), Halt> {
        let (prefix, key) = match value.trim_matches(SPACE).split_once(':') {
            Some((prefix, local)) if !prefix.is_empty() && rules::check_name(local).is_ok() => {
                (prefix, "xmlns:")
            }
            None if is_type => ("", "xmlns"),
            _ => return Ok(()),
        };
        if let Some(uri) = self.scope.get(prefix).filter(|uri| !["", rules::XML].contains(uri)) {
            attributes.raw_set(format!("{key}{prefix}"), uri)?;
        }
        Ok(())
    }

    /// Makes the pending text a child of the open element.
    fn flush_text(&mut self) -> Result<(), Halt> {
        if let Some(open) = self.open.last_mut().filter(|_| !self.text.is_empty()) {
            open.has_text |= !(is_space(&self.text) && self.text.contains('\n'));
            open.children.raw_push(self.meter.string(&self.text)?)?;
            self.text.clear();
        }
        Ok(())
    }

    fn end(&mut self) -> Result<(), Halt> {
        if self.open.last().is_some_and(|open| open.children.raw_len() > 0) {
            self.flush_text()?;
        }
        let Some(open) = self.open.pop() else { return Ok(()) };
        if self.text.contains(':') {
            self.keep_declaration(&open.element.raw_get("attributes")?, &self.text, false)?;
        }
        self.scope.0.truncate(open.outer_scope);
        let length = open.children.raw_len();
        if length == 0 {
            open.element.raw_set("text", self.meter.string(&self.text)?)?;
            self.text.clear();
        } else if !open.has_text {
            // Drop the indentation.
            let mut kept = 0_usize;
            for position in 1..=length {
                self.meter.step(0)?;
                let child: Value = open.children.raw_get(position)?;
                open.children.raw_set(position, Value::Nil)?;
                if child.is_table() {
                    kept += 1;
                    open.children.raw_set(kept, child)?;
                }
            }
        }
        Ok(())
    }

    fn finish(self) -> Result<Table, Halt> {
        if let Some(open) = self.open.last() {
            return Err(invalid(format!(
                "the element that starts on line {} is never closed; the file may be truncated",
                open.line
            )));
        }
        self.root.ok_or_else(|| invalid("there is no root element"))
    }
}

fn is_space(text: &str) -> bool {
    text.trim_start_matches(SPACE).is_empty()
}
