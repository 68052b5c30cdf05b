//! What CSV and XML share: errors, line numbers, the size limit, and Luau values as text.

use std::ops::Deref;

use mlua::{BorrowedStr, Table, Value};

use super::meter::Meter;
use crate::failure::{Code, HostError};
use crate::limits::OBJECT_BYTES_MAX;
use crate::value::Halt;

pub(super) fn invalid(message: impl Into<String>) -> Halt {
    HostError::invalid(message).into()
}

pub(super) fn too_large(message: impl Into<String>) -> Halt {
    HostError::new(Code::TooLarge, message).into()
}

pub(super) fn check_size(bytes: usize) -> Result<(), Halt> {
    if bytes > OBJECT_BYTES_MAX {
        return Err(too_large(format!("the document exceeds {} MiB", OBJECT_BYTES_MAX >> 20)));
    }
    Ok(())
}

/// Finds the lines of increasing offsets. A line ends with LF, CRLF or CR.
pub(super) struct Lines<'a> {
    bytes: &'a [u8],
    offset: usize,
    line: usize,
}

impl<'a> Lines<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, offset: 0, line: 1 }
    }

    pub(super) fn at(&mut self, offset: usize) -> usize {
        let offset = offset.clamp(self.offset, self.bytes.len());
        self.line += memchr::memchr2_iter(b'\n', b'\r', &self.bytes[self.offset..offset])
            .filter(|at| !self.bytes[self.offset + at..].starts_with(b"\r\n"))
            .count();
        self.offset = offset;
        self.line
    }

    /// Puts the line of `offset` before an error.
    pub(super) fn error(&mut self, offset: usize, halt: Halt) -> Halt {
        halt.within(format_args!("line {}", self.at(offset)))
    }
}

/// A Luau value as it is written in a document.
pub(super) enum Text {
    Borrowed(BorrowedStr),
    Owned(String),
}

impl Text {
    /// Returns `None` for nil and null.
    pub(super) fn of(meter: &Meter<'_>, value: &Value) -> Result<Option<Self>, Halt> {
        let text = match value {
            Value::Nil => return Ok(None),
            null if null.is_null() => return Ok(None),
            Value::String(text) => {
                Self::Borrowed(text.to_str().map_err(|_| invalid("a string is not UTF-8"))?)
            }
            Value::Boolean(flag) => Self::Owned(flag.to_string()),
            Value::Integer(number) => Self::Owned(number.to_string()),
            // Adding zero turns -0 into 0.
            Value::Number(number) if number.is_finite() => {
                Self::Owned((without_noise(*number) + 0.0).to_string())
            }
            Value::Number(_) => return Err(invalid("a number is NaN or infinite")),
            other => {
                let kind = other.type_name();
                return Err(invalid(format!("expected a string, number or boolean, got {kind}")));
            }
        };
        meter.step(text.len())?;
        Ok(Some(text))
    }
}

/// Hides binary rounding: 19.99 * 3 is 59.97, and 100.10 - 100 is 0.1.
fn without_noise(number: f64) -> f64 {
    let parse = |text: String| text.parse().ok().filter(|n: &f64| n.is_finite()).unwrap_or(number);
    if parse(format!("{number:.12e}")).to_bits() == number.to_bits() {
        return number;
    }
    // Subtraction moves the noise into the significant digits.
    let amount = parse(format!("{number:.4}"));
    let is_amount = number.abs() < 1e6 && (amount - number).abs() < 1e-9;
    if is_amount { amount } else { parse(format!("{number:.14e}")) }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Owned(text) => text,
        }
    }
}

/// Returns the length of an array. Other keys and holes are refused, since they would lose data.
pub(super) fn array_length(meter: &Meter<'_>, table: &Table, what: &str) -> Result<usize, Halt> {
    let wrong = || invalid(format!("{what} must be an array without holes"));
    let (length, mut count) = (table.raw_len(), 0);
    for pair in table.pairs::<Value, Value>() {
        meter.step(0)?;
        position(&pair?.0).filter(|position| *position <= length).ok_or_else(wrong)?;
        count += 1;
    }
    if count == length { Ok(length) } else { Err(wrong()) }
}

/// Returns the position that a key has in an array, starting at 1.
pub(super) fn position(key: &Value) -> Option<usize> {
    match key {
        Value::Integer(key @ 1..) => usize::try_from(*key).ok(),
        _ => None,
    }
}

/// A text that grows within the size and memory limits.
pub(super) struct Output<'a> {
    meter: &'a Meter<'a>,
    pub(super) text: String,
}

impl<'a> Output<'a> {
    pub(super) fn new(meter: &'a Meter<'a>) -> Self {
        Self { meter, text: String::new() }
    }

    pub(super) fn push(&mut self, parts: &[&str]) -> Result<(), Halt> {
        let more: usize = parts.iter().map(|part| part.len()).sum();
        check_size(self.text.len() + more)?;
        self.meter.step(more)?;
        self.meter.scratch(self.text.len() + more)?;
        self.text.extend(parts.iter().copied());
        Ok(())
    }
}
