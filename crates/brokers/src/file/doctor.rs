//! The `sendoff doctor` check of a file target: permissions and free space.

use sendoff_core::platform::check_writable;
use sendoff_core::store::Finding;

use crate::file::FileAddress;

/// Checks permissions without opening the file, because a relay may hold its lock.
pub(crate) fn examine(address: &FileAddress) -> Finding {
    let path = address.path();
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let place = if path.exists() { path } else { parent.unwrap_or(std::path::Path::new(".")) };
    match check_writable(place) {
        #[cfg(unix)]
        Ok(()) if is_disk_full(place) => Finding::failure(
            "target",
            format!("{address} is not writable: disk full"),
            "free space; the relay waits, and nothing is lost",
        ),
        Ok(()) => Finding::ok("target", format!("{address} is writable")),
        Err(error) => Finding::failure(
            "target",
            format!("{address} is not writable: {}: {error}", place.display()),
            "create the directory, or grant this user write permission",
        ),
    }
}

/// Whether less than 1 MiB and 1% is free. A write that does not fit is undone, so some space remains.
#[cfg(unix)]
fn is_disk_full(place: &std::path::Path) -> bool {
    rustix::fs::statvfs(place).is_ok_and(|disk| {
        let free = if rustix::process::geteuid().is_root() { disk.f_bfree } else { disk.f_bavail };
        free.saturating_mul(disk.f_frsize) < 1 << 20 && free < disk.f_blocks.div_ceil(100)
    })
}
