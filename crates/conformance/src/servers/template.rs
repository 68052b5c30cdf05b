//! Copies new data directories from a template, which is several times faster than initializing one.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use super::folder::Folder;
use super::process::run;
use super::program::Account;

/// A folder in which processes share their templates. nextest runs each test in its own process.
const TEMPLATES: &str = "SENDOFF_TEST_TEMPLATES";

/// Creates the data directory `to` for `program`. Only the first call has to `initialize` it.
pub(super) fn create_data(
    program: &Path,
    to: &Path,
    initialize: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let (folder, mut name) = (folder()?, DefaultHasher::new());
    program.hash(&mut name);
    let template = folder.join(format!("{:016x}", name.finish()));
    if template.exists() {
        return copy(&template, to);
    }
    initialize()?;
    let staging = tempfile::tempdir_in(folder)?;
    copy(to, &staging.path().join("data"))?;
    // Fails if another test was first.
    drop(std::fs::rename(staging.path().join("data"), template));
    Ok(())
}

fn folder() -> io::Result<PathBuf> {
    static OWN: Mutex<Option<Folder>> = Mutex::new(None);
    if let Some(shared) = std::env::var_os(TEMPLATES) {
        return Ok(shared.into());
    }
    match &mut *OWN.lock().unwrap_or_else(PoisonError::into_inner) {
        Some(own) => Ok(own.path().to_owned()),
        own => Ok(own.insert(Folder::new(&Account::Own)?).path().to_owned()),
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let mut copy = Command::new("cp");
    copy.arg("-a").arg(from).arg(to);
    run(copy, "copying a private server's data").map(drop)
}
