//! Reads the repository's files for the tests that enforce its conventions.
//!
//! The rules are in `tests/tidy/`, one file per kind. Add a rule there if a reviewer would
//! otherwise have to remember it.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// Every text file of the repository, with its path from the root.
#[derive(Debug)]
pub struct Tree {
    root: PathBuf,
    files: Vec<File>,
}

/// A text file.
#[derive(Debug)]
pub struct File {
    /// Its path from the root, separated by `/`.
    pub path: String,
    /// Its contents.
    pub text: String,
}

/// Names to skip: git metadata (a file in a worktree), build output, npm packages and local data.
const SKIPPED_NAMES: [&str; 4] = [".git", "target", "node_modules", "sendoff-data"];

/// Third-party and generated files to skip.
const SKIPPED_FILES: [&str; 3] = ["Cargo.lock", "LICENSE-APACHE", "LICENSE-MIT"];

impl Tree {
    /// Reads the repository that this crate is part of.
    ///
    /// # Errors
    /// If a folder or file cannot be read.
    pub fn read() -> std::io::Result<Self> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize()?;
        let mut files = Vec::new();
        read_folder(&root, &root, &mut files)?;
        files.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(Self { root, files })
    }

    /// The files whose path ends with `ending`.
    pub fn ending<'a>(&'a self, ending: &'a str) -> impl Iterator<Item = &'a File> {
        self.files.iter().filter(move |file| file.path.ends_with(ending))
    }

    /// All files.
    pub fn files(&self) -> impl Iterator<Item = &File> {
        self.files.iter()
    }

    /// Returns the text of the file at `path`, if there is one.
    #[must_use]
    pub fn text(&self, path: &str) -> Option<&str> {
        self.files.iter().find(|file| file.path == path).map(|file| file.text.as_str())
    }

    /// Whether a file or folder exists at `path`.
    #[must_use]
    pub fn has(&self, path: &str) -> bool {
        self.root.join(path).exists()
    }
}

fn read_folder(root: &Path, folder: &Path, files: &mut Vec<File>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        let kind = entry.file_type()?;
        if SKIPPED_NAMES.contains(&name.as_str()) {
            continue;
        }
        if kind.is_dir() {
            // Cargo marks its build folders with this file.
            if !path.join("CACHEDIR.TAG").exists() {
                read_folder(root, &path, files)?;
            }
        } else if kind.is_file()
            && !SKIPPED_FILES.contains(&name.as_str())
            && let Ok(text) = String::from_utf8(std::fs::read(&path)?)
        {
            let path = path.strip_prefix(root).unwrap_or(&path);
            files.push(File { path: path.to_string_lossy().into_owned(), text });
        }
    }
    Ok(())
}

/// Violations of a rule, collected so that one run reports all of them.
#[derive(Debug, Default)]
pub struct Violations(Vec<String>);

impl Violations {
    /// Adds a violation in `path` at the 1-based `line`, or for the whole file if `line` is 0.
    pub fn add(&mut self, path: &str, line: usize, what: impl AsRef<str>) {
        let location = if line == 0 { path.to_owned() } else { format!("{path}:{line}") };
        self.0.push(format!("{location}: {}", what.as_ref()));
    }

    /// Asserts that there are no violations.
    ///
    /// # Panics
    /// If there are any. The message states `rule` and lists them all.
    pub fn check(self, rule: &str) {
        let mut list = String::new();
        for violation in &self.0 {
            let _ = write!(list, "\n  {violation}");
        }
        assert!(self.0.is_empty(), "{rule}{list}");
    }
}

/// Returns each line of Markdown with its 1-based number and whether it is in a fenced block.
pub fn markdown_lines(text: &str) -> impl Iterator<Item = (usize, &str, bool)> {
    let mut fenced = false;
    text.lines().enumerate().map(move |(index, line)| {
        let is_fence = line.trim_start().starts_with("```");
        let inside = fenced || is_fence;
        if is_fence {
            fenced = !fenced;
        }
        (index + 1, line, inside)
    })
}
