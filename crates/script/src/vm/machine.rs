//! The VM with its globals.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::LazyLock;

use mlua::chunk::{ChunkMode, Compiler};
use mlua::{Function, Lua, LuaOptions, MultiValue, StdLib, Table, Value, VmState};

use super::describe::{describe, excerpt};
use super::guard::{Guard, is_out_of_memory};
use super::program::{Entry, Program};
use super::traceback::{OWN_NAME, Traceback};
use super::{require, search};
use crate::failure::{Code, HostError, MESSAGE_BYTES_MAX};
use crate::value;

/// The bytecode that sets up a script's globals. Compiled on first use.
static PRELUDE: LazyLock<Result<Vec<u8>, String>> = LazyLock::new(|| {
    Compiler::new()
        .set_optimization_level(2)
        .set_debug_level(1)
        .compile(include_str!("prelude.luau"))
        .map_err(|error| error.to_string())
});
/// Garbage collection is off until this much memory is in use. Most calls end before that.
const UNCOLLECTED: usize = 1 << 20;

/// A VM for one call.
pub(crate) struct Machine {
    lua: Lua,
    guard: Rc<Guard>,
    run: Function,
}

/// How a script function ended.
pub(crate) enum Ended {
    /// It returned.
    Returned(Value),
    /// The script has no such function.
    Missing,
    /// It failed.
    Failed(HostError),
}

impl Machine {
    /// Creates a VM whose `native` has the functions that `fill` registers and the named buckets.
    pub(crate) fn new(
        guard: &Rc<Guard>,
        buckets: &[String],
        fill: impl FnOnce(&Lua, &Table) -> mlua::Result<()>,
    ) -> mlua::Result<Self> {
        // Keep only a clone: the original handle runs a needless full collection when dropped.
        let lua = Lua::new_with(StdLib::ALL_SAFE, LuaOptions::new())?.clone();
        lua.set_memory_limit(guard.memory_bytes())?;
        lua.gc_stop();
        value::prepare(&lua)?;
        lua.set_app_data(Rc::clone(guard));
        let raw = lua.create_table()?;
        fill(&lua, &raw)?;
        let names = lua.create_table()?;
        names.raw_set("buckets", lua.create_sequence_from(buckets.iter().map(String::as_str))?)?;
        let control = control(&lua, guard)?;
        let run: Function = lua
            .load(PRELUDE.as_ref().map_err(mlua::Error::runtime)?.as_slice())
            .set_name(format!("={OWN_NAME}"))
            .set_mode(ChunkMode::Binary)
            .call((raw, control, names))?;
        lua.sandbox(true)?;
        let meter = Rc::clone(guard);
        let collects = Cell::new(false);
        let uncollected = UNCOLLECTED.min(guard.memory_bytes() / 2);
        lua.set_interrupt(move |lua| {
            if !collects.get() && lua.used_memory() > uncollected {
                collects.set(true);
                lua.gc_restart();
            }
            match meter.interrupt() {
                Ok(()) => Ok(VmState::Continue),
                Err(dead) => {
                    meter.add_location(lua);
                    Err(mlua::Error::runtime(dead.message))
                }
            }
        });
        Ok(Self { lua, guard: Rc::clone(guard), run })
    }

    pub(crate) fn lua(&self) -> &Lua {
        &self.lua
    }

    /// Runs the script's top-level chunk, then one of its functions.
    pub(crate) fn call(&self, program: &Program, entry: Entry, arguments: MultiValue) -> Ended {
        self.lua.set_app_data(program.modules().clone());
        let chunk = self
            .lua
            .load(program.code())
            .set_name(format!("={}", program.name()))
            .set_mode(ChunkMode::Binary)
            .into_function();
        let entries = match chunk.map(|chunk| self.run(&chunk, MultiValue::new())) {
            Ok(Ended::Returned(entries)) => entries,
            Ok(ended) => return ended,
            Err(error) => return Ended::Failed(self.failed(&error)),
        };
        match self.entry(&entries, entry) {
            Ok(Some(function)) => self.run(&function, arguments),
            Ok(None) => Ended::Missing,
            Err(error) => Ended::Failed(self.failed(&error)),
        }
    }

    fn entry(&self, entries: &Value, entry: Entry) -> mlua::Result<Option<Function>> {
        if let Value::Table(entries) = entries
            && let Value::Function(function) = entries.raw_get(entry.name())?
        {
            return Ok(Some(function));
        }
        match self.lua.globals().get(entry.name())? {
            Value::Function(function) => Ok(Some(function)),
            _ => Ok(None),
        }
    }

