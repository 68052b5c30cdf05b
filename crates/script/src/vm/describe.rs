//! Formats a raised value as Luau source, within bounds and without running any metamethod.

use std::ffi::c_void;

use mlua::{Integer, LuaString, Table, Value};

const BYTES_MAX: usize = 1_000;
const DEPTH_MAX: usize = 4;
/// Maximum entries read from one table.
const ENTRIES_MAX: usize = 32;
/// Maximum size of a string in a table, so that one long field does not hide the others.
const STRING_BYTES_MAX: usize = 300;

/// Returns text such as `{code = "rejected", lines = {3, 7}}`.
pub(super) fn describe(value: &Value) -> String {
    let mut writer = Writer::default();
    writer.value(value);
    let mut text = writer.text;
    if text.len() > BYTES_MAX {
        text.truncate(text.floor_char_boundary(BYTES_MAX));
        text.push_str("...");
    }
    text
}

/// Copies at most `bytes_max` bytes of a string, which may be as large as the VM's memory.
pub(super) fn excerpt(text: &LuaString, bytes_max: usize) -> String {
    let bytes = text.as_bytes();
    let more = if bytes.len() > bytes_max { "..." } else { "" };
    format!("{}{more}", String::from_utf8_lossy(&bytes[..bytes.len().min(bytes_max)]))
}

#[derive(Default)]
struct Writer {
    text: String,
    /// The tables that are being written.
    open: Vec<*const c_void>,
}

impl Writer {
    fn value(&mut self, value: &Value) {
        match value {
            Value::Table(table) if self.open.contains(&table.to_pointer()) => {
                self.text.push_str("<cycle>");
            }
            Value::Table(table) if self.open.len() < DEPTH_MAX => self.table(table),
            other => self.text.push_str(&shallow(other)),
        }
    }

    fn table(&mut self, table: &Table) {
        let mut entries: Vec<(Value, Value)> =
            table.pairs().map_while(Result::ok).take(ENTRIES_MAX + 1).collect();
        let has_more = entries.len() > ENTRIES_MAX;
        entries.truncate(ENTRIES_MAX);
        // List items come first, then the fields that usually explain an error.
        entries.sort_by_cached_key(|(key, _)| {
            let name = field(key);
            (key.as_integer().unwrap_or(Integer::MAX), name != "code" && name != "message", name)
        });
        self.open.push(table.to_pointer());
        self.text.push('{');
        for (position, (key, value)) in (1..).zip(&entries) {
            if self.text.len() > BYTES_MAX {
                break;
            }
            if position > 1 {
                self.text.push_str(", ");
            }
            if key.as_integer() != Some(position) {
                self.text.push_str(&format!("{} = ", field(key)));
            }
            self.value(value);
        }
        self.text.push_str(if has_more { ", ...}" } else { "}" });
        self.open.pop();
    }
}

/// Formats a key as `name` or `[value]`.
fn field(key: &Value) -> String {
    if let Value::String(name) = key {
        let name = excerpt(name, STRING_BYTES_MAX);
        if name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        {
            return name;
        }
    }
    format!("[{}]", shallow(key))
}

fn shallow(value: &Value) -> String {
    match value {
        Value::Nil => "nil".to_owned(),
        Value::Boolean(value) => value.to_string(),
        Value::Integer(value) => value.to_string(),
        Value::Number(value) => format!("{value:?}"),
        Value::String(text) => {
            format!("\"{}\"", excerpt(text, STRING_BYTES_MAX).replace('"', "\\\""))
        }
        // `native.json.null` is the only one that a script can hold.
        Value::LightUserData(_) => "null".to_owned(),
        Value::Table(_) => "{...}".to_owned(),
        other => format!("<{}>", other.type_name()),
    }
}
