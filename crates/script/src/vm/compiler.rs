//! Compiles scripts and modules.

use std::sync::Arc;

use mlua::chunk::Compiler;

use crate::failure::{Code, HostError};

/// Maximum size of a script's source.
const SOURCE_BYTES_MAX: usize = sendoff_core::text::FILE_BYTES_MAX;

/// Bytecode, or the error that `require` raises.
pub(super) type Compiled = Result<Arc<[u8]>, HostError>;

/// Compiles the module in `file`.
pub(super) fn compile_module(file: &str, source: &str) -> Compiled {
    compile(file, source, "")
}

pub(super) fn compile(name: &str, source: &str, suffix: &str) -> Compiled {
    if source.len() > SOURCE_BYTES_MAX {
        let why = format!("{name} has {} bytes, the limit is {SOURCE_BYTES_MAX}", source.len());
        return Err(HostError::new(Code::TooLarge, why));
    }
    let source = source.trim_start_matches(sendoff_core::text::BYTE_ORDER_MARK);
    let compiler = Compiler::new().set_optimization_level(1).set_debug_level(1);
    match compiler.compile(format!("{source}{suffix}")) {
        Ok(code) => Ok(code.into()),
        Err(error) => Err(HostError::new(Code::Syntax, describe(name, &error))),
    }
}

/// Formats a compiler error as `script:line: message`.
fn describe(name: &str, error: &mlua::Error) -> String {
    let text = error.to_string();
    let text = text.strip_prefix("syntax error: ").unwrap_or(&text).trim_start_matches(':');
    format!("{name}:{text}")
}