    fn run(&self, function: &Function, arguments: MultiValue) -> Ended {
        let mut values = arguments;
        values.push_front(Value::Function(function.clone()));
        let ended: mlua::Result<(bool, Value)> = self.run.call(values);
        // Exceeding a limit fails the call even if the script caught the error.
        if let Some(dead) = self.guard.check().err() {
            return Ended::Failed(dead);
        }
        match ended {
            Ok((true, value)) => Ended::Returned(value),
            Ok((false, problem)) => Ended::Failed(self.to_host_error(&problem)),
            Err(error) => Ended::Failed(self.failed(&error)),
        }
    }

    /// Converts the prelude's report: the raised `value`, its `message` from `tostring`, and the
    /// `code` if the host raised it.
    fn to_host_error(&self, report: &Value) -> HostError {
        let field = |name: &str| match report {
            Value::Table(report) => report.raw_get::<Value>(name).unwrap_or_default(),
            _ => Value::Nil,
        };
        let text = |name| field(name).as_string().map(|text| excerpt(text, MESSAGE_BYTES_MAX));
        let traceback = self.lua.remove_app_data::<Traceback>().unwrap_or_default();
        let code = text("code").map_or(Code::Raised, |code| code_of(&code));
        let message = match (field("value"), text("message")) {
            (_, Some(message)) if message == "not enough memory" => {
                let HostError { code, message } = self.guard.out_of_memory();
                return HostError::new(code, traceback.locate(&message));
            }
            (Value::Error(error), _) => traceback.locate(&root_cause(&error).to_string()),
            (Value::String(_), Some(message)) => traceback.append_to(&message),
            (Value::Table(table), Some(message)) if has_tostring(&table) => {
                traceback.append_to(&message)
            }
            (value, _) => traceback.locate(&describe(&value)),
        };
        HostError::new(code, message)
    }

    fn failed(&self, error: &mlua::Error) -> HostError {
        if let Some(dead) = self.guard.kill_reason() {
            return dead;
        }
        if is_out_of_memory(error) {
            return self.guard.out_of_memory();
        }
        HostError::new(Code::Raised, error.to_string())
    }
}

fn has_tostring(table: &Table) -> bool {
    let method = table.metatable().and_then(|metatable| metatable.raw_get("__tostring").ok());
    method.is_some_and(|method: Value| !method.is_nil())
}

/// Unwraps the error of a Rust function. The wrapper's text lists the prelude's frames.
fn root_cause(error: &mlua::Error) -> &mlua::Error {
    match error {
        mlua::Error::CallbackError { cause, .. } => root_cause(cause),
        other => other,
    }
}

/// Parses an error code that was passed to the prelude.
fn code_of(word: &str) -> Code {
    use sendoff_core::barrier::RefusalCode;
    [
        Code::Syntax,
        Code::Invalid,
        Code::TooLarge,
        Code::NotFound,
        Code::Json,
        Code::Denied,
        Code::CpuLimit,
        Code::WallLimit,
        Code::MemoryLimit,
        Code::OpsLimit,
        Code::OutputLimit,
        Code::Conflict,
        Code::Unavailable,
    ]
    .into_iter()
    .find(|code| code.as_str() == word)
    .or_else(|| RefusalCode::from_word(word).map(Code::Barrier))
    .unwrap_or(Code::Raised)
}

/// Builds the helpers that the prelude needs in addition to `native`.
fn control(lua: &Lua, guard: &Rc<Guard>) -> mlua::Result<Table> {
    let control = lua.create_table()?;
    control.raw_set("own", OWN_NAME)?;
    control.raw_set("globals", lua.globals())?;
    let meter = Rc::clone(guard);
    let memory = move |_: &Lua, ()| -> mlua::Result<()> {
        Err(mlua::Error::runtime(meter.out_of_memory().message))
    };
    control.raw_set("out_of_memory", lua.create_function(memory)?)?;
    let meter = Rc::clone(guard);
    let check = move |_: &Lua, ()| meter.check().map_err(|dead| mlua::Error::runtime(dead.message));
    control.raw_set("check", lua.create_function(check)?)?;
    let find = |_: &Lua, (text, needle, init): (mlua::LuaString, mlua::LuaString, Option<i64>)| {
        Ok(search::find(&text.as_bytes(), &needle.as_bytes(), init.unwrap_or(1))
            .map_or((None, None), |(from, to)| (Some(from), Some(to))))
    };
    control.raw_set("find", lua.create_function(find)?)?;
    let split = |lua: &Lua, (text, separator): (mlua::LuaString, mlua::LuaString)| {
        let text = text.as_bytes();
        let parts = lua.create_table()?;
        for part in search::split(&text, &separator.as_bytes()) {
            parts.raw_push(lua.create_string(part)?)?;
        }
        Ok(parts)
    };
    control.raw_set("split", lua.create_function(split)?)?;
    let trace = |lua: &Lua, ()| {
        lua.set_app_data(Traceback::capture(lua));
        Ok(())
    };
    control.raw_set("trace", lua.create_function(trace)?)?;
    require::bind(lua, &control)?;
    Ok(control)
}
