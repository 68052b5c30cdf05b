//! Runs SQL on MySQL through the command-line client.

use std::io::{self, Seek, Write};
use std::process::Command;

use percent_encoding::percent_decode_str;
use url::Url;

/// Runs statements in one session of the `mariadb` client, which also talks to MySQL. Returns one
/// line per row, with tabs between the columns. The URL's query is ignored.
///
/// # Errors
/// The URL is invalid, the client is not installed, or a statement fails.
pub fn mysql_execute(url: &str, sql: &str) -> io::Result<String> {
    let url = Url::parse(url).map_err(io::Error::other)?;
    let decode = |text| percent_decode_str(text).decode_utf8_lossy();
    // A file, because an argument is limited to 128 KiB.
    let mut script = tempfile::tempfile()?;
    script.write_all(sql.as_bytes())?;
    script.rewind()?;
    let output = Command::new("mariadb")
        .args(["--no-defaults", "--protocol=tcp", "--default-character-set=utf8mb4"])
        .args(["--batch", "--raw", "--skip-column-names", "--skip-print-query-on-error"])
        .arg(format!("--host={}", url.host_str().unwrap_or_default()))
        .arg(format!("--port={}", url.port().unwrap_or(3306)))
        .arg(format!("--user={}", decode(url.username())))
        .arg(format!("--database={}", decode(url.path().trim_start_matches('/'))))
        .env("MYSQL_PWD", decode(url.password().unwrap_or_default()).as_ref())
        .stdin(script)
        .output()
        .map_err(|error| io::Error::new(error.kind(), format!("running `mariadb`: {error}")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("running SQL on MySQL: {}", error.trim())))
}
