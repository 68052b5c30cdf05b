//! Reads a tenant's modules from disk, and recompiles those that change.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use sendoff_core::{Error, text};

use super::compiler::{Compiled, compile_module};
use super::modules::{FOLDER, Modules, PATH_BYTES_MAX, check_total, is_module};
use crate::failure::{Code, HostError};

/// Maximum files and folders examined in one scan, whether they are modules or not.
const ENTRIES_MAX: usize = 2_048;

/// A version of a source file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SourceFile {
    pub(crate) path: PathBuf,
    modified: Option<SystemTime>,
    bytes: u64,
}

impl SourceFile {
    /// Returns `None` unless the path names a regular file: opening a pipe would block.
    pub(crate) fn at(path: PathBuf) -> Option<Self> {
        let metadata = std::fs::metadata(&path).ok().filter(std::fs::Metadata::is_file)?;
        Some(Self { path, modified: metadata.modified().ok(), bytes: metadata.len() })
    }
}

/// The modules' files and the entries that were refused, by path from the scripts' folder.
type Listing = BTreeMap<String, Result<SourceFile, HostError>>;

/// The modules of a folder, as of the last refresh.
#[derive(Debug, Default)]
pub(crate) struct ModuleFolder {
    listing: Listing,
    modules: Modules,
}

impl Modules {
    /// Reads and compiles the modules under `lib/` in a tenant's scripts folder, as a host does.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if the folder cannot be read, or has more than 256
    /// modules or 8 MiB of source.
    pub fn read(scripts: &Path) -> sendoff_core::Result<Self> {
        let mut folder = ModuleFolder::default();
        folder.refresh(scripts, |_, _| {});
        match folder.modules.stale {
            Some(why) => {
                Err(Error::invalid("reading modules", why).subject(scripts.display().to_string()))
            }
            None => Ok(folder.modules),
        }
    }
}

impl ModuleFolder {
    pub(crate) fn modules(&self) -> &Modules {
        &self.modules
    }

    /// Picks up new, changed and removed modules, and returns whether anything changed. Each new
    /// problem is reported once, with whether a previous version stays in use.
    pub(crate) fn refresh(&mut self, scripts: &Path, report: impl Fn(&str, bool)) -> bool {
        let listing = match Scan::list(scripts) {
            Ok(listing) => listing,
            Err(why) if self.modules.stale.as_ref() == Some(&why) => return false,
            Err(why) => {
                report(&why, !self.listing.is_empty());
                self.modules.stale = Some(why);
                return true;
            }
        };
        if listing == self.listing && self.modules.stale.is_none() {
            return false;
        }
        let mut files = BTreeMap::new();
        for (name, entry) in &listing {
            let compiled = match self.modules.files.get(name) {
                Some(last) if self.listing.get(name) == Some(entry) => last.clone(),
                _ => entry.clone().and_then(|file| compile(name, &file)).or_else(|error| {
                    let last = self.modules.code(name);
                    report(&error.message, last.is_some());
                    last.ok_or(error)
                }),
            };
            files.insert(name.clone(), compiled);
        }
        *self = Self { listing, modules: Modules { files: Arc::new(files), stale: None } };
        true
    }
}

fn compile(name: &str, file: &SourceFile) -> Compiled {
    let source = text::read_file(&file.path).map_err(|error| {
        let is_large = error.kind() == io::ErrorKind::FileTooLarge;
        let code = if is_large { Code::TooLarge } else { Code::Invalid };
        HostError::new(code, format!("{name}: {error}"))
    })?;
    compile_module(name, &source)
}

/// A walk through the modules' folder.
struct Scan {
    /// The scripts' folder, with links resolved.
    root: PathBuf,
    entries: usize,
    listing: Listing,
}

impl Scan {
    fn list(scripts: &Path) -> Result<Listing, String> {
        let root = scripts.canonicalize().map_err(|error| error.to_string())?;
        let mut scan = Self { root: root.clone(), entries: 0, listing: Listing::new() };
        scan.visit(&root, FOLDER, FOLDER.to_owned())?;
        // An oversized file is refused by itself, and must not stop the others.
        let files = scan.listing.values().flatten();
        let sizes: Vec<u64> =
            files.map(|file| file.bytes.min(text::FILE_BYTES_MAX as u64)).collect();
        check_total(sizes.into_iter())?;
        Ok(scan.listing)
    }

    /// Lists one entry of `parent`. Scripts know it as `name`.
    fn visit(&mut self, parent: &Path, entry: &str, name: String) -> Result<(), String> {
        // It may be a dangling link, or have been removed since it was listed.
        let Ok(path) = parent.join(entry).canonicalize() else { return Ok(()) };
        if !path.starts_with(&self.root) {
            self.refuse(name, Code::Denied, "the link leaves the tenant's folder");
        } else if name.len() > PATH_BYTES_MAX {
            self.refuse(name, Code::TooLarge, &format!("the path exceeds {PATH_BYTES_MAX} bytes"));
        } else if parent.starts_with(&path) {
            self.refuse(name, Code::Invalid, "the link leads to a folder that contains it");
        } else if path.is_dir() {
            return self.visit_folder(&path, name);
        } else if let Some(file) = SourceFile::at(path).filter(|_| is_module(&name)) {
            self.listing.insert(name, Ok(file));
        }
        Ok(())
    }

    fn visit_folder(&mut self, path: &Path, name: String) -> Result<(), String> {
        let entries = match std::fs::read_dir(path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.refuse(name, Code::Denied, &error.to_string());
                return Ok(());
            }
            Err(error) => return Err(format!("{name}: {error}")),
        };
        for entry in entries {
            let entry = entry.map_err(|error| format!("{name}: {error}"))?.file_name();
            self.entries += 1;
            if self.entries > ENTRIES_MAX {
                return Err(format!("{FOLDER}/ has more than {ENTRIES_MAX} files and folders"));
            }
            if let Some(entry) = entry.to_str().filter(|entry| !entry.starts_with('.')) {
                self.visit(path, entry, format!("{name}/{entry}"))?;
            }
        }
        Ok(())
    }

    fn refuse(&mut self, name: String, code: Code, why: &str) {
        let error = HostError::new(code, format!("{name}: {why}"));
        self.listing.insert(name, Err(error));
    }
}
