//! Writes tables as well-formed XML.

use std::collections::HashSet;

use mlua::{LuaString, Table, Value};
use sendoff_core::text::BYTE_ORDER_MARK;

use super::detect;
use super::rules::{self, Scope};
use crate::document::charset::Charset;
use crate::document::meter::Meter;
use crate::document::text::{Output, Text, array_length, invalid};
use crate::value::Halt;

const FIELDS: [&str; 7] = ["name", "namespace", "prefix", "attributes", "text", "children", "line"];

/// The options of `xml.encode`.
#[derive(Clone, Default)]
pub(crate) struct Writing {
    pub(crate) charset: Charset,
    pub(crate) declaration: bool,
    pub(crate) doctype: Option<Doctype>,
    /// One level of indentation.
    pub(crate) indent: Option<String>,
}

/// The identifiers of an external DTD.
#[derive(Clone)]
pub(crate) struct Doctype {
    pub(crate) system: String,
    pub(crate) public: Option<String>,
}

pub(crate) fn write(meter: &Meter<'_>, root: &Table, options: &Writing) -> Result<LuaString, Halt> {
    let bytes = document(meter, root, options)?;
    if options.charset.is_unicode() || detect(&bytes.as_bytes())?.0.name == options.charset.name {
        return Ok(bytes);
    }
    // These bytes would be read back as UTF-8. Character references avoid that, except in names.
    let ascii = Writing { charset: options.charset.only_ascii(), ..options.clone() };
    match document(meter, root, &ascii) {
        Err(Halt::Host(_)) => Ok(bytes),
        written => written,
    }
}

fn document(meter: &Meter<'_>, root: &Table, options: &Writing) -> Result<LuaString, Halt> {
    let charset = options.charset;
    let mut out = Output::new(meter);
    if charset.is_utf16() {
        out.push(&[BYTE_ORDER_MARK])?;
    }
    if options.declaration {
        out.push(&["<?xml version=\"1.0\" encoding=\"", charset.name, "\"?>\n"])?;
    } else if !charset.is_unicode() {
        return Err(invalid(format!("a document in {} needs its declaration", charset.name)));
    }
    let mut writer = Writer { meter, options, out, scope: Scope::default(), open: Vec::new() };
    if let Err(halt) = writer.element(root, options.indent.as_deref()) {
        return Err(match writer.open.len() {
            0 => halt,
            depth => {
                halt.within(format!("in {}", writer.open[depth.saturating_sub(4)..].join("/")))
            }
        });
    }
    if options.indent.is_some() {
        writer.out.push(&["\n"])?;
    }
    charset.encode(meter, &writer.out.text)
}

struct Writer<'a> {
    meter: &'a Meter<'a>,
    options: &'a Writing,
    out: Output<'a>,
    scope: Scope,
    /// The names of the open elements.
    open: Vec<String>,
}

