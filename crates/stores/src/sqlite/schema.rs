//! Checks the schema.

use std::collections::HashMap;

use rusqlite::{Connection, OptionalExtension};
use sendoff_core::store::Schema;
use sendoff_core::{Error, ErrorKind};

use super::error::Failure;
use super::sql;
use crate::schema::{checksum, compare, too_new};

/// The version that this program needs.
pub(super) const NEEDED: u32 = 13;
const _: () = assert!(sql::MIGRATIONS.len() == NEEDED as usize, "one migration each version");

/// Compares the file's schema with the one that this program needs.
pub(super) fn schema(connection: &Connection) -> Result<Schema, Failure> {
    let mut there = connection.prepare(sql::OBJECTS)?;
    let there =
        there.query_map([], |row| row.get::<_, String>(0))?.collect::<Result<Vec<_>, _>>()?;
    let (version, applied) = if there.iter().any(|name| name == "sendoff_schema_version") {
        (version(connection)?, checksums(connection)?)
    } else {
        (0, HashMap::new())
    };
    let mut missing: Vec<String> = sql::OBJECTS_NEEDED
        .iter()
        .filter(|needed| !there.iter().any(|name| name == *needed))
        .map(|needed| (*needed).to_owned())
        .collect();
    // Another tool applied a later version to a schema-only dump.
    if version == NEEDED && !applied.contains_key(&1) {
        missing.push("the rows of earlier versions".to_owned());
    }
    let usable_from = if version > NEEDED { usable_from(connection)? } else { None };
    Ok(compare((version, usable_from), NEEDED, missing, changed(&applied)))
}

/// Rejects a schema version that this program cannot use. A missing version table surfaces as
/// SQLite's own error.
pub(super) fn need(connection: &Connection, address: &str) -> Result<(), Failure> {
    const OPERATION: &str = "checking the schema";
    let version = version(connection)?;
    if version > NEEDED && usable_from(connection)?.unwrap_or(version) > NEEDED {
        return Err(too_new(OPERATION, address, version, NEEDED).into());
    }
    if version < NEEDED {
        return Err(Error::new(ErrorKind::SchemaMissing, OPERATION)
            .subject(address)
            .detail(format!("it has version {version}, {NEEDED} is needed"))
            .into());
    }
    Ok(())
}

/// Returns the oldest version whose programs may use the newest applied one.
fn usable_from(connection: &Connection) -> Result<Option<u32>, Failure> {
    Ok(connection.prepare_cached(sql::USABLE_FROM)?.query_row([], |row| row.get(0)).optional()?)
}

fn version(connection: &Connection) -> Result<u32, Failure> {
    let version: Option<i64> =
        connection.prepare_cached(sql::VERSION)?.query_row([], |row| row.get(0)).optional()?;
    Ok(u32::try_from(version.unwrap_or(0)).unwrap_or(u32::MAX))
}

fn checksums(connection: &Connection) -> Result<HashMap<i64, String>, Failure> {
    let mut versions = connection.prepare(sql::VERSIONS)?;
    let rows = versions.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
    Ok(rows.collect::<Result<_, _>>()?)
}

/// Returns the applied versions whose checksum differs from this program's migration.
fn changed(applied: &HashMap<i64, String>) -> Vec<u32> {
    let ours = (1_u32..).zip(sql::MIGRATIONS);
    let changed = ours.filter(|(version, text)| {
        applied.get(&i64::from(*version)).is_some_and(|found| *found != checksum(text))
    });
    changed.map(|(version, _)| version).collect()
}

/// Returns the error for a missing row that a migration created.
pub(super) fn damaged(operation: &'static str, address: &str) -> Error {
    Error::new(ErrorKind::SchemaMissing, operation)
        .subject(address)
        .detail("a row created by `sendoff migrate` is missing")
}
