//! One writer per file: a lock that is held as long as the file is open.

use std::fs::File;
use std::io;
use std::path::Path;

/// Why a file could not be locked.
#[derive(Debug)]
pub(crate) enum LockError {
    /// Another writer holds the lock. Names the process, if known.
    Held(Option<String>),
    Failed(io::Error),
}

/// Opens or creates the file and locks it, without waiting.
#[cfg(unix)]
pub(crate) fn open(path: &Path) -> Result<File, LockError> {
    use std::fs::TryLockError;

    let opened = File::options().read(true).append(true).create(true).open(path);
    let file = opened.map_err(LockError::Failed)?;
    // The caller refuses devices and pipes, which other programs may be locking.
    if !file.metadata().map_err(LockError::Failed)?.is_file() {
        return Ok(file);
    }
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(LockError::Held(holder(&file))),
        Err(TryLockError::Error(error)) => Err(LockError::Failed(error)),
    }
}

/// Opens or creates the file and denies write access to others, without waiting.
///
/// Windows locks are mandatory and would block readers too, so the share mode acts as the lock.
/// Append mode is not used because it forbids truncating an incomplete line.
#[cfg(windows)]
pub(crate) fn open(path: &Path) -> Result<File, LockError> {
    use std::os::windows::fs::OpenOptionsExt;

    const FILE_SHARE_READ_AND_DELETE: u32 = 0x1 | 0x4;
    const ERROR_SHARING_VIOLATION: i32 = 32;
    let mut options = File::options();
    options.read(true).write(true).create(true).share_mode(FILE_SHARE_READ_AND_DELETE);
    options.open(path).map_err(|error| match error.raw_os_error() {
        Some(ERROR_SHARING_VIOLATION) => LockError::Held(None),
        _ => LockError::Failed(error),
    })
}

/// Names the lock's holder, as in `sendoff (process 42)`. Reads `/proc`, so it works only on
/// Linux and only if the holder is visible to this process.
#[cfg(unix)]
fn holder(file: &File) -> Option<String> {
    use std::io::{BufRead, BufReader};
    use std::os::unix::fs::MetadataExt;

    let inode = file.metadata().ok()?.ino();

    // Linux skips a line if another lock ends between two reads. So read whole pages, and look a
    // second time if the holder is missing.
    let pid = (0..2).find_map(|_| {
        let table = BufReader::new(File::open("/proc/locks").ok()?);
        table.lines().map_while(Result::ok).find_map(|line| holder_in(&line, inode))
    })?;

    match std::fs::read_to_string(format!("/proc/{pid}/comm")) {
        Ok(name) => Some(format!("{} (process {pid})", name.trim())),
        Err(_) => Some(format!("process {pid}")),
    }
}

/// Parses a line such as `1: FLOCK  ADVISORY  WRITE 42 08:01:131072 0 EOF`. The device is not
/// compared, because on some file systems it differs from the one in the file's metadata.
#[cfg(unix)]
fn holder_in(line: &str, inode: u64) -> Option<u32> {
    let mut words = line.split_whitespace().skip(1);
    let (kind, _, mode) = (words.next()?, words.next()?, words.next()?);
    let pid = words.next()?.parse().ok().filter(|pid| *pid > 0)?;
    let at = words.next()?.rsplit(':').next()?.parse::<u64>().ok()?;
    (kind == "FLOCK" && mode == "WRITE" && at == inode).then_some(pid)
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use super::holder_in;

    #[test]
    fn the_holder_is_read_from_the_systems_table() {
        let line = "3: FLOCK  ADVISORY  WRITE 4242 fe:01:131072 0 EOF";
        assert_eq!(holder_in(line, 131_072), Some(4242));
        assert_eq!(holder_in(line, 131_073), None);
        assert_eq!(holder_in("3: -> FLOCK ADVISORY WRITE 9 fe:01:131072 0 EOF", 131_072), None);
        assert_eq!(holder_in("1: POSIX  ADVISORY  WRITE 9 fe:01:131072 0 EOF", 131_072), None);
        assert_eq!(holder_in("1: FLOCK  ADVISORY  WRITE -1 fe:01:131072 0 EOF", 131_072), None);
        assert_eq!(holder_in("", 1), None);
    }
}
