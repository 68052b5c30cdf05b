//! The simulated partner: replies to each document with a file, sometimes twice, and removes it.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::{ScenarioFolder, is_accepted, number};

/// How many of the latest upload directories survive cleanup.
const RETAINED_UPLOADS: usize = 20;

#[derive(Debug)]
pub(crate) struct Partner {
    documents: PathBuf,
    answers: PathBuf,
}

impl Partner {
    pub(crate) fn new(folder: &ScenarioFolder) -> Self {
        Self { documents: folder.documents(), answers: folder.answers() }
    }

    /// Replies to every waiting document and removes it.
    pub(crate) fn answer_all(&self) -> io::Result<()> {
        for upload in names(&self.documents)? {
            for name in names(&self.documents.join(&upload))? {
                let Some(number) = name.to_str().and_then(number) else { continue };
                self.answer(&upload, number)?;
                if number == 2 {
                    self.answer(&upload, number)?;
                }
                fs::remove_file(self.documents.join(&upload).join(&name))?;
            }
        }
        Ok(())
    }

    /// Writes the reply under a name that the host ignores, then renames it.
    fn answer(&self, upload: &OsStr, number: u32) -> io::Result<()> {
        let folder = self.answers.join(upload);
        fs::create_dir_all(&folder)?;
        let text = if is_accepted(number) {
            r#"{"status":"ok"}"#
        } else {
            r#"{"status":"no","error":"not readable"}"#
        };
        let new = folder.join(format!(".doc-{number}.tmp"));
        fs::write(&new, text)?;
        fs::rename(new, folder.join(format!("doc-{number}.json")))
    }

    /// Removes the directories of finished uploads, except the most recent.
    pub(crate) fn tidy(&self, has_ended: impl Fn(&str) -> bool) -> io::Result<()> {
        let mut uploads = names(&self.answers)?;
        uploads.sort_unstable();
        uploads.truncate(uploads.len().saturating_sub(RETAINED_UPLOADS));
        for upload in uploads.iter().filter_map(|upload| upload.to_str()) {
            if has_ended(upload) {
                fs::remove_dir_all(self.answers.join(upload))?;
                // Fails harmlessly if the directory is not empty.
                let _ = fs::remove_dir(self.documents.join(upload));
            }
        }
        Ok(())
    }
}

/// Lists a directory, without dotfiles.
fn names(folder: &Path) -> io::Result<Vec<std::ffi::OsString>> {
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error)
            if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) =>
        {
            return Ok(Vec::new());
        }
        Err(error) => return Err(error),
    };
    let names = entries.map(|entry| entry.map(|entry| entry.file_name()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| !name.as_encoded_bytes().starts_with(b"."));
    Ok(names)
}
