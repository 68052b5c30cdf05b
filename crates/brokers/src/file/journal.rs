//! Blocking I/O on the target file: open, lock, repair, append and sync.

use std::fs::File;
use std::io::{self, ErrorKind as IoKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use sendoff_core::platform::{self, FileId};
use sendoff_core::publisher::PublishClass;
use sendoff_core::{Error, ErrorKind, PublishError, Result};

use crate::file::address::FileAddress;
use crate::file::lock::{self, LockError};
use crate::file::writer::Sink;

const OPENING: &str = "opening the target";

/// A file of lines that this process alone appends to.
#[derive(Debug)]
pub(crate) struct Journal {
    address: FileAddress,
    /// `None` if the file must be reopened before the next write.
    open: Option<Open>,
    sync: fn(&File) -> io::Result<()>,
}

#[derive(Debug)]
struct Open {
    file: File,
    identity: FileId,
}

impl Journal {
    /// Opens or creates the file, locks it and truncates an incomplete last line.
    ///
    /// # Errors
    /// [`ErrorKind::Locked`] if another writer holds it, [`ErrorKind::Invalid`] if it is not a
    /// regular file, or the kind that matches the I/O error.
    pub(crate) fn open(address: FileAddress) -> Result<Self> {
        let open = Open::at(&address)?;
        Ok(Self { address, open: Some(open), sync: File::sync_data })
    }

    /// Returns the open file and its length, reopening it if it was rotated.
    fn ready(&mut self) -> Result<(&mut File, u64)> {
        let rotated = self.open.as_ref().is_some_and(|open| !open.is_at(self.path()));
        if rotated {
            // The old file is fully synced. Closing it releases its lock.
            self.open = None;
        }
        let mut open = match self.open.take() {
            Some(open) => open,
            None => Open::at(&self.address)?,
        };
        // On Windows the file is not in append mode.
        let length =
            open.file.seek(SeekFrom::End(0)).map_err(|error| refused(&self.address, error))?;
        Ok((&mut self.open.insert(open).file, length))
    }

    fn path(&self) -> &Path {
        self.address.path()
    }
}

impl Sink for Journal {
    fn commit(&mut self, lines: &[u8]) -> Result<(), PublishError> {
        let (address, sync) = (self.address.clone(), self.sync);
        let (file, length_before) =
            self.ready().map_err(|error| PublishError::unreachable(error.to_string()))?;
        if let Err(error) = file.write_all(lines) {
            let cut = file.set_len(length_before);
            let because = reason(&error);
            if cut.is_ok() {
                return Err(PublishError::unreachable(format!(
                    "cannot write to {address}: {because}"
                )));
            }
            self.open = None;
            return Err(PublishError::new(
                PublishClass::Lost,
                format!(
                    "cannot write to {address}: {because}; truncating the partial write also \
                     failed"
                ),
            ));
        }
        if let Err(error) = sync(file) {
            // The kernel may have dropped the unwritten pages and will not report that again.
            // Truncate, or the hole could corrupt the next line, which will be confirmed.
            let cut = file.set_len(length_before);
            self.open = None;
            // Network file systems report a full disk only now.
            if cut.is_ok() && is_full(&error) {
                let detail = format!("cannot sync {address}: {}", reason(&error));
                return Err(PublishError::unreachable(detail));
            }
            return Err(PublishError::new(
                PublishClass::Lost,
                format!(
                    "cannot sync {address}: {}; it is unknown which lines are on the disk",
                    reason(&error)
                ),
            ));
        }
        Ok(())
    }
}

impl Open {
    fn at(address: &FileAddress) -> Result<Self> {
        /// Attempts to make if the file keeps being replaced while it is opened.
        const TRIES: usize = 8;
        let path = address.path();
        for _ in 0..TRIES {
            let file = lock::open(path).map_err(|error| not_locked(address, error))?;
            let metadata = file.metadata().map_err(|error| refused(address, error))?;
            if !metadata.is_file() {
                return Err(Error::invalid(OPENING, "it is not a regular file")
                    .subject(address.to_string())
                    .advice("give the path of a file, or use stdout:"));
            }
            let identity = FileId::of(&file).map_err(|error| refused(address, error))?;
            let mut open = Self { file, identity };
            // The file may have been replaced before the lock was taken.
            if open.is_at(path) {
                open.repair(address)?;
                return Ok(open);
            }
        }
        Err(Error::new(ErrorKind::Unexpected, OPENING)
            .subject(address.to_string())
            .detail("the file keeps being replaced"))
    }

    fn is_at(&self, path: &Path) -> bool {
        FileId::at(path).is_ok_and(|found| found == self.identity)
    }

    /// Truncates an incomplete line left by a crash. Refuses to truncate another program's data.
    fn repair(&mut self, address: &FileAddress) -> Result<()> {
        let failed = |error| refused(address, error);
        let length = self.file.metadata().map_err(failed)?.len();
        let end = end_of_lines(&self.file, length).map_err(failed)?;
        let begins = |at| read_at(&self.file, at, BEGINNING_MAX).map_err(failed);
        let not_ours = |detail| {
            Err(Error::invalid(OPENING, detail)
                .subject(address.to_string())
                .advice("nothing was changed; choose another file"))
        };
        if begins(0)?.starts_with(DATABASE) {
            return not_ours("it is a SQLite database");
        }
        if end < length {
            let tail = begins(end)?;
            // After a system crash, data that had not reached the disk reads as zeros.
            let written = tail.iter().take_while(|byte| **byte != 0);
            if !written.zip(DELIVERY).all(|(found, ours)| found == ours) {
                return not_ours("it ends with an incomplete line that Sendoff did not write");
            }
            self.file.set_len(end).map_err(failed)?;
            tracing::warn!(target = %address, bytes = length - end, "truncated an incomplete line");
        }
        sync_folder(address.path()).map_err(failed)
    }
}

/// The first bytes of every line that Sendoff writes.
const DELIVERY: &[u8] = b"{\"id\":\"";
const DATABASE: &[u8] = b"SQLite format 3\0";
const BEGINNING_MAX: u64 = 16;

fn read_at(mut file: &File, at: u64, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(at))?;
    file.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn not_locked(address: &FileAddress, error: LockError) -> Error {
    match error {
        LockError::Failed(error) => refused(address, error),
        LockError::Held(holder) => Error::new(ErrorKind::Locked, OPENING)
            .subject(address.to_string())
            .detail(match holder {
                Some(holder) => format!("{holder} is writing to it"),
                None => "another process is writing to it".to_owned(),
            })
            .advice("stop the other writer, or write to another file"),
    }
}

/// Returns the offset just past the last complete line.
fn end_of_lines(file: &File, length: u64) -> io::Result<u64> {
    const CHUNK: u64 = 64 << 10;
    let mut end = length;
    while end > 0 {
        let start = end.saturating_sub(CHUNK);
        let chunk = read_at(file, start, end - start)?;
        if let Some(at) = chunk.iter().rposition(|byte| *byte == b'\n') {
            return Ok(start + at as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

/// Syncs the parent directory, so that the file's directory entry is durable.
fn sync_folder(path: &Path) -> io::Result<()> {
    let real: PathBuf = path.canonicalize()?;
    platform::sync_folder(real.parent().unwrap_or(Path::new("/")))
}

fn refused(address: &FileAddress, error: io::Error) -> Error {
    let (kind, advice) = match error.kind() {
        IoKind::NotFound => (ErrorKind::NotFound, Some("create the directory first")),
        IoKind::PermissionDenied => (
            ErrorKind::Denied,
            Some("grant this user write permission on the file and its directory"),
        ),
        IoKind::IsADirectory => (ErrorKind::Invalid, Some("give the path of a file")),
        IoKind::ReadOnlyFilesystem => (ErrorKind::ReadOnly, Some("write to another file system")),
        _ if is_full(&error) => (ErrorKind::DiskFull, None),
        _ => (ErrorKind::Unexpected, None),
    };
    let mut refused = Error::new(kind, OPENING).subject(address.to_string());
    if let Some(advice) = advice {
        refused = refused.advice(advice);
    }
    refused.caused_by(error)
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), IoKind::StorageFull | IoKind::QuotaExceeded | IoKind::FileTooLarge)
}

pub(super) fn reason(error: &io::Error) -> String {
    if is_full(error) {
        format!("disk full ({error}); free space, nothing was lost")
    } else {
        error.to_string()
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io;
    use std::path::Path;

    use sendoff_core::ErrorKind;
    use sendoff_core::publisher::PublishClass;

    use super::Journal;
    use crate::file::address::FileAddress;
    use crate::file::writer::Sink;

    fn open(path: &Path) -> sendoff_core::Result<Journal> {
        Journal::open(FileAddress::of(path))
    }

    #[test]
    fn a_torn_tail_is_cut_to_the_last_line_feed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out.jsonl");
        let long = format!("{{\"id\":\"{}", "x".repeat(200_000));
        let hole = format!("one\n{}", "\0".repeat(70_000));
        for (before, after) in [
            ("", ""),
            ("one\n", "one\n"),
            ("one\n{\"i", "one\n"),
            ("{\"id\":\"7\"", ""),
            (&hole, "one\n"),
            ("one\n{\"id\0\0\0", "one\n"),
            ("\0\0\0\0", ""),
            (&format!("one\n{long}"), "one\n"),
            (&format!("{long}\n{long}\n"), &format!("{long}\n{long}\n")),
            (&long, ""),
        ] {
            fs::write(&path, before).unwrap();
            let mut journal = open(&path).unwrap();
            journal.commit(b"next\n").unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), format!("{after}next\n"));
        }
    }

    #[test]
    fn an_unrelated_file_is_left_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notes.txt");
        for before in ["a note", "one\ntwo", "SQLite format 3\0 and more\n"] {
            fs::write(&path, before).unwrap();
            let error = open(&path).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Invalid);
            assert!(error.to_string().contains("choose another file"), "{error}");
            assert_eq!(fs::read_to_string(&path).unwrap(), before);
        }
    }

    #[test]
    fn a_second_writer_is_refused_and_the_error_names_the_first() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out.jsonl");
        let first = open(&path).unwrap();
        // Simulate the first writer being mid-line: the second must not truncate it.
        fs::write(&path, "one\ntw").unwrap();
        let error = open(&path).expect_err("locked");
        assert_eq!(error.kind(), ErrorKind::Locked);
        let holder = format!("(process {}) is writing to it", std::process::id());
        assert!(error.to_string().contains(&holder), "{error}");
        assert_eq!(fs::read_to_string(&path).unwrap(), "one\ntw");
        drop(first);
        fs::write(&path, "one\n").unwrap();
        open(&path).unwrap();
    }

    #[test]
    fn a_renamed_or_removed_file_is_recreated() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out.jsonl");
        let rotated = folder.path().join("out.jsonl.1");
        let mut journal = open(&path).unwrap();
        journal.commit(b"one\n").unwrap();
        fs::rename(&path, &rotated).unwrap();
        journal.commit(b"two\n").unwrap();
        assert_eq!(fs::read_to_string(&rotated).unwrap(), "one\n");
        assert_eq!(fs::read_to_string(&path).unwrap(), "two\n");
        fs::remove_file(&path).unwrap();
        journal.commit(b"three\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "three\n");
        // The lock moved to the new file.
        assert_eq!(open(&path).unwrap_err().kind(), ErrorKind::Locked);
        open(&rotated).unwrap();
    }

    #[test]
    fn a_truncated_file_is_written_from_the_start() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out.jsonl");
        let mut journal = open(&path).unwrap();
        journal.commit(b"one\n").unwrap();
        File::options().write(true).open(&path).unwrap().set_len(0).unwrap();
        journal.commit(b"two\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "two\n");
    }

    #[test]
    fn a_failed_sync_has_an_unknown_outcome_and_reopens_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out.jsonl");
        let mut journal = open(&path).unwrap();
        journal.sync = |_| Err(io::Error::from_raw_os_error(5));
        let error = journal.commit(b"one\n").unwrap_err();
        assert_eq!(error.class(), PublishClass::Lost);
        assert!(journal.open.is_none());
        assert_eq!(fs::read(&path).unwrap(), b"", "nothing joins what may be lost");
        journal.sync = |_| Err(io::ErrorKind::StorageFull.into());
        assert_eq!(journal.commit(b"one\n").unwrap_err().class(), PublishClass::Unreachable);
        // Simulate a failed truncation followed by a system crash that leaves half a line.
        fs::write(&path, "{\"id").unwrap();
        journal.sync = File::sync_data;
        journal.commit(b"two\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "two\n");
    }

    #[test]
    fn open_errors_give_a_reason_and_advice() {
        let folder = tempfile::tempdir().unwrap();
        for (path, kind, advice) in [
            (folder.path().join("no/out.jsonl"), ErrorKind::NotFound, "create the directory"),
            (folder.path().to_owned(), ErrorKind::Invalid, "give the path of a file"),
            ("/dev/null".into(), ErrorKind::Invalid, "not a regular file"),
        ] {
            let error = open(&path).expect_err("refused");
            assert_eq!(error.kind(), kind, "{error}");
            assert!(error.to_string().contains(advice), "{error}");
        }
    }
}
