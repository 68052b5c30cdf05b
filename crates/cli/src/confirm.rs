//! Asks the operator before a command deletes or changes messages.

use std::io::{IsTerminal, Write};

use sendoff_core::{Error, ErrorKind};

use crate::exit::{Exit, Failure};
use crate::output::Format;

pub(crate) const CONFIRMING: &str = "confirming the action";
/// How many messages a question or a result names.
pub(crate) const SHOWN_MAX: usize = 20;

pub(crate) fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Prints what would happen, and fails unless the answer is yes.
pub(crate) fn ask(text: &str) -> Result<(), Failure> {
    Format::Text.answer_on_stderr(&(), text)?;
    std::io::stderr().write_all(b"Continue? [y/N] ")?;
    let mut answer = String::new();
    // An unreadable answer is no consent.
    let _ = std::io::stdin().read_line(&mut answer);
    if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        return Ok(());
    }
    let error = Error::new(ErrorKind::Invalid, CONFIRMING).detail("declined; nothing was changed");
    Err(Failure::with_exit(Exit::GaveUp, error))
}
