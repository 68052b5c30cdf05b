//! Decodes JSON to Luau values. The parser is custom because it must tell an oversized integer from
//! a float, and its allocations must count against the VM's memory limit as they are made.

use std::collections::BTreeSet;

use mlua::{IntoLua, Lua, Table, Value};

use super::{
    DEPTH_MAX, Halt, INTEGER_MAX, JSON_BYTES_MAX, Nulls, Pace, mark_array, null_fields, refused,
};

/// How to decode an integer above 2^53.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Integers {
    /// Reject it.
    Refused,
    /// Decode it as a string of its digits.
    Text,
}

/// Reads one JSON value.
pub(crate) fn decode(lua: &Lua, text: &[u8], integers: Integers) -> Result<Value, Halt> {
    if text.len() > JSON_BYTES_MAX {
        return Err(refused(format!(
            "the text has {} bytes, the limit is {JSON_BYTES_MAX}",
            text.len()
        )));
    }
    let text = sendoff_core::text::decode(text).map_err(|error| refused(error.to_string()))?;
    let text = text.as_bytes();
    let mut reader = Reader { lua, text, at: 0, integers, pace: Pace::of(lua), last_nulls: None };
    reader.space();
    let value = reader.value(0)?;
    reader.space();
    if reader.at < text.len() {
        return Err(reader.wrong("trailing characters after the value"));
    }
    Ok(value)
}

struct Reader<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    at: usize,
    integers: Integers,
    pace: Pace,
    last_nulls: Option<(BTreeSet<Vec<u8>>, Table)>,
}

