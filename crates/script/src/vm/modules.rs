//! A tenant's compiled modules, and Luau's rules for resolving a `require` path.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::compiler::{Compiled, compile_module};
use crate::failure::{Code, HostError};

/// The subfolder that holds modules. Scripts are never looked up in it, and modules nowhere else:
/// another subfolder may be a bucket, or belong to another tenant.
pub(super) const FOLDER: &str = "lib";
/// Maximum length of a module's path, which keeps it whole in Luau's messages.
pub(super) const PATH_BYTES_MAX: usize = 200;
const MODULES_MAX: usize = 256;
/// Maximum size of all modules' source.
const TOTAL_BYTES_MAX: u64 = 8 << 20;
/// What may follow a module's name in its file's path.
const ENDINGS: [&str; 4] = [".luau", ".lua", "/init.luau", "/init.lua"];

/// An immutable set of modules that a script can `require`; see [`Program::with_modules`].
///
/// A module that does not compile is an error only for the calls that require it.
///
/// [`Program::with_modules`]: crate::Program::with_modules
#[derive(Clone, Default)]
pub struct Modules {
    /// By path from the scripts' folder, such as `lib/orders.luau`.
    pub(super) files: Arc<BTreeMap<String, Compiled>>,
    /// Why newer files could not be loaded.
    pub(super) stale: Option<String>,
}

impl fmt::Debug for Modules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.files.keys()).finish()
    }
}

impl Modules {
    /// Compiles modules from pairs of a path, such as `lib/orders.luau`, and source text.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if a path is not that of a module, or there are more
    /// than 256 modules or 8 MiB of source.
    pub fn compile(sources: &[(&str, &str)]) -> sendoff_core::Result<Self> {
        let invalid = |why| sendoff_core::Error::invalid("compiling modules", why);
        check_total(sources.iter().map(|(_, source)| source.len() as u64)).map_err(invalid)?;
        let mut files = BTreeMap::new();
        for (path, source) in sources {
            if !is_module(path) {
                return Err(invalid(format!("`{path}` is not a path like {FOLDER}/NAME.luau")));
            }
            files.insert((*path).to_owned(), compile_module(path, source));
        }
        Ok(Self { files: Arc::new(files), stale: None })
    }

    /// Returns the file that `require(path)` names in the module `from`, or in a script.
    pub(super) fn resolve(&self, from: Option<&str>, path: &str) -> Result<String, HostError> {
        let failed = |code, why: &str| HostError::new(code, format!("require(\"{path}\"): {why}"));
        let name = navigate(from, path).map_err(|error| failed(error.code, &error.message))?;
        let mut found = (ENDINGS.iter())
            .filter(|ending| ending.starts_with('/') || !name.ends_with("/init"))
            .filter_map(|ending| self.files.get_key_value(&format!("{name}{ending}")));
        match (found.next(), found.next()) {
            (Some((file, Ok(_))), None) => Ok(file.clone()),
            (Some((_, Err(error))), None) => Err(error.clone()),
            (Some((one, _)), Some((other, _))) => {
                Err(failed(Code::Invalid, &format!("both {one} and {other} exist; remove one")))
            }
            (None, _) => Err(self
                .refused_folder(&name)
                .unwrap_or_else(|| failed(Code::NotFound, &self.why_missing(&name)))),
        }
    }

    /// Returns the error of a folder on the way to a module, such as a link that was not followed.
    fn refused_folder(&self, name: &str) -> Option<HostError> {
        let ends = name.match_indices('/').map(|(at, _)| at).chain([name.len()]);
        ends.filter_map(|end| self.files.get(&name[..end])).find_map(|entry| entry.clone().err())
    }

    fn why_missing(&self, name: &str) -> String {
        if name.split('/').next() != Some(FOLDER) {
            format!("modules must be in {FOLDER}/, beside the scripts")
        } else if self.files.contains_key(name) {
            "omit the file extension".to_owned()
        } else if name.ends_with("/init") {
            "require an init file by its folder's name".to_owned()
        } else if let Some(why) = &self.stale {
            format!("the modules were not loaded: {why}")
        } else {
            format!("there is no module {name}.luau")
        }
    }

    pub(super) fn code(&self, file: &str) -> Option<Arc<[u8]>> {
        self.files.get(file)?.clone().ok()
    }
}

/// Whether a path from the scripts' folder is that of a module.
pub(super) fn is_module(path: &str) -> bool {
    let stem = path.strip_suffix(".luau").or_else(|| path.strip_suffix(".lua"));
    stem.is_some_and(|stem| !stem.ends_with(".d"))
        && path.len() <= PATH_BYTES_MAX
        && path.split_once('/').is_some_and(|(first, _)| first == FOLDER)
        && path.split('/').all(|part| !part.is_empty() && !part.starts_with('.'))
}

/// Checks the number of modules and the sum of their sizes.
pub(super) fn check_total(sizes: impl ExactSizeIterator<Item = u64>) -> Result<(), String> {
    if sizes.len() > MODULES_MAX {
        return Err(format!("there are {} modules; the limit is {MODULES_MAX}", sizes.len()));
    }
    match sizes.sum() {
        0..=TOTAL_BYTES_MAX => Ok(()),
        total => Err(format!("the modules have {total} bytes; the limit is {TOTAL_BYTES_MAX}")),
    }
}

/// Follows a `require` path, and returns its target from the scripts' folder, without an ending.
fn navigate(from: Option<&str>, path: &str) -> Result<String, HostError> {
    // `lib/a.luau` and `lib/a/init.luau` are both the module `lib/a`, whose `./` is `lib`.
    let module = from.and_then(|file| ENDINGS.iter().rev().find_map(|end| file.strip_suffix(end)));
    let mut parts: Vec<&str> = module.map_or_else(Vec::new, |name| name.split('/').collect());
    let path = path.replace('\\', "/");
    let rest = match path.strip_prefix("@self/") {
        Some(rest) if module.is_some() => rest,
        _ if path.starts_with("./") || path.starts_with("../") => {
            parts.pop();
            path.as_str()
        }
        _ if path.starts_with('@') => {
            return Err(HostError::invalid("the only alias is @self, in modules; use ./ or ../"));
        }
        _ => return Err(HostError::invalid("the path must start with ./ or ../")),
    };
    for part in rest.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part != ".." {
            parts.push(part);
        } else if parts.pop().is_none() {
            return Err(HostError::new(Code::Denied, "the path leaves the tenant's folder"));
        }
    }
    Ok(parts.join("/"))
}
