//! Statement parameters and result rows, independent of the driver.

use sendoff_core::barrier::MemberName;
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, ErrorKind, Result};

/// A parameter or column. Times are microseconds since 1970.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value {
    Null,
    Integer(i64),
    Text(String),
    Blob(Vec<u8>),
}

impl Value {
    pub(crate) fn text(text: &str) -> Self {
        Self::Text(text.to_owned())
    }

    pub(crate) fn maybe(text: Option<&str>) -> Self {
        text.map_or(Self::Null, Self::text)
    }

    pub(crate) fn name(name: &MemberName) -> Self {
        Self::Blob(name.as_bytes().to_vec())
    }

    pub(crate) fn time(time: Timestamp) -> Self {
        Self::Integer(time.as_microsecond())
    }

    pub(crate) fn maybe_time(time: Option<Timestamp>) -> Self {
        time.map_or(Self::Null, Self::time)
    }

    pub(crate) fn bool(value: bool) -> Self {
        Self::Integer(i64::from(value))
    }

    pub(crate) fn count(count: u64) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// Any value as bytes, with numbers in decimal.
    pub(crate) fn into_bytes(self) -> Option<Vec<u8>> {
        match self {
            Self::Null => None,
            Self::Integer(number) => Some(number.to_string().into_bytes()),
            Self::Text(text) => Some(text.into_bytes()),
            Self::Blob(bytes) => Some(bytes),
        }
    }
}

/// A row, read from left to right.
#[derive(Debug)]
pub(crate) struct Fields(std::vec::IntoIter<Value>);

impl Fields {
    pub(crate) fn new(values: Vec<Value>) -> Self {
        Self(values.into_iter())
    }

    /// The next value, or null past the last column.
    pub(crate) fn value(&mut self) -> Value {
        self.0.next().unwrap_or(Value::Null)
    }

    pub(crate) fn integer(&mut self) -> Result<i64> {
        self.maybe_integer()?.ok_or_else(|| corrupt("a number is missing"))
    }

    pub(crate) fn maybe_integer(&mut self) -> Result<Option<i64>> {
        match self.value() {
            Value::Integer(number) => Ok(Some(number)),
            Value::Null => Ok(None),
            _ => Err(corrupt("invalid number")),
        }
    }

    /// A count; negative values read as 0.
    pub(crate) fn count(&mut self) -> Result<u64> {
        Ok(u64::try_from(self.integer()?).unwrap_or(0))
    }

    pub(crate) fn bool(&mut self) -> Result<bool> {
        Ok(self.integer()? != 0)
    }

    pub(crate) fn text(&mut self) -> Result<String> {
        self.maybe_text()?.ok_or_else(|| corrupt("a text value is missing"))
    }

    pub(crate) fn maybe_text(&mut self) -> Result<Option<String>> {
        match self.value() {
            Value::Text(text) => Ok(Some(text)),
            Value::Blob(bytes) => {
                String::from_utf8(bytes).map(Some).map_err(|_| corrupt("a text value is not UTF-8"))
            }
            Value::Null => Ok(None),
            Value::Integer(_) => Err(corrupt("invalid text value")),
        }
    }

    /// Any value as bytes, with numbers in decimal.
    pub(crate) fn maybe_bytes(&mut self) -> Option<Vec<u8>> {
        self.value().into_bytes()
    }

    /// Any value as text, with invalid UTF-8 replaced.
    pub(crate) fn lossy_text(&mut self) -> Option<String> {
        self.maybe_bytes().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    pub(crate) fn name(&mut self) -> Result<MemberName> {
        self.maybe_name()?.ok_or_else(|| corrupt("a member's name is missing"))
    }

    pub(crate) fn maybe_name(&mut self) -> Result<Option<MemberName>> {
        match self.value() {
            Value::Blob(bytes) => MemberName::new(bytes).map(Some),
            Value::Null => Ok(None),
            _ => Err(corrupt("invalid member name")),
        }
    }

    pub(crate) fn time(&mut self) -> Result<Timestamp> {
        self.maybe_time()?.ok_or_else(|| corrupt("a time is missing"))
    }

    pub(crate) fn maybe_time(&mut self) -> Result<Option<Timestamp>> {
        let micros = self.maybe_integer()?;
        micros
            .map(|micros| {
                Timestamp::from_microsecond(micros).map_err(|_| corrupt("invalid timestamp"))
            })
            .transpose()
    }
}

/// The error for a row that Sendoff cannot have written.
pub(crate) fn corrupt(what: impl Into<String>) -> Error {
    Error::new(ErrorKind::Corrupt, "decoding a row").detail(what.into())
}
