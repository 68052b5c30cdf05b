//! Chooses the file of a SQLite URL that different programs read differently.
//!
//! `sqlite_files` in `clients/vectors.json` holds the Python client to the same choices.

use std::path::{Path, PathBuf};

use sendoff_core::{Error, Result};
use sendoff_stores::resolve_url;

/// The URLs that a store's setting can mean. There is always one, and there are several only for SQLite.
#[derive(Debug, Clone)]
pub(crate) struct StoreUrls {
    first: String,
    second: Option<String>,
}

impl StoreUrls {
    /// Relative paths start at `folder`.
    pub(crate) fn of(given: &str, folder: &Path) -> Self {
        let url = resolve_url(given);
        let paths = url.strip_prefix("sqlite:").map(|own| plausible_paths(given, own, folder));

        let mut urls = paths.into_iter().flatten().map(|path| format!("sqlite:{path}"));
        Self { first: urls.next().unwrap_or(url), second: urls.next() }
    }

    /// Enough to tell the kind of database.
    pub(crate) fn first(&self) -> &str {
        &self.first
    }

    /// The URL to open. A guess between two files could pick another database than the application's.
    pub(crate) fn only(&self) -> Result<&str> {
        let Some(second) = &self.second else { return Ok(&self.first) };

        let detail = format!("the store's URL can mean {} or {second}", self.first);
        Err(Error::invalid("choosing the SQLite file", detail)
            .advice("write the store in one of these two ways"))
    }
}

/// The files that the URL can mean on this machine. `own` is the path in Sendoff's reading.
fn plausible_paths(given: &str, own: &str, folder: &Path) -> Vec<String> {
    // After `sqlite:`, two slashes would start a host's name.
    let slashes = own.len() - own.trim_start_matches('/').len();
    let own = if slashes >= 3 { &own[slashes - 1..] } else { own };
    if own.is_empty() || own.ends_with('/') || own.starts_with(":memory:") {
        return Vec::new();
    }

    let mut paths = vec![own.to_owned()];
    for other in other_paths(given, own) {
        if paths.iter().all(|path| location(folder, path) != location(folder, &other)) {
            paths.push(other);
        }
    }

    // Hardly anyone keeps a database in the root folder.
    let is_in_root = |path: &str| Path::new(path).parent() == Some(Path::new("/"));
    let has_folder = |path: &str| location(folder, path).parent().is_some_and(Path::is_dir);

    if paths.iter().any(|path| folder.join(path).is_file()) {
        // An absolute path on a new volume has no file yet, but may well be the one that is meant.
        let is_on_volume = own.starts_with('/') && !is_in_root(own) && has_folder(own);
        paths.retain(|path| folder.join(path).is_file() || (path == own && is_on_volume));
    } else {
        paths.retain(|path| has_folder(path) && (path == own || !is_in_root(path)));
    }
    paths
}

/// The paths that other programs take the URL to mean. `own` is the path in Sendoff's reading.
fn other_paths(given: &str, own: &str) -> Vec<String> {
    let base = given.split('?').next().unwrap_or_default();
    let (scheme, rest) = base.split_once(':').unwrap_or_default();

    if scheme == "file" {
        // SQLite decodes the path, as it does behind JDBC. Prisma before version 7 starts in its schema's folder.
        let decoded = resolve_url(&format!("jdbc:sqlite:{base}"));
        let mut paths = Vec::from_iter(decoded.strip_prefix("sqlite:").map(str::to_owned));
        if !own.starts_with('/') {
            paths.push(format!("prisma/{}", own.trim_start_matches("./")));
        }
        return paths;
    }

    // After three slashes, SQLAlchemy reads a relative path. Flask-SQLAlchemy starts it in `instance`.
    match rest.strip_prefix("///") {
        Some(path) if !path.starts_with('/') && !path.starts_with("file:") => {
            vec![path.to_owned(), format!("/{path}"), format!("instance/{path}")]
        }
        _ => Vec::new(),
    }
}

/// Equal for two names of one file.
fn location(folder: &Path, path: &str) -> PathBuf {
    let path = folder.join(path);
    path.canonicalize().or_else(|_| std::path::absolute(&path)).unwrap_or(path)
}
