//! The MySQL server that tests share.

use std::io;
use std::sync::Mutex;

use super::mysql::MySql;
use super::mysql_client::mysql_execute;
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
