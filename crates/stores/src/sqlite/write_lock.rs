//! Finds the process that holds a database's write lock. SQLite does not say, but Linux lists file
//! locks in `/proc/locks`.

use std::path::Path;
use std::time::Duration;

use sendoff_core::store::{LockHolder, Stall, StallCause};

/// Checks twice, this far apart, to ignore ordinary commits.
const CONFIRM_AFTER: Duration = Duration::from_millis(50);

/// Returns a stall that names the holder. Blocks briefly if there is one.
pub(super) fn stall(path: &Path) -> Option<Stall> {
    let pid = holder(path).filter(|pid| *pid != std::process::id())?;
    std::thread::sleep(CONFIRM_AFTER);
    let mut blocker = LockHolder::default();
    blocker.pid = Some(holder(path).filter(|still| *still == pid)?);
    let mut stall = Stall::new(StallCause::Locked, format!("pid {pid} holds the write lock"));
    stall.blocker = Some(blocker);
    Some(stall)
}

/// Returns the holder's process id. In WAL mode the lock is on the `-shm` file.
#[cfg(target_os = "linux")]
pub(super) fn holder(path: &Path) -> Option<u32> {
    use std::fs::File;
    use std::io::{BufRead, BufReader};
    use std::os::unix::fs::MetadataExt;

    let path = path.canonicalize().ok()?.into_os_string();
    let mut shm = path.clone();
    shm.push("-shm");
    // The listed device differs from `stat`'s on overlay file systems, so match the inode only.
    let files = [path, shm].into_iter().filter_map(|file| std::fs::metadata(file).ok());
    let inodes: Vec<String> = files.map(|file| format!(":{}", file.ino())).collect();

    let holder_in = |line: String| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, "POSIX", _, "WRITE", pid, file, ..]
            if inodes.iter().any(|inode| file.ends_with(inode)) =>
        {
            pid.parse().ok()
        }
        _ => None,
    };

    // Linux skips a line if another lock ends between two reads. So read whole pages, and look a
    // second time before concluding that nobody holds the lock.
    (0..2).find_map(|_| {
        let table = BufReader::new(File::open("/proc/locks").ok()?);
        table.lines().map_while(Result::ok).find_map(holder_in)
    })
}

#[cfg(not(target_os = "linux"))]
pub(super) fn holder(_: &Path) -> Option<u32> {
    None
}