impl Writer<'_> {
    fn element(&mut self, element: &Table, indent: Option<&str>) -> Result<(), Halt> {
        let depth = self.open.len();
        rules::check_depth(depth).map_err(|halt| halt.within("an element may contain itself"))?;
        let outer_scope = self.scope.0.len();
        let preserves_space = self.start_tag(element)?;
        let text = self.field(element, "text")?.filter(|text| !text.is_empty());
        let children = table(element, "children")?;
        let length = children.as_ref().map(|table| array_length(self.meter, table, "children"));
        let length = length.transpose()?.unwrap_or(0);
        let children = || children.iter().flat_map(Table::sequence_values::<Value>);
        if text.is_none() && length == 0 {
            self.out.push(&["/>"])?;
        } else {
            // Indentation would change the text around it.
            let is_text = |child: mlua::Result<Value>| {
                !matches!(child, Ok(Value::Table(_) | Value::Boolean(false)))
            };
            let indent =
                indent.filter(|_| text.is_none() && !preserves_space && !children().any(is_text));
            self.out.push(&[">"])?;
            self.escaped(text.as_deref().unwrap_or_default(), false)?;
            let mut has_elements = false;
            for child in children() {
                self.meter.step(0)?;
                match child? {
                    Value::Boolean(false) => {}
                    Value::Table(child) => {
                        has_elements = true;
                        self.new_line(indent, depth + 1)?;
                        self.element(&child, indent)?;
                    }
                    other => {
                        let text = Text::of(self.meter, &other)?;
                        self.escaped(text.as_deref().unwrap_or_default(), false)?;
                    }
                }
            }
            self.new_line(indent.filter(|_| has_elements), depth)?;
            self.out.push(&["</", &self.open[depth], ">"])?;
        }
        self.open.pop();
        self.scope.0.truncate(outer_scope);
        Ok(())
    }

    fn new_line(&mut self, indent: Option<&str>, depth: usize) -> Result<(), Halt> {
        indent.map_or(Ok(()), |indent| self.out.push(&["\n", &indent.repeat(depth)]))
    }

    fn field(&self, element: &Table, name: &str) -> Result<Option<Text>, Halt> {
        Text::of(self.meter, &element.raw_get(name)?).map_err(|halt| halt.within(name))
    }

    /// Writes a start tag up to its `>`, and returns whether it has `xml:space="preserve"`.
    fn start_tag(&mut self, element: &Table) -> Result<bool, Halt> {
        for pair in element.pairs::<Value, Value>() {
            if !matches!(pair?.0, Value::String(key) if FIELDS.iter().any(|field| key == *field)) {
                return Err(invalid(format!("an element's fields are {}", FIELDS.join(", "))));
            }
        }
        let outer_scope = self.scope.0.len();
        let attributes = self.attributes(element)?;
        let name = self.element_name(element, outer_scope)?;
        if let Some(doctype) = self.options.doctype.as_ref().filter(|_| self.open.is_empty()) {
            self.doctype(&name, doctype)?;
        }
        self.out.push(&["<"])?;
        self.name(&name)?;
        self.open.push(name);
        let (mut seen, mut named) = (HashSet::new(), Vec::new());
        for (key, value) in &attributes {
            self.meter.step(key.len())?;
            named.push((self.attribute_name(key, &mut seen)?, value));
        }
        for index in outer_scope..self.scope.0.len() {
            let (prefix, uri) = self.scope.0[index].clone();
            let colon = if prefix.is_empty() { "" } else { ":" };
            self.attribute(&format!("xmlns{colon}{prefix}"), &uri)?;
        }
        for (name, value) in &named {
            self.attribute(name, value)?;
        }
        Ok(named.iter().any(|(name, value)| name == "xml:space" && &value[..] == "preserve"))
    }

    /// Returns the attributes sorted by key, and brings namespace declarations into scope.
    fn attributes(&mut self, element: &Table) -> Result<Vec<(Text, Text)>, Halt> {
        let mut all = Vec::new();
        let Some(attributes) = table(element, "attributes")? else { return Ok(all) };
        for (count, pair) in (1..).zip(attributes.pairs::<Value, Value>()) {
            rules::check_attribute_count(count)?;
            let (key, value) = pair?;
            let text =
                |value| Text::of(self.meter, value).map_err(|halt| halt.within("attributes"));
            all.extend(text(&key)?.zip(text(&value)?));
        }
        all.sort_unstable_by(|(one, _), (other, _)| one[..].cmp(&other[..]));
        for (key, uri) in &all {
            // Decoding repeats the declarations that values depend on.
            if let Some(prefix) = rules::declared_prefix(key)
                && (uri.is_empty() || self.scope.get(prefix) != Some(&uri[..]))
            {
                self.scope.declare(prefix, uri)?;
            }
        }
        all.retain(|(key, _)| rules::declared_prefix(key).is_none());
        Ok(all)
    }

    /// Returns an element's name with its prefix, and declares its namespace if necessary.
    fn element_name(&mut self, element: &Table, outer_scope: usize) -> Result<String, Halt> {
        let name = self.field(element, "name")?.ok_or_else(|| invalid("an element has no name"))?;
        let (prefix, local) = rules::split_name(&name)?;
        let field = self.field(element, "prefix")?;
        let prefix = field.as_deref().filter(|_| prefix.is_empty()).unwrap_or(prefix);
        if let Some(uri) = self.field(element, "namespace")?.as_deref()
            && self.scope.get(prefix) != Some(uri)
        {
            if let Some(known) = self.scope.prefix_of(uri).filter(|_| prefix.is_empty()) {
                return Ok(format!("{known}:{local}"));
            }
            if self.scope.0[outer_scope..].iter().any(|(declared, _)| declared == prefix) {
                return Err(invalid("an element's namespace contradicts its xmlns attribute"));
            }
            self.scope.declare(prefix, uri)?;
        }
        self.scope.resolve(prefix)?;
        Ok(if prefix.is_empty() { local.to_owned() } else { format!("{prefix}:{local}") })
    }

    /// Returns an attribute's name with its prefix, and declares its namespace if necessary.
    fn attribute_name(&mut self, key: &str, seen: &mut HashSet<String>) -> Result<String, Halt> {
        let name = match key.strip_prefix('{').and_then(|key| key.rsplit_once('}')) {
            Some((uri, local)) => {
                rules::check_name(local)?;
                if self.scope.prefix_of(uri).is_none() {
                    let usual = (uri == rules::XSI).then(|| "xsi".to_owned());
                    let numbered = (1_usize..).map(|number| format!("ns{number}"));
                    let mut prefixes = usual.into_iter().chain(numbered);
                    let free = prefixes.find(|prefix| self.scope.get(prefix).is_none());
                    self.scope.declare(&free.unwrap_or_default(), uri)?;
                }
                format!("{}:{local}", self.scope.prefix_of(uri).unwrap_or_default())
            }
            None => rules::split_name(key).map(|_| key.to_owned())?,
        };
        if let Some((prefix, local)) = name.split_once(':')
            && !seen.insert(rules::attribute_key(self.scope.resolve(prefix)?, local))
        {
            return Err(invalid("an attribute appears twice"));
        }
        Ok(name)
    }

    fn attribute(&mut self, name: &str, value: &str) -> Result<(), Halt> {
        self.out.push(&[" "])?;
        self.name(name)?;
        self.out.push(&["=\""])?;
        self.escaped(value, true)?;
        self.out.push(&["\""])
    }

    fn doctype(&mut self, root: &str, doctype: &Doctype) -> Result<(), Halt> {
        let Doctype { system, public } = doctype;
        let in_uri = |c: char| c.is_ascii_graphic() && !"\"#".contains(c);
        let in_public = |c: char| c.is_ascii_alphanumeric() || " -'()+,./:=?;!*#@$_%".contains(c);
        if !system.chars().all(in_uri) || !public.iter().flat_map(|id| id.chars()).all(in_public) {
            return Err(invalid("the doctype has a character that its identifiers do not allow"));
        }
        match public {
            Some(public) => self.out.push(&["<!DOCTYPE ", root, " PUBLIC \"", public, "\""])?,
            None => self.out.push(&["<!DOCTYPE ", root, " SYSTEM"])?,
        }
        self.out.push(&[" \"", system, "\">\n"])
    }

    /// Writes a name, which cannot use character references.
    fn name(&mut self, name: &str) -> Result<(), Halt> {
        self.options.charset.check(self.meter, name)?;
        self.out.push(&[name])
    }

    fn escaped(&mut self, text: &str, in_attribute: bool) -> Result<(), Halt> {
        let mut from = 0;
        for (at, character) in text.char_indices() {
            // A parser would normalise these whitespace characters if they were written as they are.
            let reference = match character {
                '&' => "&amp;",
                '<' => "&lt;",
                '>' => "&gt;",
                '\r' => "&#13;",
                '"' if in_attribute => "&quot;",
                '\n' if in_attribute => "&#10;",
                '\t' if in_attribute => "&#9;",
                _ if rules::is_forbidden(character) => return Err(rules::forbidden(character)),
                _ => continue,
            };
            self.out.push(&[&text[from..at], reference])?;
            from = at + 1;
        }
        self.out.push(&[&text[from..]])
    }
}

fn table(element: &Table, name: &str) -> Result<Option<Table>, Halt> {
    match element.raw_get(name)? {
        Value::Nil => Ok(None),
        null if null.is_null() => Ok(None),
        Value::Table(table) => Ok(Some(table)),
        other => Err(invalid(format!("{name} must be a table, got {}", other.type_name()))),
    }
}
