//! Counts the time and the memory of host code against the call's limits.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Lua, LuaString};

use crate::value::Halt;
use crate::vm::Guard;

/// The limits are checked after this many bytes of work.
const CHECK_EVERY: usize = 32 << 10;
/// The work of a step apart from its bytes.
const STEP: usize = 256;

/// Meters one host function. Its buffers and the VM share the memory limit.
///
/// The meter enforces that limit in the allocator's place. While the allocator has one, `mlua`
/// creates two closures for each table operation, and that garbage would halve the size of the
/// documents that fit. Between checks, only a growing array can pass the limit by much.
pub(crate) struct Meter<'a> {
    pub(super) lua: &'a Lua,
    guard: Option<Rc<Guard>>,
    work: Cell<usize>,
    reserved: Cell<usize>,
    scratch: Cell<usize>,
}

impl<'a> Meter<'a> {
    /// Runs `work`, which must not call the script, and puts the function's name before its errors.
    pub(crate) fn run<T>(
        lua: &'a Lua,
        function: &str,
        work: impl FnOnce(&Self) -> Result<T, Halt>,
    ) -> Result<T, Halt> {
        let guard = lua.app_data_ref::<Rc<Guard>>().map(|guard| Rc::clone(&guard));
        let meter =
            Self { lua, guard, work: Cell::new(0), reserved: Cell::new(0), scratch: Cell::new(0) };
        let result = {
            let _lifted = LiftedLimit { lua, bytes: lua.set_memory_limit(0)? };
            work(&meter).and_then(|value| meter.check_memory().map(|()| value))
        };
        result.map_err(|halt| halt.within(function))
    }

    /// Counts a step of work on `bytes`. The VM's interrupt does not fire in host code.
    pub(super) fn step(&self, bytes: usize) -> Result<(), Halt> {
        self.work.set(self.work.get() + STEP + bytes);
        if self.work.get() >= CHECK_EVERY
            && let Some(guard) = &self.guard
        {
            self.work.set(0);
            guard.check()?;
            self.check_memory()?;
        }
        Ok(())
    }

    /// Reserves memory that is in use until the function returns.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), Halt> {
        self.reserved.set(self.reserved.get() + bytes);
        self.check_memory()
    }

    /// Reserves memory for the function's one growing or reused buffer. Its largest size counts.
    pub(super) fn scratch(&self, bytes: usize) -> Result<(), Halt> {
        if bytes <= self.scratch.get() {
            return Ok(());
        }
        self.scratch.set(bytes);
        self.check_memory()
    }

    /// Creates a string that may be large, if it fits.
    pub(super) fn string(&self, bytes: impl AsRef<[u8]>) -> Result<LuaString, Halt> {
        self.reserve(bytes.as_ref().len())?;
        self.reserved.set(self.reserved.get() - bytes.as_ref().len());
        Ok(self.lua.create_string(bytes)?)
    }

    fn check_memory(&self) -> Result<(), Halt> {
        let Some(guard) = &self.guard else { return Ok(()) };
        let left = guard.memory_bytes().saturating_sub(self.reserved.get() + self.scratch.get());
        if self.lua.used_memory() > left {
            self.lua.gc_collect()?;
            if self.lua.used_memory() > left {
                return Err(guard.out_of_memory().into());
            }
        }
        Ok(())
    }
}

/// Restores the allocator's limit, even after a panic, which a script could catch.
struct LiftedLimit<'a> {
    lua: &'a Lua,
    bytes: usize,
}

impl Drop for LiftedLimit<'_> {
    fn drop(&mut self) {
        // This cannot fail where lifting the limit succeeded.
        drop(self.lua.set_memory_limit(self.bytes));
    }
}
