//! Lossless JSON values.
//!
//! [`Json`] preserves key order and every digit of a number. Comparison is strict: `1`, `1.0`,
//! `"1"` and `true` all differ. [`Limits`] bounds the size, depth and value count of parsed input.
//!
//! serde_json is used only to convert to Rust types ([`Json::to`]), because enabling its order and
//! precision features would change its behaviour for every crate in your program.
//!
//! Its `arbitrary_precision` breaks untagged and flattened types, and its `RawValue` keeps whitespace and
//! escapes that BabelQueue's format forbids.

mod number;
mod object;
mod parse;
mod serialize;
mod write;

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use number::Number;
pub use object::Object;
pub use parse::{Limits, ParseError};
pub use serialize::SerializeError;

pub(crate) use write::object as write_object;

/// A JSON value.
#[derive(Clone, PartialEq, Eq, Default)]
pub enum Json {
    /// `null`
    #[default]
    Null,
    /// `true` or `false`
    Bool(bool),
    /// A number, as it was written.
    Number(Number),
    /// A string.
    String(String),
    /// An array.
    Array(Vec<Json>),
    /// An object, with its keys in order.
    Object(Object),
}

impl Json {
    /// Parses one value with the default [`Limits`].
    ///
    /// ```
    /// use sendoff_formats::json::Json;
    /// let text = r#"{"z":123456789012345678901234567890,"a":1.0}"#;
    /// assert_eq!(Json::parse(text.as_bytes())?.to_string(), text);
    /// # Ok::<(), sendoff_formats::json::ParseError>(())
    /// ```
    ///
    /// # Errors
    /// [`ParseError`] if the text is not JSON, has trailing data or exceeds a limit.
    pub fn parse(text: &[u8]) -> Result<Self, ParseError> {
        Self::parse_within(text, &Limits::default())
    }

    /// Like [`Json::parse`], with custom limits.
    ///
    /// # Errors
    /// As for [`Json::parse`].
    pub fn parse_within(text: &[u8], limits: &Limits) -> Result<Self, ParseError> {
        parse::parse(text, limits)
    }

    /// Serializes a Rust value.
    ///
    /// # Errors
    /// [`SerializeError`] if JSON cannot represent it: NaN, infinity, or a key that cannot be a
    /// string. Such numbers are never converted to `null`.
    pub fn of<T: Serialize + ?Sized>(value: &T) -> Result<Self, SerializeError> {
        value.serialize(serialize::Serializer)
    }

    /// Deserializes the value into a Rust type.
    ///
    /// # Errors
    /// If the value does not match `T`.
    pub fn to<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_slice(&self.to_vec())
    }

    /// Encodes the value without whitespace. Only `"`, `\` and characters up to U+001F are escaped;
    /// `/`, `<`, `>` and `&` are not.
    #[must_use]
    pub fn to_vec(&self) -> Vec<u8> {
        let mut text = Vec::new();
        write::value(&mut text, self);
        text
    }

    /// Returns the string, if the value is one.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the integer, if it fits in an `i64` and has no decimal point or exponent.
    #[must_use]
    pub fn as_i64(&self) -> Option<i64> {
        match self {
            Self::Number(number) => number.as_i64(),
            _ => None,
        }
    }

    /// Returns the object, if the value is one.
    #[must_use]
    pub fn as_object(&self) -> Option<&Object> {
        match self {
            Self::Object(object) => Some(object),
            _ => None,
        }
    }

    /// Returns the array, if the value is one.
    #[must_use]
    pub fn as_array(&self) -> Option<&[Self]> {
        match self {
            Self::Array(list) => Some(list),
            _ => None,
        }
    }

    /// Returns whether the value is `null`.
    #[must_use]
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.to_vec()))
    }
}

impl fmt::Debug for Json {
    /// Omits the contents, since payloads must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("Null"),
            Self::Bool(_) => f.write_str("Bool"),
            Self::Number(_) => f.write_str("Number"),
            Self::String(text) => write!(f, "String({} bytes)", text.len()),
            Self::Array(list) => write!(f, "Array({} values)", list.len()),
            Self::Object(object) => write!(f, "Object({} keys)", object.len()),
        }
    }
}

impl From<bool> for Json {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl From<String> for Json {
    fn from(text: String) -> Self {
        Self::String(text)
    }
}

impl From<Number> for Json {
    fn from(number: Number) -> Self {
        Self::Number(number)
    }
}

impl From<i64> for Json {
    fn from(number: i64) -> Self {
        Self::Number(Number::from(number))
    }
}

impl From<Object> for Json {
    fn from(object: Object) -> Self {
        Self::Object(object)
    }
}
