//! Debezium's schema for each PostgreSQL type, and how a value's text becomes a value of it.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE};

use super::decimal::Decimal;
use super::geometry::Shape;
use super::literal;
use super::time::{self, Kind, Unit};
use crate::debezium::data::{Schema, Value};

/// The connector's `handling.mode` options, in its words.
#[derive(Debug)]
pub(in crate::debezium) struct Modes {
    pub(in crate::debezium) binary: String,
    pub(in crate::debezium) decimal: String,
    pub(in crate::debezium) time: String,
    pub(in crate::debezium) text_intervals: bool,
    pub(in crate::debezium) hstore_maps: bool,
    pub(in crate::debezium) unknown_types: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Binary {
    Bytes,
    Hex,
    Base64,
    Base64Url,
}

impl Binary {
    fn of(modes: &Modes) -> (Schema, Self) {
        let binary = match modes.binary.as_str() {
            "hex" => Self::Hex,
            "base64" => Self::Base64,
            "base64-url-safe" => Self::Base64Url,
            _ => return (Schema::scalar("bytes"), Self::Bytes),
        };
        (Schema::scalar("string"), binary)
    }

    pub(super) fn encode(self, bytes: Cow<'_, [u8]>) -> Value<'_> {
        Value::from(match self {
            Self::Bytes => return Value::Bytes(bytes),
            Self::Hex => hex::encode(bytes),
            Self::Base64 => BASE64_STANDARD.encode(bytes),
            Self::Base64Url => BASE64_URL_SAFE.encode(bytes),
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Encoding {
    Unchanged,
    /// Debezium has a field for the type, but does not decode its values.
    Lost,
    Bool,
    Integer,
    Float,
    Double,
    Decimal(Decimal),
    Money(Decimal),
    Binary(Binary),
    /// The text of an unknown type, as bytes.
    Opaque(Binary),
    Bits,
    Local(Kind, Unit),
    /// With this many fractional digits.
    ZonedTimestamp(usize),
    ZonedTime,
    Interval {
        as_text: bool,
    },
    Hstore {
        as_map: bool,
    },
    Shape(Shape),
    Array(Box<Encoding>),
}

/// Types whose arrays Debezium does not decode.
const NO_ARRAYS: &str =
    "bit box circle interval isbn line lseg money name path point polygon varbit xml";

impl Encoding {
    /// `None` if Debezium leaves such a column out. `labels` are those of an enum.
    pub(super) fn of(
        type_name: &str,
        (modifier, labels): (i32, &[String]),
        modes: &Modes,
    ) -> Option<(Schema, Self)> {
        let element = type_name.strip_prefix('_');
        let (schema, encoding) = if labels.is_empty() {
            let Some(known) = Self::known(element.unwrap_or(type_name), modifier, modes) else {
                let (schema, binary) = Binary::of(modes);
                let opaque = (schema, Self::Opaque(binary));
                return (modes.unknown_types && element.is_none()).then_some(opaque);
            };
            known
        } else {
            let schema = Schema::scalar("string").logical("data.Enum");
            (schema.with_parameter("allowed", &labels.join(",")), Self::Unchanged)
        };
        let Some(element) = element else { return Some((schema, encoding)) };
        let items = Schema { optional: labels.is_empty() && element != "tsvector", ..schema };
        let array = (Schema::array(items), Self::Array(Box::new(encoding)));
        NO_ARRAYS.split(' ').all(|name| name != element).then_some(array)
    }

    fn known(type_name: &str, modifier: i32, modes: &Modes) -> Option<(Schema, Self)> {
        let (scalar, modifier) = (Schema::scalar, usize::try_from(modifier).ok());
        let (text, digits) = (|name| scalar("string").logical(name), modifier.unwrap_or(6));
        let local = |kind| {
            let unit = Unit::of(&modes.time, kind, digits);
            (unit.schema(kind), Self::Local(kind, unit))
        };
        Some(match type_name {
            "text" | "varchar" | "bpchar" | "char" | "citext" | "isbn" | "inet" | "cidr"
            | "macaddr" | "macaddr8" | "int4range" | "int8range" | "numrange" | "daterange"
            | "tsrange" | "tstzrange" => (scalar("string"), Self::Unchanged),
            "name" if modes.unknown_types => (scalar("string"), Self::Unchanged),
            "name" => (scalar("string"), Self::Lost),
            "json" | "jsonb" => (text("data.Json"), Self::Unchanged),
            "uuid" => (text("data.Uuid"), Self::Unchanged),
            "xml" => (text("data.Xml"), Self::Unchanged),
            "ltree" => (text("data.Ltree"), Self::Unchanged),
            "tsvector" => (text("data.Tsvector"), Self::Unchanged),
            "bytea" => Some(Binary::of(modes)).map(|(schema, it)| (schema, Self::Binary(it)))?,
            "bool" => (scalar("boolean"), Self::Bool),
            "bit" | "varbit" if modifier == Some(1) => (scalar("boolean"), Self::Bool),
            "bit" | "varbit" => {
                let length = modifier.unwrap_or(0x7fff_ffff);
                (scalar("bytes").logical("data.Bits").with_parameter("length", &length), Self::Bits)
            }
            "int2" => (scalar("int16"), Self::Integer),
            "int4" => (scalar("int32"), Self::Integer),
            "int8" | "oid" => (scalar("int64"), Self::Integer),
            "float4" => (scalar("float"), Self::Float),
            "float8" => (scalar("double"), Self::Double),
            "numeric" => {
                let packed = modifier.and_then(|modifier| modifier.checked_sub(4));
                let decimal = Decimal::new(&modes.decimal, packed.map(|packed| packed & 0xffff));
                (decimal.schema(packed.map(|packed| packed >> 16)), Self::Decimal(decimal))
            }
            "money" => {
                let decimal = Decimal::new(&modes.decimal, Some(2));
                (decimal.schema(None), Self::Money(decimal))
            }
            "date" => local(Kind::Date),
            "time" => local(Kind::Time),
            "timestamp" => local(Kind::Timestamp),
            "timestamptz" => (text("time.ZonedTimestamp"), Self::ZonedTimestamp(digits)),
            "timetz" => (text("time.ZonedTime"), Self::ZonedTime),
            "interval" if modes.text_intervals => {
                (text("time.Interval"), Self::Interval { as_text: true })
            }
            "interval" => {
                (scalar("int64").logical("time.MicroDuration"), Self::Interval { as_text: false })
            }
            "hstore" if modes.hstore_maps => {
                let schema = Schema::map(scalar("string").required(), scalar("string"));
                (schema, Self::Hstore { as_map: true })
            }
            "hstore" => (text("data.Json"), Self::Hstore { as_map: false }),
            other => Shape::of(other).map(|shape| (shape.schema(), Self::Shape(shape)))?,
        })
    }

    pub(super) fn parse(&self, text: &str) -> Option<Value<'static>> {
        Some(match *self {
            Self::Unchanged => text.to_owned().into(),
            Self::Lost => Value::Null,
            Self::Bool => Value::Bool(matches!(text, "t" | "true" | "1")),
            Self::Integer => Value::Integer(text.parse().ok()?),
            Self::Float => Value::Float(text.parse().ok()?),
            Self::Double => Value::Double(text.parse().ok()?),
            Self::Decimal(decimal) => decimal.parse(text)?,
            Self::Money(decimal) => decimal.parse_money(text)?,
            Self::Binary(binary) => binary.encode(literal::unhex(text).into()),
            Self::Opaque(binary) => binary.encode(text.as_bytes().to_vec().into()),
            Self::Bits => literal::bits(text).into(),
            Self::Local(kind, unit) => unit.parse(kind, text)?,
            Self::ZonedTimestamp(digits) => time::zoned_timestamp(text, digits)?.into(),
            Self::ZonedTime => time::zoned_time(text)?.into(),
            Self::Interval { as_text } => time::interval(text, as_text)?,
            Self::Hstore { as_map } => hstore(literal::hstore(text)?, as_map),
            Self::Shape(shape) => shape.parse(text)?,
            Self::Array(ref element) => {
                let parse = |item: Option<String>| match item {
                    Some(text) => element.parse(&text),
                    None => Some(Value::Null),
                };
                Value::Array(literal::array(text)?.into_iter().map(parse).collect::<Option<_>>()?)
            }
        })
    }
}

fn hstore(pairs: Vec<(String, Option<String>)>, as_map: bool) -> Value<'static> {
    let pairs = pairs.into_iter();
    if as_map {
        return Value::Map(
            pairs.map(|(key, it)| (key, it.map_or(Value::Null, Value::from))).collect(),
        );
    }
    let json = serde_json::Value::from;
    let members = pairs.map(|(key, value)| format!("{}:{}", json(Some(key)), json(value)));
    format!("{{{}}}", members.collect::<Vec<_>>().join(",")).into()
}
