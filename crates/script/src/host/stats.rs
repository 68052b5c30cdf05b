//! Counts each tenant's script calls and remembers the latest failures.

use std::collections::{BTreeMap, VecDeque};

use sendoff_core::time::{Clock, Timestamp};
use serde::Serialize;

use crate::failure::ScriptError;

const FAILURES_MAX: usize = 10;

/// A tenant's script calls since this host started.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct TenantStats {
    /// The tenant.
    pub tenant: String,
    /// Calls, including retries and calls of the router.
    pub calls: u64,
    /// Calls that failed.
    pub failures: u64,
    /// How often each limit was reached, by error code.
    pub limits: BTreeMap<&'static str, u64>,
    /// The latest failure at each of up to ten locations, newest first.
    pub recent_failures: VecDeque<ScriptFailure>,
}

/// Failures with the same script, line and code.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct ScriptFailure {
    /// The script.
    pub script: String,
    /// The line, if the error names one.
    pub line: Option<u32>,
    /// The error code.
    pub code: &'static str,
    /// The latest error message.
    pub message: String,
    /// When it last happened.
    pub at: Timestamp,
    /// How often it happened.
    pub count: u64,
}

impl TenantStats {
    pub(super) fn record(&mut self, error: Option<&ScriptError>) {
        self.calls += 1;
        let Some(error) = error else { return };
        self.failures += 1;
        let (script, line, code) = (error.script.clone(), line(error), error.code.as_str());
        if error.code.is_limit() {
            *self.limits.entry(code).or_default() += 1;
        }
        let recent = &mut self.recent_failures;
        let same = recent
            .iter()
            .position(|old| (&old.script, old.line, old.code) == (&script, line, code));
        let count = same.and_then(|at| recent.remove(at)).map_or(1, |old| old.count + 1);
        let (message, at) = (error.message.clone(), Clock::system().now());
        recent.push_front(ScriptFailure { script, line, code, message, at, count });
        recent.truncate(FAILURES_MAX);
    }
}

/// Luau reports a location as `script:line`.
fn line(error: &ScriptError) -> Option<u32> {
    let (_, rest) = error.message.split_once(&format!("{}:", error.script))?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}
