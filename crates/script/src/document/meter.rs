//! Counts the time and the buffers of host code against the call's limits.

use std::cell::Cell;
use std::rc::Rc;

use mlua::Lua;

use crate::failure::HostError;
use crate::value::Halt;
use crate::vm::Guard;

/// The clock is checked after this many bytes of work.
const CHECK_EVERY: usize = 32 << 10;
/// The work of a step apart from its bytes.
const STEP: usize = 256;
/// Scratch memory is reserved in units of this size.
const SCRATCH_UNIT: usize = 4 << 10;

/// Meters one host function. Memory that it reserves is taken from the VM's limit until it returns.
pub(crate) struct Meter<'a> {
    pub(super) lua: &'a Lua,
    guard: Option<Rc<Guard>>,
    work: Cell<usize>,
    reserved: Cell<usize>,
    scratch: Cell<usize>,
}

impl<'a> Meter<'a> {
    /// Runs `work`, and puts the name of the function before its errors.
    pub(crate) fn run<T>(
        lua: &'a Lua,
        function: &str,
        work: impl FnOnce(&Self) -> Result<T, Halt>,
    ) -> Result<T, Halt> {
        let guard = lua.app_data_ref::<Rc<Guard>>().map(|guard| Rc::clone(&guard));
        let meter =
            Self { lua, guard, work: Cell::new(0), reserved: Cell::new(0), scratch: Cell::new(0) };
        let result = work(&meter);
        if let Some(guard) = &meter.guard {
            lua.set_memory_limit(guard.memory_bytes())?;
        }
        result.map_err(|halt| match halt {
            Halt::Host(error) if !error.code.is_limit() => {
                HostError::new(error.code, format!("{function}: {}", error.message)).into()
            }
            other => other,
        })
    }

    /// Counts a step of work on `bytes`. The VM's interrupt does not fire in host code.
    pub(super) fn step(&self, bytes: usize) -> Result<(), Halt> {
        self.work.set(self.work.get() + STEP + bytes);
        if self.work.get() >= CHECK_EVERY {
            self.work.set(0);
            if let Some(guard) = &self.guard {
                guard.check()?;
            }
        }
        Ok(())
    }

    /// Reserves memory that is in use until the function returns.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), Halt> {
        self.reserved.set(self.reserved.get() + bytes);
        self.lower_limit()
    }

    /// Reserves memory for the function's one growing or reused buffer. Its largest size counts.
    pub(super) fn scratch(&self, bytes: usize) -> Result<(), Halt> {
        if bytes <= self.scratch.get() {
            return Ok(());
        }
        self.scratch.set(bytes.next_multiple_of(SCRATCH_UNIT));
        self.lower_limit()
    }

    fn lower_limit(&self) -> Result<(), Halt> {
        let Some(guard) = &self.guard else { return Ok(()) };
        let left = guard.memory_bytes().saturating_sub(self.reserved.get() + self.scratch.get());
        if self.lua.used_memory() >= left {
            self.lua.gc_collect()?;
            if self.lua.used_memory() >= left {
                return Err(guard.out_of_memory().into());
            }
        }
        self.lua.set_memory_limit(left)?;
        Ok(())
    }
}
