//! Meters a call's resource usage and enforces its limits.
//!
//! Exceeding a limit kills the call. Even if the script catches the error, its next operation fails
//! again, and the host reports the failure when it returns.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use mlua::Lua;
use sendoff_core::platform::thread_cpu_time;
use sendoff_core::text::counted;

use super::traceback::Traceback;
use crate::failure::{Code, HostError};
use crate::limits::Limits;

/// VM interrupts between clock checks.
const INTERRUPTS: u32 = 16;
/// Minimum interval between reads of the thread's CPU clock, which costs a system call.
const CPU_EVERY: Duration = Duration::from_millis(1);

/// A call's resource usage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Backend calls.
    pub data_ops: u32,
    /// CPU time of the VM's thread.
    pub cpu: Duration,
    /// Wall time.
    pub wall: Duration,
    /// Bytes of output.
    pub output_bytes: usize,
}

/// Enforces the limits of one call.
pub(crate) struct Guard {
    limits: Limits,
    begun: Instant,
    cpu_begun: Duration,
    cpu_checked: Cell<Instant>,
    interrupts: Cell<u32>,
    data_ops: Cell<u32>,
    host_calls: Cell<u64>,
    output_bytes: Cell<usize>,
    dead: RefCell<Option<HostError>>,
    has_location: Cell<bool>,
}

impl Guard {
    /// Starts metering. Must be called on the thread that runs the VM.
    pub(crate) fn begin(limits: &Limits) -> Self {
        let now = Instant::now();
        Self {
            limits: limits.clone(),
            begun: now,
            cpu_begun: thread_cpu_time(),
            cpu_checked: Cell::new(now),
            interrupts: Cell::new(0),
            data_ops: Cell::new(0),
            host_calls: Cell::new(0),
            output_bytes: Cell::new(0),
            dead: RefCell::new(None),
            has_location: Cell::new(false),
        }
    }

    /// Called by the VM at every loop, call and step of a pattern.
    pub(crate) fn interrupt(&self) -> Result<(), HostError> {
        let count = self.interrupts.get().wrapping_add(1);
        self.interrupts.set(count);
        if count.is_multiple_of(INTERRUPTS) { self.check() } else { self.alive() }
    }

    /// Fails if the call was killed or has exceeded a time limit.
    pub(crate) fn check(&self) -> Result<(), HostError> {
        self.alive()?;
        let now = Instant::now();
        if now.duration_since(self.begun) > self.limits.wall {
            return Err(self.kill(
                Code::WallLimit,
                format!("it ran longer than {} ms", self.limits.wall.as_millis()),
            ));
        }
        if now.duration_since(self.cpu_checked.get()) > CPU_EVERY {
            self.cpu_checked.set(now);
            if self.cpu() > self.limits.cpu {
                return Err(self.kill(
                    Code::CpuLimit,
                    format!("it used more than {} ms of CPU time", self.limits.cpu.as_millis()),
                ));
            }
        }
        Ok(())
    }

    fn alive(&self) -> Result<(), HostError> {
        self.kill_reason().map_or(Ok(()), Err)
    }

    /// Kills the call. Only the first reason is retained.
    pub(crate) fn kill(&self, code: Code, message: impl Into<String>) -> HostError {
        let mut dead = self.dead.borrow_mut();
        dead.get_or_insert_with(|| HostError::new(code, message)).clone()
    }

    /// If the call was killed, adds the script's location and traceback to the error, once.
    pub(crate) fn add_location(&self, lua: &Lua) {
        if let Some(dead) = self.dead.borrow_mut().as_mut()
            && !self.has_location.replace(true)
        {
            dead.message = Traceback::capture(lua).locate(&dead.message);
        }
    }

    /// Returns why the call was killed, if it was.
    pub(crate) fn kill_reason(&self) -> Option<HostError> {
        self.dead.borrow().clone()
    }

    /// Counts a call of a host function.
    pub(crate) fn called(&self) -> Result<(), HostError> {
        let calls = self.host_calls.get() + 1;
        self.host_calls.set(calls);
        if calls > self.limits.host_calls_max {
            return Err(self.kill(
                Code::OutputLimit,
                format!("more than {}", counted(self.limits.host_calls_max, "host call")),
            ));
        }
        self.check()
    }

    /// Charges `need` backend calls, or kills the call if fewer remain.
    pub(crate) fn charge(&self, what: &str, need: usize) -> Result<(), HostError> {
        let (used, max) = (self.data_ops.get(), self.limits.data_ops_max);
        let total = u32::try_from(need).ok().and_then(|need| used.checked_add(need));
        match total.filter(|total| *total <= max) {
            Some(total) => {
                self.data_ops.set(total);
                Ok(())
            }
            None => Err(self.kill(
                Code::OpsLimit,
                format!(
                    "{what} needs {}, with {used} of max_data_ops = {max} used; \
                     raise the tenant's max_data_ops (at most {})",
                    counted(need as u64, "backend call"),
                    crate::limits::OPS_CEILING
                ),
            )),
        }
    }

    /// Counts output bytes.
    pub(crate) fn count_output(&self, bytes: usize) -> Result<(), HostError> {
        let total = self.output_bytes.get().saturating_add(bytes);
        self.output_bytes.set(total);
        if total > self.limits.output_bytes_max {
            return Err(self.kill(
                Code::OutputLimit,
                format!("more than {} bytes of output", self.limits.output_bytes_max),
            ));
        }
        Ok(())
    }

    /// Returns the remaining wall time.
    pub(crate) fn time_left(&self) -> Duration {
        self.limits.wall.saturating_sub(self.begun.elapsed())
    }

    /// Kills the call because a wait used up its wall time.
    pub(crate) fn waited_too_long(&self, activity: &str) -> HostError {
        self.kill(
            Code::WallLimit,
            format!("it ran longer than {} ms, {activity}", self.limits.wall.as_millis()),
        )
    }

    /// Kills the call because it reached its memory limit.
    pub(crate) fn out_of_memory(&self) -> HostError {
        let mib = self.limits.memory_bytes >> 20;
        self.kill(Code::MemoryLimit, format!("it needs more than {mib} MiB of memory"))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.limits.memory_bytes
    }

    fn cpu(&self) -> Duration {
        thread_cpu_time().saturating_sub(self.cpu_begun)
    }

    /// Returns the usage so far.
    pub(crate) fn usage(&self) -> Usage {
        Usage {
            data_ops: self.data_ops.get(),
            cpu: self.cpu(),
            wall: self.begun.elapsed(),
            output_bytes: self.output_bytes.get(),
        }
    }
}

/// Whether a VM error is, or was caused by, an allocation failure.
pub(crate) fn is_out_of_memory(error: &mlua::Error) -> bool {
    match error {
        mlua::Error::MemoryError(_) => true,
        mlua::Error::CallbackError { cause, .. }
        | mlua::Error::BadArgument { cause, .. }
        | mlua::Error::WithContext { cause, .. } => is_out_of_memory(cause),
        _ => false,
    }
}
