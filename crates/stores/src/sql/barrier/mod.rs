//! Barrier code shared by the SQL stores that run [`sendoff_core::barrier::plain`].

pub(crate) mod apply;
pub(crate) mod batch;
mod command;
pub(crate) mod header;
pub(crate) mod probe;
pub(crate) mod rows;
pub(crate) mod tasks;

use sendoff_core::barrier::{Answer, Refusal, RefusalCode};
use sendoff_core::{ErrorKind, Result};

/// Turns a lock timeout or deadlock, which changed nothing, into the refusal `busy`.
pub(crate) fn or_busy<T>(done: Result<Answer<T>>) -> Result<Answer<T>> {
    match done {
        Err(error) if matches!(error.kind(), ErrorKind::Conflict | ErrorKind::Locked) => {
            Ok(Err(Refusal::new(RefusalCode::Busy, error.to_string())))
        }
        other => other,
    }
}
