//! The Luau VM. Each call gets a fresh one on the calling thread, so calls share no state.
//!
//! [`Program`] is a compiled script with its [`Modules`], [`Guard`] enforces the limits, and
//! [`Machine`] is the VM with the globals that scripts see.

mod compiler;
mod describe;
mod guard;
mod machine;
mod module_folder;
mod modules;
mod program;
mod require;
mod search;
mod traceback;

pub use guard::Usage;
pub(crate) use guard::{Guard, is_out_of_memory};
pub(crate) use machine::{Ended, Machine};
pub(crate) use module_folder::{ModuleFolder, SourceFile};
pub use modules::Modules;
pub use program::{Entry, Program};
