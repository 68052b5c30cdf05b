//! Reads the outcome of `native.barrier.ack`.

use mlua::{Lua, Value};
use sendoff_core::barrier::{Json, Outcome};

use super::super::Fields;
use crate::failure::Code;
use crate::value::{Halt, encode, encode_lossy};

/// `at` and `channel` have no effect. They let a recorded outcome be passed on.
pub(super) const OPTIONS: &[&str] = &["ok", "error", "result", "run", "at", "channel"];

pub(super) fn read(lua: &Lua, options: &Fields) -> Result<Outcome, Halt> {
    let error = error_json(lua, &options.value("error")?)?;
    let mut outcome = Outcome::from_fields(options.flag("ok")?, error.as_ref(), None)?;
    if let Some(run) = options.text("run")? {
        outcome = outcome.for_run(run);
    }
    let result = options.data("result")?;
    if !result.is_nil() {
        outcome = match encode(lua, &result) {
            Err(Halt::Host(why)) if why.code == Code::Json && !outcome.is_ok() => {
                outcome.omit_result()
            }
            encoded => outcome.with_result(Json::parse(encoded?)?),
        };
    }
    Ok(outcome.truncate_error())
}

/// Converts any value, because a partner's odd error must not leave its member pending.
fn error_json(lua: &Lua, error: &Value) -> Result<Option<Json>, Halt> {
    let text = match error {
        Value::Nil | Value::Boolean(false) => return Ok(None),
        Value::String(text) => text.to_string_lossy(),
        Value::Buffer(buffer) => String::from_utf8_lossy(&buffer.to_vec()).into_owned(),
        other => match encode_lossy(lua, other) {
            Err(Halt::Host(why)) if why.code == Code::Json => {
                format!("the error could not be converted to text: {}", why.message)
            }
            encoded => return Ok(Some(Json::parse(encoded?)?)),
        },
    };

    Ok(Some(Json::parse(serde_json::Value::String(text).to_string())?))
}
