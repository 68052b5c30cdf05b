//! Reads the outcome of `native.barrier.ack`.

use mlua::{Lua, Value};
use sendoff_core::barrier::{Json, Outcome};

use super::super::Fields;
use crate::failure::Code;
use crate::value::{Halt, encode, encode_lossy};

pub(super) const OPTIONS: &[&str] = &["ok", "error", "result", "run"];
/// What partners put in `error` when there is none.
const NO_ERROR: [&str; 4] = ["", "0", "[]", "{}"];

pub(super) fn read(lua: &Lua, options: &Fields) -> Result<Outcome, Halt> {
    let error = error_text(lua, &options.value("error")?)?;
    let ok = if options.value("ok")?.is_null() { None } else { options.flag("ok")? };
    let ok =
        ok.unwrap_or_else(|| error.as_deref().is_none_or(|text| NO_ERROR.contains(&text.trim())));
    let mut outcome = if ok { Outcome::ok() } else { Outcome::failed() };
    if let Some(error) = error {
        outcome = outcome.with_error(error);
    }
    if let Some(run) = options.text("run")? {
        outcome = outcome.for_run(run);
    }
    let result = options.value("result")?;
    if !result.is_nil() {
        outcome = outcome.with_result(Json::parse(encode(lua, &result)?)?);
    }
    Ok(outcome.truncate_error())
}

/// Converts any value to text, because a partner's odd error must not leave its member pending.
fn error_text(lua: &Lua, error: &Value) -> Result<Option<String>, Halt> {
    Ok(Some(match error {
        Value::Nil | Value::Boolean(false) => return Ok(None),
        null if null.is_null() => return Ok(None),
        Value::String(text) => text.to_string_lossy(),
        Value::Buffer(buffer) => String::from_utf8_lossy(&buffer.to_vec()).into_owned(),
        other => match encode_lossy(lua, other) {
            Err(Halt::Host(why)) if why.code == Code::Json => {
                format!("the error could not be converted to text: {}", why.message)
            }
            encoded => encoded?,
        },
    }))
}
