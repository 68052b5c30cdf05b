//! The migrations as SQL for other tools.
//!
//! It has no pragmas, which fail in a transaction. The store turns on WAL mode when it first writes.

use sendoff_core::Result;

use super::migrate::usable_from;
use super::sql;
use crate::printed;
use crate::schema::checksum;

/// The version that added the column `usable_from`.
const RECORDS_USABLE_FROM: u32 = 3;

pub(super) fn migrations(from: u32) -> Result<Vec<String>> {
    let versions = (1..).zip(sql::MIGRATIONS).map(|(version, text)| statements(version, text));
    printed::format("SQLite", &versions.collect::<Vec<_>>(), from)
}

fn statements(version: u32, text: &str) -> Vec<String> {
    let mut statements = Vec::new();
    statements.extend((version == 1).then(|| sql::VERSION_TABLE.to_owned()));
    let columns = sql::columns::ADDED.iter().filter(|(of, ..)| *of == version);
    statements.extend(columns.map(|(.., add)| (*add).to_owned()));
    statements.extend(printed::split(text));
    let bind = |statement: &str, second: &str| {
        statement.replace("?1", &version.to_string()).replace("?2", second)
    };
    statements.push(bind(sql::VERSION_WRITE, &format!("'{}'", checksum(text))));
    if version >= RECORDS_USABLE_FROM {
        statements.push(bind(sql::USABLE_FROM_WRITE, &usable_from(version).to_string()));
    }
    statements
}
