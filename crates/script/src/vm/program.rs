//! A compiled script and its entry points.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use super::compiler::compile;
use super::modules::Modules;
use crate::failure::{Code, ScriptError};

/// Appended to each script, so that entry points are found whether they are global or local.
/// Routers are usually written as `local function on_route`.
const ENTRIES: &str = "\nreturn { on_queue = on_queue, on_route = on_route, \
                       on_callback = on_callback, on_schedule = on_schedule }\n";

/// A function that the host calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Entry {
    /// `on_queue(ctx, event)`.
    Queue,
    /// `on_route(ctx, event)`, which returns a script name.
    Route,
    /// `on_callback(ctx, request)`, which returns a response.
    Callback,
    /// `on_schedule(ctx)`.
    Schedule,
}

impl Entry {
    /// Returns the function's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Queue => "on_queue",
            Self::Route => "on_route",
            Self::Callback => "on_callback",
            Self::Schedule => "on_schedule",
        }
    }
}

/// A compiled script. It can only be built from source text, never from untrusted bytecode.
#[derive(Clone)]
pub struct Program {
    tenant: String,
    name: String,
    code: Arc<[u8]>,
    modules: Modules,
    /// The names of the tenant's scripts, if it was loaded from their folder.
    pub(crate) scripts: Option<Arc<BTreeSet<String>>>,
}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Program")
            .field("tenant", &self.tenant)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl Program {
    /// Compiles a tenant's script, with no modules.
    ///
    /// # Errors
    /// [`Code::Syntax`] with the line of the error, or [`Code::TooLarge`] over 1 MiB.
    pub fn compile(tenant: &str, name: &str, source: &str) -> Result<Self, ScriptError> {
        // A script that ends with its own `return` does not compile with a second one appended.
        let code = compile(name, source, ENTRIES)
            .or_else(|_| compile(name, source, ""))
            .map_err(|error| ScriptError::new(error.code, tenant, name, error.message))?;
        let modules = Modules::default();
        Ok(Self { tenant: tenant.to_owned(), name: name.to_owned(), code, modules, scripts: None })
    }

    /// Sets the modules that the script can `require`.
    #[must_use]
    pub fn with_modules(self, modules: &Modules) -> Self {
        Self { modules: modules.clone(), ..self }
    }

    /// Returns the name of the tenant that owns the script.
    #[must_use]
    pub fn tenant(&self) -> &str {
        &self.tenant
    }

    /// Returns the script's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn code(&self) -> &[u8] {
        &self.code
    }

    pub(super) fn modules(&self) -> &Modules {
        &self.modules
    }

    pub(crate) fn failed(&self, code: Code, message: impl AsRef<str>) -> ScriptError {
        ScriptError::new(code, &self.tenant, &self.name, message)
    }
}

#[cfg(test)]
mod tests {
    use super::Program;
    use crate::failure::Code;

    #[test]
    fn a_script_that_does_not_compile_says_in_which_line() {
        let error = Program::compile("acme", "ack", "local a = 1\nlocal b = = 2\n").unwrap_err();
        assert_eq!(error.code, Code::Syntax);
        assert!(error.message.starts_with("ack:2:"), "{}", error.message);
    }

    #[test]
    fn a_script_may_end_with_a_return() {
        Program::compile("acme", "ack", "return {}").unwrap();
        Program::compile("acme", "ack", "-- nothing").unwrap();
        Program::compile("acme", "ack", "--[[ never closed").unwrap_err();
    }

    #[test]
    fn bytecode_is_not_taken() {
        let code = Program::compile("acme", "ack", "return 1").unwrap().code;
        let text = String::from_utf8_lossy(&code).into_owned();
        assert_eq!(Program::compile("acme", "ack", &text).unwrap_err().code, Code::Syntax);
    }
}
