//! Finds elements and attributes by path.

use mlua::{LuaString, Table, Value};

use super::rules::{self, SPACE};
use crate::document::meter::Meter;
use crate::document::text::{Output, Text, invalid};
use crate::value::{Halt, mark_array};

/// A parsed path, such as `Lines/po:Line/@sku`.
pub(crate) struct Path<'a> {
    meter: &'a Meter<'a>,
    /// The path starts with `//`.
    at_any_depth: bool,
    steps: Vec<Step>,
}

enum Step {
    /// `None` matches any namespace or name.
    Element {
        namespace: Option<String>,
        name: Option<String>,
    },
    Attribute {
        key: String,
    },
}

/// Receives a match, and returns whether the search is over.
type Visitor<'a> = dyn FnMut(Value) -> Result<bool, Halt> + 'a;

impl<'a> Path<'a> {
    /// Parses a path. An empty one matches the element itself.
    pub(crate) fn parse(
        meter: &'a Meter<'a>,
        path: &str,
        prefixes: Option<&Table>,
    ) -> Result<Self, Halt> {
        rules::check_length(path)?;
        let mut rest = path.strip_prefix("//").unwrap_or(path);
        let mut parsed = Self { meter, at_any_depth: rest.len() < path.len(), steps: Vec::new() };
        let wrong = || invalid(format!("{path:?} is not a path such as \"Lines/Line/@sku\""));
        while !rest.is_empty() {
            let is_attribute = rest.starts_with('@');
            rest = &rest[usize::from(is_attribute)..];
            let mut namespace = None;
            if let Some((uri, after)) = rest.strip_prefix('{').and_then(|rest| rest.split_once('}'))
            {
                (namespace, rest) = (Some(uri.to_owned()), after);
            }
            let (mut name, after) = rest.split_once('/').unwrap_or((rest, ""));
            if let Some((prefix, local)) = name.split_once(':').filter(|_| namespace.is_none()) {
                (namespace, name) = (Some(resolve(prefix, prefixes)?), local);
            }
            let is_name = rules::check_name(name).is_ok();
            parsed.steps.push(match is_attribute {
                true if is_name && after.is_empty() => Step::Attribute {
                    key: rules::attribute_key(namespace.as_deref().unwrap_or_default(), name),
                },
                false if is_name || name == "*" => {
                    Step::Element { namespace, name: is_name.then(|| name.to_owned()) }
                }
                _ => return Err(wrong()),
            });
            rest = after;
        }
        Ok(parsed)
    }

    /// Returns the first match, or nil.
    pub(crate) fn first(&self, element: &Table) -> Result<Value, Halt> {
        let mut first = Value::Nil;
        self.walk(element, &self.steps, self.at_any_depth, 0, &mut |found| {
            first = found;
            Ok(true)
        })?;
        Ok(first)
    }

    pub(crate) fn all(&self, element: &Table) -> Result<Table, Halt> {
        let all = self.meter.lua.create_table()?;
        self.walk(element, &self.steps, self.at_any_depth, 0, &mut |found| {
            all.raw_push(found)?;
            Ok(false)
        })?;
        if all.raw_len() == 0 {
            mark_array(self.meter.lua, &all)?;
        }
        Ok(all)
    }

    /// Returns all the text in the first match, without surrounding whitespace.
    pub(crate) fn text(&self, element: &Table) -> Result<Option<LuaString>, Halt> {
        let first = self.first(element)?;
        if first.is_nil() {
            return Ok(None);
        }
        let mut out = Output::new(self.meter);
        self.collect(&first, 0, &mut out)?;
        self.meter.string(out.text.trim_matches(SPACE)).map(Some)
    }

    fn collect(&self, node: &Value, depth: usize, out: &mut Output<'_>) -> Result<(), Halt> {
        let element = match node {
            Value::Table(element) => element,
            text => return out.push(&[Text::of(self.meter, text)?.as_deref().unwrap_or_default()]),
        };
        rules::check_depth(depth)?;
        self.collect(&element.raw_get("text")?, depth + 1, out)?;
        let Value::Table(children) = element.raw_get("children")? else { return Ok(()) };
        for child in children.sequence_values::<Value>() {
            match child? {
                Value::Boolean(false) => self.meter.step(0)?,
                child => self.collect(&child, depth + 1, out)?,
            }
        }
        Ok(())
    }

    fn walk(
        &self,
        element: &Table,
        steps: &[Step],
        at_any_depth: bool,
        depth: usize,
        visit: &mut Visitor<'_>,
    ) -> Result<bool, Halt> {
        rules::check_depth(depth)?;
        let Some((step, rest)) = steps.split_first() else {
            return visit(Value::Table(element.clone()));
        };
        if let Step::Attribute { key } = step {
            let value = match element.raw_get("attributes")? {
                Value::Table(attributes) => attributes.raw_get(key.as_str())?,
                _ => Value::Nil,
            };
            let is_over = !value.is_nil() && visit(value)?;
            if is_over || !at_any_depth {
                return Ok(is_over);
            }
        }
        let Value::Table(children) = element.raw_get("children")? else { return Ok(false) };
        for child in children.sequence_values::<Value>() {
            self.meter.step(0)?;
            let Value::Table(child) = child? else { continue };
            if (step.matches(&child)? && self.walk(&child, rest, false, depth + 1, visit)?)
                || (at_any_depth && self.walk(&child, steps, true, depth + 1, visit)?)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Step {
    fn matches(&self, element: &Table) -> Result<bool, Halt> {
        let Self::Element { namespace, name } = self else { return Ok(false) };
        let has = |field: &str, wanted: Option<&str>| -> Result<bool, Halt> {
            let Some(wanted) = wanted else { return Ok(true) };
            Ok(match element.raw_get(field)? {
                Value::String(actual) => actual == wanted,
                _ => wanted.is_empty(),
            })
        };
        Ok(has("name", name.as_deref())? && has("namespace", namespace.as_deref())?)
    }
}

fn resolve(prefix: &str, prefixes: Option<&Table>) -> Result<String, Halt> {
    match prefixes.map(|prefixes| prefixes.raw_get(prefix)).transpose()? {
        Some(Value::String(uri)) => {
            let uri = uri.to_str().map_err(|_| invalid("a namespace is not UTF-8"))?;
            rules::check_length(&uri).map(|()| uri.to_string())
        }
        _ if prefix == "xml" => Ok(rules::XML.to_owned()),
        _ => Err(invalid(format!(
            "the path's prefix {prefix:?} needs a namespace: pass {{ {prefix} = \"URI\" }}, or \
             leave the prefix out"
        ))),
    }
}
