//! Remembers decoded nulls, because a table cannot hold nil. An array's length is kept in its
//! metatable, and an object's null fields in a table that scripts cannot see.

use mlua::{Lua, Table, Value};

const LENGTH: &str = "__json_length";
const AT_END: &str = "__json_ends_in_null";
/// The registry key of [`null_fields`].
const FIELDS: &str = "sendoff.null_fields";

pub(super) fn prepare(lua: &Lua) -> mlua::Result<()> {
    let fields = lua.create_table()?;
    fields.set_metatable(Some(lua.create_table_from([("__mode", "k")])?))?;
    lua.set_named_registry_value(FIELDS, fields)
}

/// A weak table from each decoded object that has null fields to the list of their names.
pub(crate) fn null_fields(lua: &Lua) -> mlua::Result<Table> {
    lua.named_registry_value(FIELDS)
}

/// What `encode` needs to restore the nulls of a decoded array.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Nulls {
    /// A gap up to this index is a null.
    pub(super) length: i64,
    /// The array ends in null, so its last value does not give its length.
    pub(super) at_end: bool,
}

impl Nulls {
    /// Copies the values into a marked array. Allocating it whole lets `#` and `table.insert` see
    /// past inner nulls.
    pub(super) fn mark(lua: &Lua, values: &Table, length: usize) -> mlua::Result<Table> {
        let array = lua.create_table_with_capacity(length, 0)?;
        values.for_each(|index: Value, value: Value| array.raw_set(index, value))?;
        // Not protected with `__metatable`, which would break `table.clone` and `table.freeze`.
        let mark = lua.create_table()?;
        mark.raw_set(LENGTH, length)?;
        mark.raw_set(AT_END, array.raw_get::<Value>(length)?.is_nil())?;
        array.set_metatable(Some(mark))?;
        Ok(array)
    }

    /// The array's length, if it ends in null.
    pub(crate) fn padded_length(self) -> Option<usize> {
        usize::try_from(self.length).ok().filter(|_| self.at_end)
    }

    pub(crate) fn of(table: &Table) -> Option<Self> {
        let mark = table.metatable()?;
        Some(Self { length: mark.raw_get(LENGTH).ok()?, at_end: mark.raw_get(AT_END).ok()? })
    }
}
