//! Opens a login link in the user's browser.

use std::env::var_os;
use std::ffi::OsString;
use std::io::{self, Write};
use std::process::Stdio;

use tempfile::NamedTempFile;
use tokio::process::Command;

/// Other users can read a command's arguments, so the browser gets a private file that redirects to
/// the link. Keep the file until the browser has read it.
pub(crate) fn open(link: &str) -> io::Result<Option<NamedTempFile>> {
    let Some(program) = program() else { return Ok(None) };
    let mut page = NamedTempFile::with_suffix(".html")?;
    writeln!(page, r#"<!doctype html><meta http-equiv="refresh" content="0;url={link}">"#)?;
    let mut command = Command::new(program);
    command.arg(page.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // In its own group, so that Ctrl-C does not close the browser.
    command.process_group(0).spawn()?;
    Ok(Some(page))
}

fn program() -> Option<OsString> {
    let set = |name| var_os(name).filter(|value| !value.is_empty());
    let desktop = if cfg!(target_os = "macos") {
        Some("open")
    } else {
        set("DISPLAY").or(set("WAYLAND_DISPLAY")).map(|_| "xdg-open")
    };
    set("BROWSER").or(desktop.map(OsString::from))
}
