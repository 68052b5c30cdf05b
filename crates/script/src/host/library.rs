//! Libraries: a tenant's scripts in a folder, compiled again when they change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::SystemTime;

use sendoff_core::{Error, ErrorKind, Result, text};

use crate::tenant::check_name;
use crate::vm::Program;

/// The script that routes.
pub(super) const ROUTER: &str = "router";

/// A tenant's scripts.
#[derive(Debug)]
pub(super) struct Library {
    tenant: String,
    folder: PathBuf,
    scripts: RwLock<BTreeMap<String, Script>>,
}

#[derive(Debug)]
struct Script {
    changed: (SystemTime, u64),
    /// The last one that compiled.
    program: Option<Arc<Program>>,
}

impl Library {
    /// Reads the folder. A script that does not compile is told in the log, and is not there.
    pub(super) fn open(tenant: &str, folder: &Path) -> Result<Self> {
        let library = Self {
            tenant: tenant.to_owned(),
            folder: folder.to_owned(),
            scripts: RwLock::default(),
        };
        library.refresh()?;
        Ok(library)
    }

    /// Looks for scripts that are new, changed or gone. One that does not compile keeps the last good one.
    pub(super) fn refresh(&self) -> Result<()> {
        let failed = |error: std::io::Error| {
            Error::new(ErrorKind::NotFound, "reading a tenant's scripts")
                .subject(self.folder.display().to_string())
                .caused_by(error)
        };
        let mut found = BTreeMap::new();
        for entry in std::fs::read_dir(&self.folder).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            let is_script = path.extension().is_some_and(|e| e == "lua" || e == "luau");
            let Some(name) = path.file_stem().and_then(|name| name.to_str()) else { continue };
            if !is_script || name.starts_with('.') || name.ends_with(".d") {
                continue;
            }
            // Of two with one name, as an editor's rename leaves them, the same one each time.
            if path.extension().is_some_and(|e| e == "lua") && found.contains_key(name) {
                continue;
            }
            // One that goes while it is looked at is gone.
            let Ok(about) = std::fs::metadata(&path) else { continue };
            let Ok(changed) = about.modified() else { continue };
            found.insert(name.to_owned(), (path, (changed, about.len())));
        }
        let mut scripts = self.scripts.write().unwrap_or_else(PoisonError::into_inner);
        scripts.retain(|name, _| found.contains_key(name));
        for (name, (path, changed)) in found {
            if scripts.get(&name).is_some_and(|known| known.changed == changed) {
                continue;
            }
            let compiled = check_name("script", &name)
                .map_err(|error| error.to_string())
                .and_then(|()| text::read_file(&path).map_err(|error| error.to_string()))
                .and_then(|source| {
                    Program::compile(&self.tenant, &name, &source).map_err(|e| e.to_string())
                });
            let last = scripts.remove(&name).and_then(|known| known.program);
            let program = match compiled {
                Ok(program) => Some(Arc::new(program)),
                Err(error) => {
                    let kept = if last.is_some() { "previous version" } else { "none" };
                    tracing::error!(
                        tenant = self.tenant,
                        script = name,
                        error,
                        kept,
                        "a script does not compile"
                    );
                    last
                }
            };
            scripts.insert(name, Script { changed, program });
        }
        Ok(())
    }

    /// Whether there is a script of this name, also one that never compiled.
    pub(super) fn has(&self, name: &str) -> bool {
        self.scripts.read().unwrap_or_else(PoisonError::into_inner).contains_key(name)
    }

    /// A script.
    pub(super) fn script(&self, name: &str) -> Option<Arc<Program>> {
        let scripts = self.scripts.read().unwrap_or_else(PoisonError::into_inner);
        scripts.get(name).and_then(|script| script.program.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::Library;

    #[test]
    fn a_script_that_does_not_compile_keeps_the_last_good_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ack.lua");
        std::fs::write(&path, "return 1").unwrap();
        std::fs::write(folder.path().join("native.d.luau"), "declare").unwrap();
        std::fs::write(folder.path().join("bad.luau"), "return return").unwrap();
        let library = Library::open("acme", folder.path()).unwrap();
        assert!(library.script("ack").is_some());
        assert!(library.script("bad").is_none() && library.script("native").is_none());
        let first = library.script("ack").unwrap();
        std::fs::write(&path, "return = 2").unwrap();
        library.refresh().unwrap();
        assert!(std::sync::Arc::ptr_eq(&first, &library.script("ack").unwrap()));
        std::fs::write(&path, "return 'other'").unwrap();
        library.refresh().unwrap();
        assert!(!std::sync::Arc::ptr_eq(&first, &library.script("ack").unwrap()));
        std::fs::remove_file(&path).unwrap();
        library.refresh().unwrap();
        assert!(library.script("ack").is_none());
    }
}
