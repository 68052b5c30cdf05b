//! `native.log`, `native.uuid`, `native.base64`.

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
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
        let text = arguments.bytes(1, "the message")?;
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
        let options = arguments.options(1, &["url"])?;
        let decoded = match options.flag("url")? {
            Some(true) => BASE64_URL_SAFE_NO_PAD.decode(text),
            _ => BASE64_STANDARD.decode(text),
        };
        let decoded = decoded
            .map_err(|error| HostError::invalid(format!("base64.decode: not base64: {error}")))?;
        Ok(lua.create_string(decoded)?)
    })
}
