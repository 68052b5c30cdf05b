//! Loads a tenant's scripts and modules from a folder, and recompiles them when they change.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use sendoff_core::{Error, ErrorKind, Result, text};

use crate::tenant::check_name;
use crate::vm::{ModuleFolder, Modules, Program, SourceFile};

/// The name of the routing script.
pub(super) const ROUTER: &str = "router";

/// A tenant's scripts.
#[derive(Debug)]
pub(super) struct Library {
    tenant: String,
    folder: PathBuf,
    /// Locked for the whole of a refresh.
    modules: Mutex<ModuleFolder>,
    scripts: RwLock<BTreeMap<String, Script>>,
}

#[derive(Debug, Clone)]
struct Script {
    file: SourceFile,
    /// The last version that compiled, with the current modules, or why there is none.
    program: Result<Arc<Program>, String>,
}

impl Library {
    /// Loads the folder. A script that does not compile is logged and unavailable.
    pub(super) fn open(tenant: &str, folder: &Path) -> Result<Self> {
        let library = Self {
            tenant: tenant.to_owned(),
            folder: folder.to_owned(),
            modules: Mutex::default(),
            scripts: RwLock::default(),
        };
        library.refresh()?;
        Ok(library)
    }

    /// Picks up new, changed and removed scripts and modules, all at once. If one fails to compile,
    /// its last good version stays in use.
    pub(super) fn refresh(&self) -> Result<()> {
        let failed = |error: std::io::Error| {
            Error::new(ErrorKind::NotFound, "reading a tenant's scripts")
                .subject(self.folder.display().to_string())
                .caused_by(error)
        };
        let mut modules = self.modules.lock().unwrap_or_else(PoisonError::into_inner);
        // If the folder is a link that a deployment replaces, read only one of its targets.
        let folder = self.folder.canonicalize().map_err(failed)?;
        let files = list(&folder).map_err(failed)?;
        let modules_changed = modules.refresh(&folder, |error, has_previous| {
            let kept = kept(has_previous);
            tracing::error!(tenant = self.tenant, error, kept, "a module cannot be loaded");
        });
        let mut previous = self.scripts.read().unwrap_or_else(PoisonError::into_inner).clone();
        let mut scripts = BTreeMap::new();
        let names: Option<Arc<BTreeSet<String>>> = Some(Arc::new(files.keys().cloned().collect()));
        for (name, file) in files {
            let mut last = previous.remove(&name);
            if modules_changed && let Some(Script { program: Ok(program), .. }) = &mut last {
                *program = Arc::new(Program::clone(program).with_modules(modules.modules()));
            }
            let mut program = match last {
                Some(last) if last.file == file => last.program,
                last => self.compile(&name, &file.path, modules.modules()).or_else(|error| {
                    let last = last.and_then(|last| last.program.ok());
                    let (tenant, script, kept) = (&self.tenant, &name, kept(last.is_some()));
                    tracing::error!(tenant, script, error, kept, "a script does not compile");
                    last.ok_or(error)
                }),
            };
            if let Ok(program) = &mut program
                && program.scripts != names
            {
                Arc::make_mut(program).scripts.clone_from(&names);
            }
            scripts.insert(name, Script { file, program });
        }
        *self.scripts.write().unwrap_or_else(PoisonError::into_inner) = scripts;
        Ok(())
    }

    fn compile(&self, name: &str, path: &Path, modules: &Modules) -> Result<Arc<Program>, String> {
        check_name("script", name).map_err(|error| error.to_string())?;
        let file = path.file_name().unwrap_or_default().display();
        let source = text::read_file(path).map_err(|error| format!("{file}: {error}"))?;
        let program = Program::compile(&self.tenant, name, &source).map_err(|e| e.to_string())?;
        Ok(Arc::new(program.with_modules(modules)))
    }

    /// Whether a script of this name exists, even if it never compiled.
    pub(super) fn has(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    /// Returns a script's last version that compiled.
    pub(super) fn script(&self, name: &str) -> Option<Arc<Program>> {
        self.find(name)?.ok()
    }

    /// Like [`Library::script`], with the error of a script that has never compiled.
    pub(super) fn find(&self, name: &str) -> Option<Result<Arc<Program>, String>> {
        let scripts = self.scripts.read().unwrap_or_else(PoisonError::into_inner);
        scripts.get(name).map(|script| script.program.clone())
    }
}

fn kept(has_previous: bool) -> &'static str {
    if has_previous { "previous version" } else { "none" }
}

/// Lists the scripts by name. Files in subfolders are never scripts.
fn list(folder: &Path) -> std::io::Result<BTreeMap<String, SourceFile>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let is_script = path.extension().is_some_and(|e| e == "lua" || e == "luau");
        let Some(name) = path.file_stem().and_then(|name| name.to_str()) else { continue };
        if !is_script || name.starts_with('.') || name.ends_with(".d") {
            continue;
        }
        // If both extensions exist, as after an editor's rename, always prefer `.luau`.
        if path.extension().is_some_and(|e| e == "lua") && found.contains_key(name) {
            continue;
        }
        let name = name.to_owned();
        // The file may have been removed since it was listed.
        if let Some(file) = SourceFile::at(path) {
            found.insert(name, file);
        }
    }
    Ok(found)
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
