//! `native.json`.

use super::Binder;
use crate::failure::HostError;
use crate::value::{Integers, Nulls, decode, encode, is_array, mark_array, null_fields};

pub(super) fn bind(binder: &Binder<'_>) -> mlua::Result<()> {
    binder.raw.raw_set("json.null", mlua::Value::NULL)?;
    // For the prelude's `table.clone`, which removes it from `native`.
    binder.raw.raw_set("json._null_fields", null_fields(binder.lua)?)?;
    binder.function("json.encode", |lua, _, arguments| {
        arguments.no_options(1)?;
        encode(lua, &arguments.value(0))
    })?;
    binder.function("json.decode", |lua, _, arguments| {
        let text = arguments.bytes(0, "the text")?;
        let options = arguments.options(1, &["integers"])?;
        let integers = match options.text("integers")?.as_deref() {
            None | Some("number") => Integers::Refused,
            Some("string") => Integers::Text,
            Some(_) => {
                let what = "json.decode: integers must be \"number\" or \"string\"";
                return Err(HostError::invalid(what).into());
            }
        };
        decode(lua, &text, integers)
    })?;
    binder.function("json.array", |lua, _, arguments| match arguments.value(0) {
        mlua::Value::Nil => {
            let table = lua.create_table()?;
            mark_array(lua, &table)?;
            Ok(table)
        }
        mlua::Value::Table(table) if Nulls::of(&table).is_some() || is_array(lua, &table)? => {
            Ok(table)
        }
        mlua::Value::Table(table) if !table.is_readonly() && !table.has_metatable() => {
            mark_array(lua, &table)?;
            Ok(table)
        }
        other => Err(arguments.wrong("the value", "a table without a metatable", &other)),
    })
}
