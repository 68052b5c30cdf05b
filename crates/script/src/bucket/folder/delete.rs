//! Deletes files. Folders stay, because others may upload to them.
//!
//! File systems have no conditional unlink. A file that matches is renamed to a hidden name,
//! checked again there, and put back if an upload replaced it in between.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use super::{Fingerprint, Folder, is_absent, tag};
use crate::bucket::Object;

impl Folder {
    pub(super) fn remove(&self, key: &str) -> io::Result<()> {
        unless_absent(fs::remove_file(self.path_of(key)?))
    }

    /// Returns false if the file has none of `versions`.
    pub(super) fn remove_version(&self, key: &str, versions: &[String]) -> io::Result<bool> {
        let path = self.path_of(key)?;
        // A crash may have interrupted an earlier attempt.
        restore(&path)?;
        let Some(metadata) = file_at(&path)? else { return Ok(true) };
        let object = Object { key: key.to_owned(), bytes: metadata.len(), tag: tag(&metadata) };
        for version in versions {
            if self.has_version(&object, version)? {
                return remove_tagged(&path, &object.tag);
            }
        }
        Ok(false)
    }

    /// A version is a tag, optionally followed by a fingerprint.
    fn has_version(&self, object: &Object, version: &str) -> io::Result<bool> {
        let Some((tag, expected)) = version.split_once(' ') else {
            return Ok(version == object.tag);
        };
        let both = Fingerprint::parse(expected).zip(self.fingerprint(object)?);
        Ok(both.is_some_and(|(expected, found)| {
            found.is_same_upload(&expected) || tag == object.tag && found.is_same_file(&expected)
        }))
    }
}

fn remove_tagged(path: &Path, expected: &str) -> io::Result<bool> {
    let hidden = hidden_name(path);
    unless_absent(fs::rename(path, &hidden))?;
    match fs::symlink_metadata(&hidden) {
        Ok(found) if tag(&found) == expected => fs::remove_file(&hidden).map(|()| true),
        Ok(_) => restore(path).map(|()| false),
        Err(error) => unless_absent(Err(error)).map(|()| true),
    }
}

/// Moves the hidden file back, unless a later upload has taken its name.
fn restore(path: &Path) -> io::Result<()> {
    let hidden = hidden_name(path);
    if let Err(error) = fs::symlink_metadata(&hidden) {
        return unless_absent(Err(error));
    }
    // Unlike a rename, a link replaces nothing. Not every file system allows one.
    if fs::hard_link(&hidden, path).is_err() && !fs::exists(path)? {
        return fs::rename(&hidden, path);
    }
    fs::remove_file(&hidden)
}

/// Returns a hidden name that is stable across attempts and within the file name length limit.
fn hidden_name(path: &Path) -> PathBuf {
    let hash = Sha256::digest(path.file_name().unwrap_or_default().as_encoded_bytes());
    let hash = hex::encode(&hash[..16]);
    path.with_file_name(format!(".sendoff-{hash}.deleting"))
}

fn file_at(path: &Path) -> io::Result<Option<fs::Metadata>> {
    match fs::symlink_metadata(path) {
        Ok(found) => Ok(found.is_file().then_some(found)),
        Err(error) => unless_absent(Err(error)).map(|()| None),
    }
}

fn unless_absent(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if is_absent(&error) { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{Folder, hidden_name, remove_tagged};

    fn names(folder: &Folder) -> Vec<String> {
        let entries = fs::read_dir(folder.path()).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn an_upload_between_the_check_and_the_rename_is_put_back() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, path) = (Folder::open(dir.path()).unwrap(), dir.path().join("a"));
        fs::write(&path, "first").unwrap();
        let checked = folder.object("a").unwrap().tag;
        fs::write(&path, "second").unwrap();
        assert!(!remove_tagged(&path, &checked).unwrap());
        assert_eq!(fs::read_to_string(&path).unwrap(), "second");
        assert_eq!(names(&folder), ["a"]);
    }

    #[test]
    fn a_replay_finishes_a_delete_that_crashed_after_the_rename() {
        // What was renamed, what was uploaded after the crash, and what must remain.
        for (renamed, later, kept) in [
            (None, None, None),
            (None, Some("the third"), Some("the third")),
            (Some("second"), None, Some("second")),
            (Some("second"), Some("the third"), Some("the third")),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let (folder, path) = (Folder::open(dir.path()).unwrap(), dir.path().join("a"));
            let upload = |text: Option<&str>| text.map(|text| fs::write(&path, text).unwrap());
            upload(Some("first"));
            let versions = [folder.object("a").unwrap().tag];
            upload(renamed);
            fs::rename(&path, hidden_name(&path)).unwrap();
            upload(later);
            assert_eq!(folder.remove_version("a", &versions).unwrap(), kept.is_none());
            assert_eq!(fs::read_to_string(&path).ok().as_deref(), kept);
            assert_eq!(names(&folder).len(), usize::from(kept.is_some()));
        }
    }
}
