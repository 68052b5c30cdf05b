//! `native.db`.

use std::time::Duration;

use mlua::{Lua, Table, Value};
use sendoff_core::step::{Item, ItemQuery, LIVES_DEFAULT, LIVES_MAX};

use super::{Arguments, Binder, Fields};
use crate::failure::HostError;
use crate::value::{Halt, Integers, decode, encode};

const PUT: &[&str] = &["expires_s"];

pub(super) fn bind(binder: &Binder<'_>) -> mlua::Result<()> {
    binder.function("db.get", |lua, draft, arguments| {
        let key = arguments.bytes(0, "the key")?;
        arguments.no_options(1)?;
        draft.guard.charge("db.get", 1)?;
        match draft.item(&key)? {
            Some(item) => Ok((value(lua, &item)?, Some(item.version))),
            None => Ok((Value::Nil, None)),
        }
    })?;
    binder.function("db.put", |lua, draft, arguments| {
        let write = Write::of(lua, arguments, 1)?;
        draft.guard.charge("db.put", 1)?;
        Ok(draft.put_item(&write.key, write.value, write.ttl)?)
    })?;
    binder.function("db.put_if_absent", |lua, draft, arguments| {
        let write = Write::of(lua, arguments, 1)?;
        draft.guard.charge("db.put_if_absent", 1)?;
        if draft.item(&write.key)?.is_some() {
            return Ok((false, None));
        }
        let version = draft.put_item(&write.key, write.value, write.ttl)?;
        Ok((true, Some(version)))
    })?;
    binder.function("db.compare_and_set", |lua, draft, arguments| {
        let expected = arguments.optional_text(1, "the version")?;
        let write = Write::of(lua, arguments, 2)?;
        draft.guard.charge("db.compare_and_set", 1)?;
        if draft.item(&write.key)?.map(|item| item.version) != expected {
            return Ok((false, None));
        }
        let version = draft.put_item(&write.key, write.value, write.ttl)?;
        Ok((true, Some(version)))
    })?;
    binder.function("db.delete", |_, draft, arguments| {
        let key = arguments.bytes(0, "the key")?;
        arguments.no_options(1)?;
        draft.guard.charge("db.delete", 1)?;
        draft.delete_item(&key)?;
        Ok(())
    })?;
    binder.function("db.query", |lua, draft, arguments| {
        let prefix = arguments.bytes(0, "the prefix")?;
        let options = arguments.options(1, &["limit", "after"])?;
        let limit = options.whole("limit", 1, 1_000)?.unwrap_or(100);
        let query = ItemQuery {
            prefix,
            after: options.bytes("after")?,
            limit: u32::try_from(limit).unwrap_or(100),
        };
        draft.guard.charge("db.query", 1)?;
        let (found, next) = draft.query_items(&query)?;
        let items = lua.create_table()?;
        for item in found {
            items.raw_push(entry(lua, &item)?)?;
        }
        Ok((items, next.map(|next| lua.create_string(next)).transpose()?))
    })
}

struct Write {
    key: Vec<u8>,
    value: String,
    ttl: Option<Duration>,
}

impl Write {
    /// Reads the key from the first argument, the value at `place` and the options after it.
    fn of(lua: &Lua, arguments: &Arguments, position: usize) -> Result<Self, Halt> {
        let key = arguments.bytes(0, "the key")?;
        let value = arguments.value(position);
        if value.is_nil() {
            let function = arguments.function;
            return Err(HostError::invalid(format!(
                "{function}: the value is nil; use db.delete to delete an item"
            ))
            .into());
        }
        let ttl = ttl(&arguments.options(position + 1, PUT)?)?;
        Ok(Self { key, value: encode(lua, &value)?, ttl })
    }
}

/// Reads `expires_s`: a number of seconds, `false` for no expiry, or a week by default.
fn ttl(options: &Fields) -> Result<Option<Duration>, Halt> {
    if let Value::Boolean(false) = options.value("expires_s")? {
        return Ok(None);
    }
    Ok(Some(options.seconds("expires_s", 1, LIVES_MAX)?.unwrap_or(LIVES_DEFAULT)))
}

fn value(lua: &Lua, item: &Item) -> Result<Value, Halt> {
    decode(lua, item.value.as_bytes(), Integers::Refused)
}

fn entry(lua: &Lua, item: &Item) -> Result<Table, Halt> {
    let entry = lua.create_table()?;
    entry.raw_set("key", lua.create_string(&item.key)?)?;
    entry.raw_set("value", value(lua, item)?)?;
    entry.raw_set("version", item.version.as_str())?;
    Ok(entry)
}
