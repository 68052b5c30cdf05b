//! Values of Luau as JSON, and back.
//!
//! `nil` is null; a table is an array or an object, never both; NaN, infinities, functions and the like
//! are refused; an integer above 2^53 is refused instead of rounded; strings are UTF-8, NUL included.
//! Both ways are bounded in depth and size, and what is decoded counts against the VM's memory.
//!
//! What does not belong here: a function that scripts call. See `surface`.

mod decode;
mod encode;
mod nulls;

pub use decode::Integers;
pub(crate) use decode::decode;
pub(crate) use encode::encode;
pub(crate) use nulls::Nulls;

use std::rc::Rc;

use mlua::{Lua, LuaOptions, StdLib, Table};
use sendoff_core::barrier::Refusal;

use crate::failure::{Code, HostError, ScriptError};
use crate::vm::Guard;

/// How deep tables and arrays may be nested.
pub(crate) const DEPTH_MAX: usize = sendoff_core::barrier::JSON_DEPTH_MAX;
/// The most bytes of JSON, either way.
pub(crate) const JSON_BYTES_MAX: usize = 16 << 20;
/// The largest integer up to which every integer is a number of Luau's.
const INTEGER_MAX: i64 = 1 << 53;
/// Where the metatable is kept that marks a table as an array.
const ARRAY: &str = "sendoff.array";

/// Why a function of the host's did not return.
#[derive(Debug)]
pub(crate) enum Halt {
    /// The script is told, and can go on.
    Told(HostError),
    /// The VM itself failed.
    Vm(mlua::Error),
}

impl From<HostError> for Halt {
    fn from(error: HostError) -> Self {
        Self::Told(error)
    }
}

impl From<sendoff_core::Error> for Halt {
    fn from(error: sendoff_core::Error) -> Self {
        Self::Told(error.into())
    }
}

impl From<Refusal> for Halt {
    fn from(refusal: Refusal) -> Self {
        Self::Told(refusal.into())
    }
}

impl From<mlua::Error> for Halt {
    fn from(error: mlua::Error) -> Self {
        Self::Vm(error)
    }
}

fn refused(message: impl Into<String>) -> Halt {
    Halt::Told(HostError::new(Code::Json, message))
}

/// JSON as a script gets it and gives it back: what is accepted, and as what.
///
/// # Errors
/// [`Code::Json`] says what a script is not given.
pub fn json_again(text: &[u8], integers: Integers) -> Result<String, ScriptError> {
    let again = || -> Result<String, Halt> {
        let lua = Lua::new_with(StdLib::NONE, LuaOptions::new())?;
        prepare(&lua)?;
        let value = decode(&lua, text, integers)?;
        encode(&lua, &value)
    };
    again().map_err(|halt| {
        let message = match halt {
            Halt::Told(error) => error.message,
            Halt::Vm(error) => error.to_string(),
        };
        ScriptError::new(Code::Json, "", "", message)
    })
}

/// Makes the mark of arrays.
pub(crate) fn prepare(lua: &Lua) -> mlua::Result<()> {
    let mark = lua.create_table()?;
    mark.raw_set("__metatable", "array")?;
    mark.set_readonly(true);
    lua.set_named_registry_value(ARRAY, mark)
}

/// Looks at the call's limits once in so many values: the VM does not while a function of the host's runs.
struct Pace {
    guard: Option<Rc<Guard>>,
    values: u32,
}

impl Pace {
    const EVERY: u32 = 512;

    fn of(lua: &Lua) -> Self {
        let guard = lua.app_data_ref::<Rc<Guard>>().map(|guard| Rc::clone(&guard));
        Self { guard, values: 0 }
    }

    fn step(&mut self) -> Result<(), Halt> {
        self.values += 1;
        if self.values >= Self::EVERY {
            self.values = 0;
            if let Some(guard) = &self.guard {
                guard.look()?;
            }
        }
        Ok(())
    }
}

/// Marks a table as an array, so that an empty one is `[]` as JSON.
pub(crate) fn mark_array(lua: &Lua, table: &Table) -> mlua::Result<()> {
    let mark: Table = lua.named_registry_value(ARRAY)?;
    table.set_metatable(Some(mark))
}

fn is_array(lua: &Lua, table: &Table) -> mlua::Result<bool> {
    let Some(metatable) = table.metatable() else { return Ok(false) };
    let mark: Table = lua.named_registry_value(ARRAY)?;
    Ok(metatable == mark)
}
