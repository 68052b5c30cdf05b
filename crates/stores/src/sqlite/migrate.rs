//! Migrates the schema. The SQL is in `migrations/`.

use rusqlite::Connection;
use sendoff_core::store::Schema;

use super::error::Failure;
use super::schema::{NEEDED, schema};
use super::sql;
use super::worker::Session;
use crate::schema::{checksum, needs_migration};

/// The oldest schema version whose programs can use this one.
pub(super) const fn usable_from(version: u32) -> u32 {
    if version < 13 { 2 } else { 13 }
}

/// Upgrades the schema. The check and the change share one write transaction, so concurrent
/// migrations are serialized and all but the first find nothing to do.
pub(super) fn migrate(session: &Session<'_>) -> Result<Schema, Failure> {
    needs_migration(&session.snapshot(schema)?, &session.file.address)?;
    session.file.ensure_wal(session.connection)?;
    session.transaction(|tx| {
        let found = schema(tx)?;
        if !needs_migration(&found, &session.file.address)? {
            return Ok(found);
        }
        tx.execute_batch(sql::VERSION_TABLE)?;
        // Rerun earlier migrations too, since some of their objects may have been dropped.
        for (version, migration) in (1_u32..).zip(sql::MIGRATIONS) {
            add_columns(tx, version)?;
            tx.execute_batch(migration)?;
            tx.execute(sql::VERSION_WRITE, (version, checksum(migration)))?;
        }
        tx.execute(sql::USABLE_FROM_WRITE, (NEEDED, usable_from(NEEDED)))?;
        schema(tx)
    })
}

/// Adds the columns introduced by `version`.
fn add_columns(tx: &Connection, version: u32) -> Result<(), Failure> {
    for (_, is_there, add) in sql::columns::ADDED.iter().filter(|(of, ..)| *of == version) {
        if !tx.query_row(is_there, [], |row| row.get(0))? {
            tx.execute_batch(add)?;
        }
    }
    Ok(())
}
