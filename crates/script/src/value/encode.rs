//! Encodes Luau values as JSON.

use std::borrow::Cow;
use std::io;

use mlua::{Lua, LuaString, Table, Value};

use super::{
    DEPTH_MAX, Halt, INTEGER_MAX, JSON_BYTES_MAX, Nulls, Pace, is_array, null_fields, refused,
};

/// Encodes a value as compact JSON. Object keys are sorted by their bytes, so that equal values
/// produce equal text.
pub(crate) fn encode(lua: &Lua, value: &Value) -> Result<String, Halt> {
    write(lua, value, false)
}

/// Like [`encode`], but replaces invalid UTF-8 instead of rejecting it.
pub(crate) fn encode_lossy(lua: &Lua, value: &Value) -> Result<String, Halt> {
    write(lua, value, true)
}

fn write(lua: &Lua, value: &Value, is_lossy: bool) -> Result<String, Halt> {
    let (pace, null_fields) = (Pace::of(lua), null_fields(lua)?);
    let mut writer = Writer { lua, text: String::new(), pace, null_fields, is_lossy };
    writer.value(value, 0)?;
    Ok(writer.text)
}

fn too_long() -> Halt {
    refused(format!("the value has more than {JSON_BYTES_MAX} bytes as JSON"))
}

/// A writer that enforces the size limit, however much escaping expands a string.
struct LimitedWriter<'a>(&'a mut String);

impl io::Write for LimitedWriter<'_> {
    fn write(&mut self, part: &[u8]) -> io::Result<usize> {
        if self.0.len() + part.len() > JSON_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.push_str(std::str::from_utf8(part).map_err(io::Error::other)?);
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Writer<'a> {
    lua: &'a Lua,
    text: String,
    pace: Pace,
    null_fields: Table,
    is_lossy: bool,
}

impl Writer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<(), Halt> {
        self.pace.step()?;
        if self.text.len() > JSON_BYTES_MAX {
            return Err(too_long());
        }
        match value {
            Value::Nil => self.text.push_str("null"),
            null if null.is_null() => self.text.push_str("null"),
            Value::Boolean(flag) => self.text.push_str(if *flag { "true" } else { "false" }),
            Value::Integer(number) if number.unsigned_abs() <= INTEGER_MAX.unsigned_abs() => {
                self.text.push_str(&number.to_string());
            }
            #[expect(clippy::cast_precision_loss, reason = "it was a number of Luau's before")]
            Value::Integer(number) => self.float(*number as f64)?,
            Value::Number(number) => self.float(*number)?,
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Table(table) => self.table(table, depth)?,
            other => {
                let kind = other.type_name();
                return Err(refused(format!("a {kind} cannot be encoded as JSON")));
            }
        }
        Ok(())
    }

    fn float(&mut self, number: f64) -> Result<(), Halt> {
        if !number.is_finite() {
            return Err(refused(format!("the number {number} cannot be encoded as JSON")));
        }
        let text = serde_json::to_string(&number).map_err(|error| refused(error.to_string()))?;
        self.text.push_str(&text);
        Ok(())
    }

    fn string(&mut self, bytes: &[u8]) -> Result<(), Halt> {
        if bytes.len() > JSON_BYTES_MAX {
            return Err(too_long());
        }
        let text = String::from_utf8_lossy(bytes);
        if matches!(text, Cow::Owned(_)) && !self.is_lossy {
            return Err(refused(
                "a string that is not UTF-8 cannot be encoded as JSON; use native.base64.encode",
            ));
        }
        serde_json::to_writer(LimitedWriter(&mut self.text), &text).map_err(|_| too_long())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<(), Halt> {
        if depth >= DEPTH_MAX {
            return Err(refused(format!(
                "tables are nested deeper than {DEPTH_MAX}, or one contains itself"
            )));
        }
        let mut names: Vec<(LuaString, Value)> = Vec::new();
        let mut positions: Vec<(i64, Value)> = Vec::new();
        for pair in table.pairs::<Value, Value>() {
            let (key, value) = pair?;
            match key {
                Value::String(name) => names.push((name, value)),
                Value::Integer(position) => positions.push((position, value)),
                other => {
                    let kind = other.type_name();
                    return Err(refused(format!("a {kind} cannot be a JSON object key")));
                }
            }
        }
        if positions.is_empty()
            && let Some(fields) = self.null_fields.raw_get::<Option<Table>>(table)?
        {
            for name in fields.sequence_values::<LuaString>() {
                self.pace.step()?;
                names.push((name?, Value::Nil));
            }
        }
        let nulls = Nulls::of(table);
        match (names.is_empty(), positions.is_empty()) {
            (false, false) => Err(refused(
                "a table with both string and integer keys is neither an array nor an object",
            )),
            (true, true) if nulls.is_none() => {
                let empty = if is_array(self.lua, table)? { "[]" } else { "{}" };
                self.text.push_str(empty);
                Ok(())
            }
            (true, _) => self.array(positions, nulls.unwrap_or_default(), depth),
            (false, true) => self.object(names, depth),
        }
    }

    fn array(
        &mut self,
        mut positions: Vec<(i64, Value)>,
        nulls: Nulls,
        depth: usize,
    ) -> Result<(), Halt> {
        positions.sort_unstable_by_key(|(position, _)| *position);
        self.text.push('[');
        let mut positions = positions.iter().peekable();
        for next in 1.. {
            let value = match positions.next_if(|(position, _)| *position == next) {
                Some((_, value)) => value,
                None if next <= nulls.length && (nulls.at_end || positions.peek().is_some()) => {
                    &Value::Nil
                }
                None if positions.peek().is_none() => break,
                None => return Err(refused(format!("an array has a hole at index {next}"))),
            };
            if next > 1 {
                self.text.push(',');
            }
            self.value(value, depth + 1)?;
        }
        self.text.push(']');
        Ok(())
    }

    fn object(&mut self, mut names: Vec<(LuaString, Value)>, depth: usize) -> Result<(), Halt> {
        // A field that was null when it was decoded may have been set since.
        names.sort_unstable_by(|(one, first), (other, second)| {
            one.cmp(other).then(first.is_nil().cmp(&second.is_nil()))
        });
        names.dedup_by(|(one, _), (other, _)| one == other);
        self.text.push('{');
        for (index, (name, value)) in names.iter().enumerate() {
            if index > 0 {
                self.text.push(',');
            }
            self.string(&name.as_bytes())?;
            self.text.push(':');
            self.value(value, depth + 1)?;
        }
        self.text.push('}');
        Ok(())
    }
}
