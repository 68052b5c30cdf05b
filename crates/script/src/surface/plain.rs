//! `native.log`, `native.uuid`, `native.base64`.

use base64::engine::general_purpose::{STANDARD_PAD_INDIFFERENT, URL_SAFE_PAD_INDIFFERENT};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use base64::{DecodeError, Engine};
use mlua::{LuaString, Value};
use uuid::Uuid;

use super::Binder;
use crate::failure::HostError;

/// The valid log levels.
const LEVELS: [&str; 4] = ["debug", "info", "warn", "error"];

pub(super) fn bind(binder: &Binder<'_>) -> mlua::Result<()> {
    binder.function("log", |_, draft, arguments| {
        let level = arguments.text(0, "the level")?;
        if !LEVELS.contains(&level.as_str()) {
            return Err(
                HostError::invalid("log: the level must be debug, info, warn or error").into()
            );
        }
        let text = match arguments.value(1) {
            number @ (Value::Integer(_) | Value::Number(_)) => {
                Some(number.to_string()?.into_bytes())
            }
            // An error from `pcall`.
            Value::Table(error) if error.has_metatable() => {
                error.raw_get("message").ok().map(|text: LuaString| text.as_bytes().to_vec())
            }
            _ => None,
        };
        let text = text.map_or_else(|| arguments.bytes(1, "the message"), Ok)?;
        draft.log(&level, &String::from_utf8_lossy(&text))?;
        Ok(())
    })?;
    binder.function("uuid.v4", |_, _, _| Ok(Uuid::new_v4().to_string()))?;
    binder.function("uuid.v7", |_, _, _| Ok(Uuid::now_v7().to_string()))?;
    binder.function("base64.encode", |lua, _, arguments| {
        let data = arguments.bytes(0, "the data")?;
        super::secret::refuse(lua, arguments.function, &data)?;
        let options = arguments.options(1, &["url"])?;
        Ok(match options.flag("url")? {
            Some(true) => BASE64_URL_SAFE_NO_PAD.encode(data),
            _ => BASE64_STANDARD.encode(data),
        })
    })?;
    binder.function("base64.decode", |lua, _, arguments| {
        let text = arguments.bytes(0, "the text")?;
        let is_url = arguments.options(1, &["url"])?.flag("url")? == Some(true);
        let decoded = decode_base64(text, is_url);
        let decoded = decoded.map_err(|why| arguments.invalid(&format!("not base64: {why}")))?;
        Ok(lua.create_string(decoded)?)
    })
}

/// Ignores whitespace, as in MIME and XML Schema, and missing padding.
fn decode_base64(mut text: Vec<u8>, is_url: bool) -> Result<Vec<u8>, &'static str> {
    let engine = match is_url {
        true => &URL_SAFE_PAD_INDIFFERENT,
        // Decoding a form turns `+` into a space, which only the length then reveals.
        false if text.contains(&b' ') => &BASE64_STANDARD,
        false => &STANDARD_PAD_INDIFFERENT,
    };
    text.retain(|byte| !byte.is_ascii_whitespace());
    engine.decode(text).map_err(|error| match error {
        DecodeError::InvalidByte(_, b'-' | b'_') => "it has - or _, which need url = true",
        DecodeError::InvalidByte(_, b'+' | b'/') => "it has + or /, which url = true excludes",
        DecodeError::InvalidByte(..) => "it has an invalid character",
        _ => "its length or its end is wrong; it may be truncated",
    })
}
