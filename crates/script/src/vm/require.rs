//! The host's half of `require`: finds and loads a module, which the prelude then runs.

use mlua::chunk::ChunkMode;
use mlua::{Function, IntoLuaMulti, Lua, LuaString, MultiValue, Table, Value};

use super::modules::{Modules, PATH_BYTES_MAX};
use crate::failure::HostError;

/// Adds `resolve` and `load` to the prelude's helpers. They use the VM's [`Modules`].
pub(super) fn bind(lua: &Lua, control: &Table) -> mlua::Result<()> {
    control.raw_set("resolve", lua.create_function(resolve)?)?;
    control.raw_set("load", lua.create_function(load)?)
}

fn modules(lua: &Lua) -> Modules {
    lua.app_data_ref::<Modules>().map(|modules| modules.clone()).unwrap_or_default()
}

/// Returns `true` and a module's file, or `false`, a code and a message.
fn resolve(lua: &Lua, (from, path): (Option<String>, Value)) -> mlua::Result<MultiValue> {
    let file = match path {
        Value::String(path) if path.as_bytes().len() <= 2 * PATH_BYTES_MAX => {
            modules(lua).resolve(from.as_deref(), &path.to_string_lossy())
        }
        Value::String(_) => Err(HostError::invalid("require: the path is too long")),
        _ => Err(HostError::invalid("require: the path must be a string")),
    };
    match file {
        Ok(file) => (true, file).into_lua_multi(lua),
        Err(error) => (false, error.code.as_str(), error.message).into_lua_multi(lua),
    }
}

/// Returns a resolved module's top-level function, or nil if there is no memory for it.
fn load(lua: &Lua, (file, globals): (LuaString, Table)) -> mlua::Result<Option<Function>> {
    let file = file.to_string_lossy();
    let code = modules(lua).code(&file).ok_or_else(|| mlua::Error::runtime("no such module"))?;
    globals.set_safeenv(true);
    // While the script's globals are marked safe, Luau binds a new chunk's global names to them,
    // whatever environment the chunk is given.
    lua.globals().set_safeenv(false);
    let chunk = lua.load(&*code).set_name(format!("={file}")).set_mode(ChunkMode::Binary);
    let function = chunk.set_environment(globals).into_function();
    lua.globals().set_safeenv(true);
    Ok(function.ok())
}
