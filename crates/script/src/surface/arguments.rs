//! Parses the arguments and options of host functions.

use std::time::Duration;

use mlua::{IntoLua, MultiValue, Table, Value};

use crate::failure::HostError;
use crate::value::Halt;

/// The arguments of one call.
pub(crate) struct Arguments {
    pub(crate) function: &'static str,
    pub(crate) values: MultiValue,
}

impl Arguments {
    pub(crate) fn value(&self, position: usize) -> Value {
        self.values.get(position).cloned().unwrap_or(Value::Nil)
    }

    /// Reads an optional argument, for which `json.null` is nil.
    pub(crate) fn optional(&self, position: usize) -> Value {
        without_null(self.value(position))
    }

    pub(crate) fn invalid(&self, what: &str) -> Halt {
        HostError::invalid(format!("{}: {what}", self.function)).into()
    }

    pub(crate) fn wrong(&self, what: &str, expected: &str, is: &Value) -> Halt {
        self.invalid(&format!("{what} must be {expected}, got {}", is.type_name()))
    }

    /// Reads a string or a buffer as bytes.
    pub(crate) fn bytes(&self, position: usize, what: &str) -> Result<Vec<u8>, Halt> {
        match self.value(position) {
            Value::String(text) => Ok(text.as_bytes().to_vec()),
            Value::Buffer(buffer) => Ok(buffer.to_vec()),
            other => Err(self.wrong(what, "a string or a buffer", &other)),
        }
    }

    pub(crate) fn text(&self, position: usize, what: &str) -> Result<String, Halt> {
        match self.value(position) {
            Value::String(text) => utf8(self.function, what, &text.as_bytes()),
            other => Err(self.wrong(what, "a string", &other)),
        }
    }

    pub(crate) fn optional_text(
        &self,
        position: usize,
        what: &str,
    ) -> Result<Option<String>, Halt> {
        match self.optional(position) {
            Value::Nil => Ok(None),
            _ => self.text(position, what).map(Some),
        }
    }

    /// Whether the argument is only the second result of a nested call: a version, a page's cursor,
    /// a member's state, or the details from `barrier.create` or `csv.decode`. `csv.encode` takes
    /// the latter as its options.
    pub(crate) fn is_second_result(&self, position: usize) -> bool {
        let value = self.value(position);
        let has = |value: &Value, names: [&str; 2]| {
            names.iter().all(|name| !field(value, *name).is_nil())
        };
        let Value::String(text) = &value else {
            return has(&value, ["existing", "differs"])
                || (has(&value, ["columns", "lines"]) && !self.function.starts_with("csv."));
        };
        let (text, first) = (text.as_bytes(), self.value(position.saturating_sub(1)));
        let last = field(&first, first.as_table().map_or(0, Table::raw_len));
        // A version is a UUIDv7 in hex. Its leading zero tells it from an XML name.
        let is_version =
            text.len() == 32 && text[0] == b'0' && text.iter().all(u8::is_ascii_hexdigit);
        let is_cursor = last == value || field(&last, "key") == value;
        is_version || is_cursor || (*text == *b"resolved" && has(&first, ["ok", "channel"]))
    }

    /// Like [`Self::options`], but ignores anything except a table, as from `delete(key:gsub(...))`.
    pub(crate) fn trailing_options(
        &self,
        position: usize,
        names: &'static [&'static str],
    ) -> Result<Fields, Halt> {
        match self.value(position) {
            Value::Table(table) if !self.is_second_result(position) => {
                Fields::new(self.function, table, names)
            }
            _ => Ok(Fields { function: self.function, table: None }),
        }
    }

    /// Refuses an options table where the function has no options.
    pub(crate) fn no_options(&self, position: usize) -> Result<(), Halt> {
        self.trailing_options(position, &[]).map(drop)
    }

    /// Reads an options table, rejecting keys that are not in `names`.
    pub(crate) fn options(
        &self,
        position: usize,
        names: &'static [&'static str],
    ) -> Result<Fields, Halt> {
        match self.optional(position) {
            value if value.is_nil() || self.is_second_result(position) => {
                Ok(Fields { function: self.function, table: None })
            }
            Value::Table(table) => Fields::new(self.function, table, names),
            other => Err(self.wrong("the options", "a table", &other)),
        }
    }
}

/// A table with named values.
pub(crate) struct Fields {
    function: &'static str,
    table: Option<Table>,
}

