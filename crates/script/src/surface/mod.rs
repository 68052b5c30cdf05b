//! The host functions that scripts call as `native.*`.
//!
//! Each function parses its arguments, calls the [`Draft`] and returns `true` and its results, or
//! `false`, a code and a message, which the prelude raises as an error. `native.d.luau` declares
//! their types for editors.

mod arguments;
mod barrier;
mod bucket;
mod crypto;
mod db;
mod documents;
mod http;
mod json;
mod plain;
mod queue;
mod secret;
mod time;

use std::cell::RefCell;
use std::rc::Rc;

use mlua::{IntoLuaMulti, Lua, MultiValue, Table};

use crate::draft::Draft;
use crate::failure::{Code, HostError};
use crate::value::Halt;
use crate::vm::{Guard, is_out_of_memory};

pub(crate) use arguments::{Arguments, Fields};

/// Luau type definitions of `native`, for editors.
pub const DEFINITIONS: &str = include_str!("native.d.luau");

/// The call's draft, shared by the host functions until the call ends.
pub(crate) type Shared = Rc<RefCell<Draft>>;

/// Registers every host function in `raw`.
pub(crate) fn fill(lua: &Lua, raw: &Table, draft: &Shared, guard: &Rc<Guard>) -> mlua::Result<()> {
    let binder = Binder { lua, raw, draft, guard };
    plain::bind(&binder)?;
    time::bind(&binder)?;
    json::bind(&binder)?;
    documents::bind(&binder)?;
    crypto::bind(&binder)?;
    db::bind(&binder)?;
    queue::bind(&binder)?;
    bucket::bind(&binder)?;
    http::bind(&binder)?;
    secret::bind(&binder)?;
    barrier::bind(&binder)
}

pub(crate) struct Binder<'a> {
    lua: &'a Lua,
    raw: &'a Table,
    draft: &'a Shared,
    guard: &'a Rc<Guard>,
}

impl Binder<'_> {
    /// Registers a function as `group.name`.
    pub(crate) fn function<R: IntoLuaMulti>(
        &self,
        name: &'static str,
        function: impl Fn(&Lua, &mut Draft, &Arguments) -> Result<R, Halt> + 'static,
    ) -> mlua::Result<()> {
        let (draft, guard) = (Rc::clone(self.draft), Rc::clone(self.guard));
        let meter = Rc::clone(self.guard);
        let bound = self.lua.create_function(move |lua, values: MultiValue| {
            let done = call(&draft, &guard, |draft| {
                function(lua, draft, &Arguments { function: name, values })
            });
            match done {
                Ok(values) => {
                    let mut values = values.into_lua_multi(lua)?;
                    values.push_front(mlua::Value::Boolean(true));
                    Ok(values)
                }
                Err(Halt::Host(HostError { code, message })) => {
                    meter.add_location(lua);
                    (false, code.as_str(), message).into_lua_multi(lua)
                }
                Err(Halt::Vm(error)) => {
                    if is_out_of_memory(&error) {
                        meter.out_of_memory();
                    }
                    Err(error)
                }
            }
        })?;
        self.raw.raw_set(name, bound)
    }
}

fn call<R>(
    draft: &Shared,
    guard: &Guard,
    function: impl FnOnce(&mut Draft) -> Result<R, Halt>,
) -> Result<R, Halt> {
    guard.called()?;
    // Host functions never call back into the script, so the draft is not already borrowed.
    let mut draft = draft
        .try_borrow_mut()
        .map_err(|_| HostError::new(Code::Invalid, "host functions are not reentrant"))?;
    let done = function(&mut draft);
    // Time spent in the host function counts towards the limits.
    guard.check()?;
    done
}