impl Reader<'_> {
    fn wrong(&self, what: &str) -> Halt {
        refused(format!("{what}, at byte {}", self.at + 1))
    }

    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    fn space(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }

    fn consume(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.at += usize::from(found);
        found
    }

    fn value(&mut self, depth: usize) -> Result<Value, Halt> {
        self.pace.step()?;
        if depth >= DEPTH_MAX && matches!(self.peek(), Some(b'{' | b'[')) {
            return Err(self.wrong("arrays and objects are nested too deep"));
        }
        match self.peek() {
            Some(b'{') => self.object(depth),
            Some(b'[') => self.array(depth),
            Some(b'"') => {
                let text = self.string()?;
                Ok(Value::String(self.lua.create_string(text)?))
            }
            Some(b't') => self.word("true", Value::Boolean(true)),
            Some(b'f') => self.word("false", Value::Boolean(false)),
            Some(b'n') => self.word("null", Value::Nil),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ => Err(self.wrong("expected a value")),
        }
    }

    fn word(&mut self, word: &str, value: Value) -> Result<Value, Halt> {
        if !self.text[self.at..].starts_with(word.as_bytes()) {
            return Err(self.wrong("expected a value"));
        }
        self.at += word.len();
        Ok(value)
    }

    fn array(&mut self, depth: usize) -> Result<Value, Halt> {
        self.at += 1;
        let table = self.lua.create_table()?;
        self.space();
        if self.consume(b']') {
            mark_array(self.lua, &table)?;
            return Ok(Value::Table(table));
        }
        let (mut position, mut has_nulls) = (0_usize, false);
        loop {
            self.space();
            let value = self.value(depth + 1)?;
            position += 1;
            has_nulls |= value.is_nil();
            if !value.is_nil() {
                table.raw_set(position, value)?;
            }
            self.space();
            if self.consume(b']') {
                let table =
                    if has_nulls { Nulls::mark(self.lua, &table, position)? } else { table };
                return Ok(Value::Table(table));
            }
            if !self.consume(b',') {
                return Err(self.wrong("expected , or ] in an array"));
            }
        }
    }

    fn object(&mut self, depth: usize) -> Result<Value, Halt> {
        self.at += 1;
        let table = self.lua.create_table()?;
        self.space();
        if self.consume(b'}') {
            return Ok(Value::Table(table));
        }
        let mut nulls = BTreeSet::new();
        loop {
            self.space();
            if self.peek() != Some(b'"') {
                return Err(self.wrong("an object key must be a string"));
            }
            let name = self.string()?;
            self.space();
            if !self.consume(b':') {
                return Err(self.wrong("expected : after an object key"));
            }
            self.space();
            let value = self.value(depth + 1)?;
            table.raw_set(self.lua.create_string(&name)?, &value)?;
            if value.is_nil() {
                nulls.insert(name);
            }
            self.space();
            if self.consume(b'}') {
                if !nulls.is_empty() {
                    null_fields(self.lua)?.raw_set(&table, self.list_of(nulls)?)?;
                }
                return Ok(Value::Table(table));
            }
            if !self.consume(b',') {
                return Err(self.wrong("expected , or } in an object"));
            }
        }
    }

    /// Consecutive records usually have the same null fields, and then share one list.
    fn list_of(&mut self, names: BTreeSet<Vec<u8>>) -> Result<Table, Halt> {
        if let Some((_, list)) = self.last_nulls.as_ref().filter(|(last, _)| *last == names) {
            return Ok(list.clone());
        }
        let list = self.lua.create_table_with_capacity(names.len(), 0)?;
        for name in &names {
            list.raw_push(self.lua.create_string(name)?)?;
        }
        self.last_nulls = Some((names, list.clone()));
        Ok(list)
    }

    fn string(&mut self) -> Result<Vec<u8>, Halt> {
        self.at += 1;
        let mut text = Vec::new();
        loop {
            let rest = &self.text[self.at..];
            let plain = rest
                .iter()
                .position(|byte| matches!(byte, b'"' | b'\\' | 0..=0x1f))
                .ok_or_else(|| self.wrong("unterminated string"))?;
            text.extend_from_slice(&rest[..plain]);
            self.at += plain + 1;
            match rest[plain] {
                b'"' => return Ok(text),
                b'\\' => self.escape(&mut text)?,
                _ => return Err(self.wrong("a string has a control character")),
            }
        }
    }

    fn escape(&mut self, text: &mut Vec<u8>) -> Result<(), Halt> {
        let escaped = self.peek().ok_or_else(|| self.wrong("unterminated string"))?;
        self.at += 1;
        text.push(match escaped {
            b'"' | b'\\' | b'/' => escaped,
            b'b' => 8,
            b'f' => 12,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'u' => {
                let character = self.unicode()?;
                text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                return Ok(());
            }
            _ => return Err(self.wrong("invalid escape in a string")),
        });
        Ok(())
    }

    fn unicode(&mut self) -> Result<char, Halt> {
        let mut code = u32::from(self.four_digits()?);
        if (0xd800..0xdc00).contains(&code) {
            if !(self.consume(b'\\') && self.consume(b'u')) {
                return Err(self.wrong("unpaired surrogate"));
            }
            let low = u32::from(self.four_digits()?);
            if !(0xdc00..0xe000).contains(&low) {
                return Err(self.wrong("unpaired surrogate"));
            }
            code = 0x1_0000 + ((code - 0xd800) << 10) + (low - 0xdc00);
        }
        char::from_u32(code).ok_or_else(|| self.wrong("unpaired surrogate"))
    }

    fn four_digits(&mut self) -> Result<u16, Halt> {
        let digits = self.text.get(self.at..self.at + 4);
        let digits = digits.filter(|digits| digits.iter().all(u8::is_ascii_hexdigit));
        let digits = digits.and_then(|digits| std::str::from_utf8(digits).ok());
        let code = digits.and_then(|digits| u16::from_str_radix(digits, 16).ok());
        let code = code.ok_or_else(|| self.wrong("\\u needs four hexadecimal digits"))?;
        self.at += 4;
        Ok(code)
    }

    fn digits(&mut self) -> Result<(), Halt> {
        let from = self.at;
        while matches!(self.peek(), Some(b'0'..=b'9')) {
            self.at += 1;
        }
        if self.at == from { Err(self.wrong("expected a digit")) } else { Ok(()) }
    }

    fn number(&mut self) -> Result<Value, Halt> {
        let from = self.at;
        self.consume(b'-');
        if !self.consume(b'0') {
            self.digits()?;
        } else if matches!(self.peek(), Some(b'0'..=b'9')) {
            return Err(self.wrong("a number has a leading zero"));
        }
        let mut whole = true;
        if self.consume(b'.') {
            whole = false;
            self.digits()?;
        }
        if matches!(self.peek(), Some(b'e' | b'E')) {
            whole = false;
            self.at += 1;
            if !self.consume(b'+') {
                self.consume(b'-');
            }
            self.digits()?;
        }
        let text = std::str::from_utf8(&self.text[from..self.at]).unwrap_or_default();
        if !whole {
            let number: f64 = text.parse().unwrap_or(f64::INFINITY);
            if !number.is_finite() {
                return Err(self.wrong("a number is too large"));
            }
            return Ok(Value::Number(number));
        }
        let number = text.parse::<i64>().ok();
        match number.filter(|number| number.unsigned_abs() <= INTEGER_MAX.unsigned_abs()) {
            Some(number) => Ok(number.into_lua(self.lua)?),
            None if self.integers == Integers::Text => {
                Ok(Value::String(self.lua.create_string(text)?))
            }
            None => Err(self.wrong(
                "an integer is above 2^53 and would be rounded (native.json.decode takes \
                 { integers = \"string\" })",
            )),
        }
    }
}
