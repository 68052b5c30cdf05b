//! Reads YAML into JSON values. Scalars stay text, as Kafka Connect takes them.
//!
//! The library's own loader is not used, because it expands aliases without a limit.

use std::collections::HashMap;

use serde_json::{Map, Value};
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

const DEPTH_MAX: usize = 64;
/// For all values, with each alias counted as a copy.
const BYTES_MAX: usize = 32 << 20;

struct Reader<'a> {
    parser: Parser<std::str::Chars<'a>>,
    /// Each with its size.
    anchors: HashMap<usize, (Value, usize)>,
    bytes: usize,
}

pub(super) fn documents(text: &str) -> Result<Vec<Value>, String> {
    let parser = Parser::new_from_str(text);
    let (mut reader, mut documents) =
        (Reader { parser, anchors: HashMap::new(), bytes: 0 }, Vec::new());
    loop {
        match reader.next()? {
            Event::StreamEnd => return Ok(documents),
            event => documents.extend(reader.value(event, 0)?),
        }
    }
}

impl Reader<'_> {
    fn next(&mut self) -> Result<Event, String> {
        let invalid = |error: yaml_rust2::ScanError| {
            format!("invalid YAML at line {}", error.marker().line())
        };
        self.parser.next_token().map(|(event, _)| event).map_err(invalid)
    }

    /// The values up to the end of a sequence or mapping.
    fn children(&mut self, depth: usize) -> Result<Vec<Value>, String> {
        let mut values = Vec::new();
        loop {
            let event = self.next()?;
            let Some(value) = self.value(event, depth + 1)? else { return Ok(values) };
            values.push(value);
        }
    }

    /// `None` if the event begins no value.
    fn value(&mut self, event: Event, depth: usize) -> Result<Option<Value>, String> {
        if depth > DEPTH_MAX || self.bytes > BYTES_MAX {
            return Err("the YAML is too large or too deeply nested".to_owned());
        }
        let before = self.bytes;
        self.bytes += size_of::<Value>();
        let (value, anchor) = match event {
            Event::Scalar(text, style, anchor, _) => {
                self.bytes += text.len();
                let is_null = style == TScalarStyle::Plain && matches!(&*text, "" | "~" | "null");
                (if is_null { Value::Null } else { text.into() }, anchor)
            }
            Event::SequenceStart(anchor, _) => (self.children(depth)?.into(), anchor),
            Event::MappingStart(anchor, _) => (mapping(self.children(depth)?), anchor),
            Event::Alias(anchor) => {
                let (value, bytes) = self.anchors.get(&anchor).cloned().unwrap_or_default();
                self.bytes += bytes;
                (value, 0)
            }
            _ => return Ok(None),
        };
        if anchor > 0 {
            let bytes = self.bytes - before;
            self.bytes += bytes;
            self.anchors.insert(anchor, (value.clone(), bytes));
        }
        Ok(Some(value))
    }
}

/// Keys and values alternate. `<<` merges other mappings, whose keys rank below its own.
fn mapping(children: Vec<Value>) -> Value {
    let (mut members, mut children) = (Map::new(), children.into_iter());
    while let Some((key, value)) = children.next().zip(children.next()) {
        let merged = match (key.as_str().unwrap_or(""), value) {
            ("<<", Value::Array(others)) => others,
            ("<<", other) => vec![other],
            (name, value) => {
                members.insert(name.to_owned(), value);
                continue;
            }
        };
        for (name, value) in merged.iter().filter_map(Value::as_object).flatten() {
            members.entry(name).or_insert_with(|| value.clone());
        }
    }
    members.into()
}
