//! Reads YAML into JSON values. Scalars become text, as Kafka Connect takes them.
//!
//! The parser is libyaml, which has the same leniencies as those of Compose and Kubernetes. The
//! library's own `Value` is not used, because it expands aliases without a limit on their size.

use std::cell::Cell;
use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde_json::{Map, Value};

use crate::debezium::import::properties::{TOO_DEEP, is_too_deep};

/// For all values, with each alias counted as a copy.
const BYTES_MAX: usize = 32 << 20;
/// Opening brackets times bytes, which bounds the parser's steps between two checks of the depth.
const UNCHECKED_MAX: usize = 1 << 25;

pub(super) fn documents(text: &str) -> Result<Vec<Value>, String> {
    let bytes = Cell::new(0);
    // The library's messages can quote values.
    let invalid = |error: serde_yaml_ng::Error| match error.location() {
        _ if is_too_deep(&error) => TOO_DEEP.to_owned(),
        Some(at) if bytes.get() <= BYTES_MAX => {
            format!("invalid YAML at line {}{}", at.line(), invisible_cause(text, at.line()))
        }
        _ => "the YAML is invalid or too large".to_owned(),
    };
    check_prefixes(text, &bytes).and_then(|()| parse(text, &bytes)).map_err(invalid)
}

fn parse(text: &str, bytes: &Cell<usize>) -> serde_yaml_ng::Result<Vec<Value>> {
    bytes.set(0);
    let documents = serde_yaml_ng::Deserializer::from_str(text);
    documents.map(|document| Reader(bytes).deserialize(document)).collect()
}

/// The library checks the depth only after a scan whose time is quadratic in it, so a text with
/// many brackets is tried in growing prefixes. Counting would mistake those in strings and comments.
fn check_prefixes(text: &str, bytes: &Cell<usize>) -> serde_yaml_ng::Result<()> {
    let (mut checked, mut brackets, mut last_place) = (0, 0, None);
    for (at, character) in text.char_indices() {
        brackets += usize::from(matches!(character, '[' | '{'));
        if brackets * (at - checked) < UNCHECKED_MAX {
            continue;
        }
        (checked, brackets) = (at, 0);
        if let Err(error) = parse(&text[..at], bytes) {
            // An error that the cut causes moves with it.
            let place = error.location().map(|place| place.index());
            if is_too_deep(&error) || last_place.replace(place) == Some(place) {
                return Err(error);
            }
        }
    }
    Ok(())
}

/// Names a character that looks like a space. The parser may notice it only on the next line.
fn invisible_cause(text: &str, line: usize) -> &'static str {
    let mut lines = text.lines().take(line).skip(line.saturating_sub(2));
    let cause = lines.find_map(|line| match line.trim_start_matches(' ').starts_with('\t') {
        true => Some(": indent with spaces, not tabs"),
        false => line.contains('\u{a0}').then_some(": replace the no-break space near it"),
    });
    cause.unwrap_or("")
}

/// Counts the bytes that it has read.
#[derive(Clone, Copy)]
struct Reader<'a>(&'a Cell<usize>);

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        let value = from.deserialize_any(self)?;
        self.0.set(self.0.get() + size_of::<Value>() + value.as_str().map_or(0, str::len));
        if self.0.get() > BYTES_MAX { Err(D::Error::custom("too large")) } else { Ok(value) }
    }
}

macro_rules! as_text {
    ($($method:ident: $kind:ty),*) => {
        $(fn $method<E>(self, value: $kind) -> Result<Value, E> {
            Ok(format!("{value:?}").into())
        })*
    };
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    as_text!(visit_bool: bool, visit_f64: f64, visit_i64: i64, visit_u64: u64, visit_i128: i128, visit_u128: u128);

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(self).transpose()).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let entries = std::iter::from_fn(|| entries.next_entry_seed(self, self).transpose());
        entries.collect::<Result<Vec<_>, _>>().map(mapping)
    }

    /// A value with a tag, such as Compose's `!override`.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Value, A::Error> {
        tagged.variant::<IgnoredAny>()?.1.newtype_variant_seed(self)
    }
}

/// `<<` merges other mappings, whose keys rank below its own.
fn mapping(entries: Vec<(Value, Value)>) -> Value {
    let mut members = Map::new();
    for (key, value) in entries {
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
