//! Finds files that a local process has open for writing.
//!
//! File events miss an upload that began before its folder was watched. Linux lists open files in
//! `/proc`; on other systems no writer is found.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};

use crate::bucket::tag;

/// Writable descriptors by file name. The rest of the path differs between mount namespaces.
#[derive(Default)]
pub(super) struct Writers(HashMap<OsString, Vec<PathBuf>>);

impl Writers {
    pub(super) fn list() -> Self {
        let entries = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten();
        let mut writers = Self::default();
        for link in entries("/proc".into()).flat_map(|process| entries(process.path().join("fd"))) {
            // The link's own permissions show how the file was opened.
            if link.metadata().is_ok_and(|link| !link.permissions().readonly())
                && let Ok(target) = fs::read_link(link.path())
                && let Some(name) = target.file_name().filter(|_| target.is_absolute())
            {
                writers.0.entry(name.to_owned()).or_default().push(link.path());
            }
        }
        writers
    }

    pub(super) fn hold(&self, path: &Path, file: &Metadata) -> bool {
        let mut links = path.file_name().and_then(|name| self.0.get(name)).into_iter().flatten();
        links.any(|link| link.metadata().is_ok_and(|open| tag(&open) == tag(file)))
    }
}

/// Whether `/proc` hides the open files of this file's owner.
#[cfg(unix)]
pub(super) fn are_hidden(file: &Metadata) -> bool {
    use std::os::unix::fs::MetadataExt;

    fs::metadata("/proc/self").is_ok_and(|own| ![0, file.uid()].contains(&own.uid()))
}

#[cfg(windows)]
pub(super) fn are_hidden(_: &Metadata) -> bool {
    false
}
