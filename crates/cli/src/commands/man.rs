//! `sendoff man`: man pages for every command.

use std::path::Path;

use sendoff_core::{Error, ErrorKind};

use crate::arguments;
use crate::exit::{CommandResult, Exit};

/// Writes the pages to `folder`, creating it if necessary.
pub(crate) fn run(folder: &Path) -> CommandResult {
    std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(arguments::command(), folder))
        .map_err(|error| {
            Error::new(ErrorKind::Invalid, "writing the man pages")
                .caused_by(error)
                .advice("name a folder that you can write to")
        })?;
    Ok(Exit::Done)
}