impl Fields {
    pub(crate) fn new(
        function: &'static str,
        table: Table,
        names: &'static [&'static str],
    ) -> Result<Self, Halt> {
        match unknown_option(function, &table, names)? {
            Some(what) => Err(HostError::invalid(what).into()),
            None => Ok(Self { function, table: Some(table) }),
        }
    }

    /// Reads `json.null` as nil.
    pub(crate) fn value(&self, name: &str) -> Result<Value, Halt> {
        self.data(name).map(without_null)
    }

    /// Reads a value that is stored as JSON, and so may be null.
    pub(crate) fn data(&self, name: &str) -> Result<Value, Halt> {
        Ok(match &self.table {
            Some(table) => table.raw_get(name)?,
            None => Value::Nil,
        })
    }

    fn wrong(&self, name: &str, expected: &str) -> Halt {
        let function = self.function;
        HostError::invalid(format!("{function}: {name} must be {expected}")).into()
    }

    pub(crate) fn text(&self, name: &str) -> Result<Option<String>, Halt> {
        match self.value(name)? {
            Value::Nil => Ok(None),
            Value::String(text) => utf8(self.function, name, &text.as_bytes()).map(Some),
            _ => Err(self.wrong(name, "a string")),
        }
    }

    pub(crate) fn bytes(&self, name: &str) -> Result<Option<Vec<u8>>, Halt> {
        match self.value(name)? {
            Value::Nil => Ok(None),
            Value::String(text) => Ok(Some(text.as_bytes().to_vec())),
            _ => Err(self.wrong(name, "a string")),
        }
    }

    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>, Halt> {
        match self.value(name)? {
            Value::Nil => Ok(None),
            Value::Boolean(flag) => Ok(Some(flag)),
            _ => Err(self.wrong(name, "true or false")),
        }
    }

    /// Reads an integer within inclusive bounds.
    pub(crate) fn whole(&self, name: &str, min: u64, max: u64) -> Result<Option<u64>, Halt> {
        let wrong = || self.wrong(name, &format!("an integer from {min} to {max}"));
        match self.value(name)? {
            Value::Nil => Ok(None),
            Value::Integer(number) => match u64::try_from(number) {
                Ok(number) if (min..=max).contains(&number) => Ok(Some(number)),
                _ => Err(wrong()),
            },
            _ => Err(wrong()),
        }
    }

    /// Reads seconds within inclusive bounds. A difference of two times may have a fraction.
    pub(crate) fn seconds(
        &self,
        name: &str,
        min: u64,
        max: Duration,
    ) -> Result<Option<Duration>, Halt> {
        let seconds = match self.value(name)? {
            Value::Nil => return Ok(None),
            Value::Integer(seconds) => u64::try_from(seconds).ok().map(Duration::from_secs),
            Value::Number(seconds) => Duration::try_from_secs_f64(seconds.ceil()).ok(),
            _ => None,
        };
        let wrong = || self.wrong(name, &format!("a number from {min} to {}", max.as_secs()));
        let seconds = seconds.filter(|seconds| (Duration::from_secs(min)..=max).contains(seconds));
        seconds.map(Some).ok_or_else(wrong)
    }
}

fn without_null(value: Value) -> Value {
    if value.is_null() { Value::Nil } else { value }
}

fn field(table: &Value, key: impl IntoLua) -> Value {
    table.as_table().and_then(|table| table.raw_get(key).ok()).unwrap_or(Value::Nil)
}

/// Describes the first key of `table` that is not in `names`.
fn unknown_option(function: &str, table: &Table, names: &[&str]) -> Result<Option<String>, Halt> {
    for pair in table.pairs::<Value, Value>() {
        let (name, _) = pair?;
        if !matches!(&name, Value::String(name) if names.iter().any(|known| name == known)) {
            let name = name.to_string().unwrap_or_else(|_| "?".to_owned());
            let name: String = name.chars().take(64).collect();
            let valid = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            return Ok(Some(format!(
                "{function}: unknown option {name:?}; valid options: {valid}"
            )));
        }
    }
    Ok(None)
}

fn utf8(function: &str, what: &str, bytes: &[u8]) -> Result<String, Halt> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(text.to_owned()),
        Err(_) => Err(HostError::invalid(format!("{function}: {what} is not UTF-8")).into()),
    }
}
