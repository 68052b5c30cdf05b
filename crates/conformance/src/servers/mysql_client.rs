//! The MySQL server that tests share, and SQL through the command-line client.

use std::io::{self, Seek, Write};
use std::process::Command;
use std::sync::Mutex;

use percent_encoding::percent_decode_str;
use url::Url;

use super::mysql::MySql;
use super::shared::{fresh_name, shared, with_database};

/// Points the tests at a running MariaDB or MySQL, as an administrator. The tests create databases
/// there whose names begin with `sendoff_test_`.
pub const MYSQL_URL: &str = "SENDOFF_TEST_MYSQL_URL";

/// The URL of the server that [`MYSQL_URL`] names, or else of a private one that lives as long as
/// this process. Start a [`MySql`] of your own to kill it or change its global settings.
///
/// # Errors
/// Those of [`MySql::start`].
pub fn mysql() -> io::Result<String> {
    static SHARED: Mutex<Option<MySql>> = Mutex::new(None);
    shared(MYSQL_URL, &SHARED, MySql::start, MySql::url)
}

/// The URL of a new, empty database on the shared server.
///
/// # Errors
/// Those of [`mysql`] and of `CREATE DATABASE`.
pub fn fresh_mysql_database() -> io::Result<String> {
    let (server, name) = (mysql()?, fresh_name());
    mysql_execute(&server, &format!("CREATE DATABASE {name}"))?;
    with_database(&server, &name)
}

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
