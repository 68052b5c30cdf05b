//! The schema: what is there, what is needed, and the migrations.
//!
//! What does not belong here: the text of the migrations. See `migrations/`.

use std::collections::HashMap;

use rusqlite::{Connection, OptionalExtension};
use sendoff_core::store::Schema;
use sendoff_core::{Error, ErrorKind};

use super::error::Failure;
use super::file::DatabaseFile;
use super::sql;
use super::worker::Session;
use crate::schema::{checksum, compare, needs_migration, too_new};

/// The version that this program needs.
pub(super) const NEEDED: u32 = 4;
/// The least version that a program has to know to use [`NEEDED`]: what came since then only added.
const USABLE_FROM: u32 = 2;
const _: () = assert!(sql::MIGRATIONS.len() == NEEDED as usize, "one migration each version");

/// What the file has, against what this program needs.
pub(super) fn schema(connection: &Connection) -> Result<Schema, Failure> {
    let mut there = connection.prepare(sql::OBJECTS)?;
    let there =
        there.query_map([], |row| row.get::<_, String>(0))?.collect::<Result<Vec<_>, _>>()?;
    let (version, changed) = if there.iter().any(|name| name == "sendoff_schema_version") {
        (version(connection)?, changed(connection)?)
    } else {
        (0, Vec::new())
    };
    let missing: Vec<String> = sql::OBJECTS_NEEDED
        .iter()
        .filter(|needed| !there.iter().any(|name| name == *needed))
        .map(|needed| (*needed).to_owned())
        .collect();
    let usable_from = if version > NEEDED { usable_from(connection)? } else { None };
    Ok(compare((version, usable_from), NEEDED, missing, changed))
}

/// Brings the schema up. The check and the change are one transaction that holds the write lock, so
/// several processes at once do it one after the other, and all but the first find it done.
pub(super) fn migrate(session: &Session<'_>) -> Result<Schema, Failure> {
    needs_migration(&session.snapshot(schema)?, &session.file.address)?;
    session.file.ensure_wal(session.connection)?;
    session.transaction(|tx| {
        let found = schema(tx)?;
        if !needs_migration(&found, &session.file.address)? {
            return Ok(found);
        }
        tx.execute_batch(sql::VERSION_TABLE)?;
        // All of them, also those that ran before: something of them may have been dropped.
        for (version, migration) in (1_u32..).zip(sql::MIGRATIONS) {
            add_columns(tx, version)?;
            tx.execute_batch(migration)?;
            tx.execute(sql::VERSION_WRITE, (version, checksum(migration)))?;
        }
        tx.execute(sql::USABLE_FROM_WRITE, (NEEDED, USABLE_FROM))?;
        schema(tx)
    })
}

/// Adds the columns that a version has more than the one before it.
fn add_columns(tx: &Connection, version: u32) -> Result<(), Failure> {
    for (_, is_there, add) in sql::columns::ADDED.iter().filter(|(of, ..)| *of == version) {
        if !tx.query_row(is_there, [], |row| row.get(0))? {
            tx.execute_batch(add)?;
        }
    }
    Ok(())
}

/// Refuses what this program would not understand, before it does any harm. The table that is not
/// there is SQLite's own error.
pub(super) fn need(connection: &Connection, file: &DatabaseFile) -> Result<(), Failure> {
    const OPERATION: &str = "checking the schema";
    let version = version(connection)?;
    if version > NEEDED && usable_from(connection)?.unwrap_or(version) > NEEDED {
        return Err(too_new(OPERATION, &file.address, version, NEEDED).into());
    }
    if version < NEEDED {
        return Err(Error::new(ErrorKind::SchemaMissing, OPERATION)
            .subject(file.address.clone())
            .detail(format!("it has version {version}, {NEEDED} is needed"))
            .into());
    }
    Ok(())
}

/// The oldest version whose programs may use the newest applied one.
fn usable_from(connection: &Connection) -> Result<Option<u32>, Failure> {
    Ok(connection.prepare_cached(sql::USABLE_FROM)?.query_row([], |row| row.get(0)).optional()?)
}

fn version(connection: &Connection) -> Result<u32, Failure> {
    let version: Option<i64> =
        connection.prepare_cached(sql::VERSION)?.query_row([], |row| row.get(0)).optional()?;
    Ok(u32::try_from(version.unwrap_or(0)).unwrap_or(u32::MAX))
}

/// Versions that were applied with another text than this program has for them.
fn changed(connection: &Connection) -> Result<Vec<u32>, Failure> {
    let mut versions = connection.prepare(sql::VERSIONS)?;
    let applied = versions
        .query_map([], |row| Ok((row.get::<_, i64>(0)?, row.get::<_, String>(1)?)))?
        .collect::<Result<HashMap<_, _>, _>>()?;
    let ours = (1_u32..).zip(sql::MIGRATIONS);
    let changed = ours.filter(|(version, text)| {
        applied.get(&i64::from(*version)).is_some_and(|found| *found != checksum(text))
    });
    Ok(changed.map(|(version, _)| version).collect())
}

/// The row that a migration wrote is not there.
pub(super) fn damaged(operation: &'static str, file: &DatabaseFile) -> Error {
    Error::new(ErrorKind::SchemaMissing, operation)
        .subject(file.address.clone())
        .detail("a row created by `sendoff migrate` is missing")
}
