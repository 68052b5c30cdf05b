//! Reads the schema's state and runs the migrations.
//!
//! DDL commits by itself, so a version is recorded only after its last statement. An interrupted
//! migration leaves the schema `Missing`, and the next one repeats it.

use sendoff_core::store::Schema;
use sendoff_core::{ErrorKind, Result};

use super::connection::Connection;
use super::executor::Executor;
use super::sql::schema::{self as sql, MIGRATIONS, created};
use super::sql::seconds;
use super::store::MySqlStore;
use crate::schema::{checksum, compare, needs_migration};

/// The oldest version whose programs can use the current schema.
const USABLE_FROM: u32 = 1;

const VERSION_TABLE: &str = "sendoff_schema_version";

pub(super) async fn read(connection: &mut Connection) -> Result<Schema> {
    let objects = connection.rows(sql::OBJECTS.to_owned()).await?;
    let exists = |name: &str| objects.iter().any(|row| row.text(0) == name);
    let mut applied = Vec::new();
    if exists(VERSION_TABLE) {
        applied = connection.rows(sql::VERSIONS.to_owned()).await?;
    }
    let mut missing: Vec<&str> = created("TABLE").filter(|name| !exists(name)).collect();
    let triggers: Vec<&str> = created("TRIGGER").filter(|name| !exists(name)).collect();
    if !triggers.is_empty() && sees_triggers(connection).await? {
        missing.extend(triggers);
    }
    if exists("sendoff_lane") && connection.row(sql::LANES.to_owned()).await?.integer(0) < 64 {
        missing.push("rows of sendoff_lane");
    }
    let changed = (1_u32..).zip(MIGRATIONS).filter(|(version, text)| {
        applied.iter().any(|row| row.number::<u32>(0) == *version && row.text(1) != checksum(text))
    });
    let newest = applied
        .last()
        .map_or((0, None), |row| (row.number(0), row.maybe_integer(2).map(|_| row.number(2))));
    Ok(compare(
        newest,
        u32::try_from(MIGRATIONS.len()).unwrap_or(u32::MAX),
        missing.into_iter().map(str::to_owned).collect(),
        changed.map(|(version, _)| version).collect(),
    ))
}

/// A relay needs no TRIGGER privilege, and without it the server hides triggers.
async fn sees_triggers(connection: &mut Connection) -> Result<bool> {
    let database = connection.row(sql::DATABASE.to_owned()).await?.text(0);
    let scopes = [" ON *.* ".to_owned(), format!(" ON `{database}`.* ")];
    let grants = connection.rows(sql::GRANTS.to_owned()).await?;
    Ok(grants.iter().map(|row| row.text(0).replace('\\', "")).any(|grant| {
        (grant.contains("ALL PRIVILEGES") || grant.contains(" TRIGGER"))
            && scopes.iter().any(|scope| grant.contains(scope))
    }))
}

pub(super) async fn migrate(store: &MySqlStore) -> Result<Schema> {
    // Closing the connection releases the lock.
    let mut connection = store.admin.dedicated("migrating the schema").await?;
    let found = read(&mut connection).await?;
    let address = store.admin.address.as_str();
    if !needs_migration(&found, address)? {
        return Ok(found);
    }
    if !connection.row(sql::lock(seconds(store.admin.timeout / 2))).await?.bool(0) {
        return Err(connection.error(ErrorKind::Locked).detail("another migration is running"));
    }
    if needs_migration(&read(&mut connection).await?, address)? {
        connection.command(sql::VERSION_TABLE).await?;
        // Applied versions run again too, to restore anything that was dropped.
        for (version, text) in (1..).zip(MIGRATIONS) {
            connection.command(text).await?;
            connection.command(&sql::record(version, &checksum(text), USABLE_FROM)).await?;
        }
    }
    read(&mut connection).await
}
