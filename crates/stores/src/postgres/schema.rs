//! Checks and migrates the schema.

use std::time::Duration;

use sendoff_core::store::{Schema, SchemaState};
use sendoff_core::{Error, ErrorKind, Result};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Row};

use super::error::error_kind;
use super::migrations::{MIGRATIONS, RELATIONS, TRIGGERS, VERSION, functions, usable, usable_from};
use super::pool::{Checkout, Pool};
use super::schema_name::SchemaName;
use super::sql::{self, ownership};
use super::statement::Whole;
use crate::schema::{blocked, compare, log_blocked};

const READING: &str = "reading the schema version";
const MIGRATING: &str = "migrating the schema";
/// The pause that lets senders proceed before a migration tries to lock the table again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Which migrations to run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Those not applied yet. Repeating the early ones would lock the outbox exclusively.
    Pending,
    /// All of them, to recreate missing objects.
    All,
}

pub(super) async fn schema(pool: &Pool) -> Result<Schema> {
    let checkout = pool.checkout(READING).await?;
    // Behind a pooler, only a transaction has our settings.
    checkout.command(&checkout.begin()).await?;
    let read = read(checkout.client(), checkout.schema()).await;
    let schema = read.map_err(|error| checkout.failed(error))?;
    checkout.command(sql::COMMIT).await?;
    checkout.keep();
    Ok(schema)
}

pub(super) async fn migrate(pool: &Pool, address: &str) -> Result<Schema> {
    let mut was_blocked = false;
    let migrated =
        pool.bounded(MIGRATING, migrate_when_unlocked(pool, address, &mut was_blocked)).await;

    migrated.map_err(|error| match error.kind() {
        ErrorKind::Timeout if was_blocked => blocked(error),
        _ => error,
    })
}

async fn migrate_when_unlocked(
    pool: &Pool,
    address: &str,
    was_blocked: &mut bool,
) -> Result<Schema> {
    let mut checkout = pool.checkout(MIGRATING).await?;
    let mut scope = Scope::Pending;
    let schema = loop {
        match migrate_on(&mut checkout, scope).await {
            Ok(schema) if scope == Scope::Pending && schema.state == SchemaState::Missing => {
                scope = Scope::All;
            }
            Ok(schema) => break schema,
            Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                *was_blocked = true;
                log_blocked();
                tokio::time::sleep(RETRY_DELAY).await;
            }
            // A pending migration may depend on an object that has been dropped.
            Err(error) if scope == Scope::Pending && is_undefined_object(&error) => {
                scope = Scope::All
            }
            Err(error) => return Err(checkout.failed(error)),
        }
    };
    checkout.keep();
    match schema.state {
        SchemaState::Current | SchemaState::Newer => Ok(schema),
        SchemaState::TooNew => {
            Err(Error::new(ErrorKind::SchemaTooNew, MIGRATING).subject(address).detail(format!(
                "it has version {}, this program supports {VERSION}; nothing was changed",
                schema.version
            )))
        }
        SchemaState::Changed => Err(Error::new(ErrorKind::SchemaChanged, MIGRATING)
            .subject(address)
            .detail(format!("{}; nothing was changed", schema.changed_words()))),
        SchemaState::Missing => Err(Error::new(ErrorKind::Unexpected, MIGRATING)
            .subject(address)
            .detail(format!("still missing: {}", schema.missing.join(", ")))),
    }
}

fn is_undefined_object(error: &tokio_postgres::Error) -> bool {
    error_kind(error) == ErrorKind::SchemaMissing
        || error.code() == Some(&SqlState::UNDEFINED_OBJECT)
}

async fn migrate_on(
    checkout: &mut Checkout<'_>,
    scope: Scope,
) -> std::result::Result<Schema, tokio_postgres::Error> {
    let name = checkout.schema().clone();
    let transaction = checkout.transaction().await?;
    transaction.batch_execute(&sql::migration_lock(&name)).await?;
    transaction.batch_execute(&name.sql_of(ownership::require_free_names())).await?;
    // Read under the lock, after any concurrent migration has finished.
    let before = read(transaction.client(), &name).await?;
    let restrict = ownership::restrict_functions(&name, VERSION);
    let repair = name.sql_of(format!("{restrict}; {}", sql::ASSIGN_ALL_LANES));
    if before.state == SchemaState::Current {
        transaction.batch_execute(&repair).await?;
        transaction.commit().await?;
        return Ok(before);
    }
    // A newer schema cannot be repaired, because its migrations are unknown here.
    if before.state != SchemaState::Missing || before.version > VERSION {
        transaction.rollback().await?;
        return Ok(before);
    }
    // The claims of several row-lock relays may always overlap. This holds back new ones, but no sender.
    transaction.batch_execute(&sql::lease_lock(&name)).await?;
    // Senders queue behind a statement that is waiting for the table lock.
    transaction.batch_execute("SET LOCAL lock_timeout = '500ms'").await?;
    for (version, text) in MIGRATIONS {
        if scope == Scope::Pending && version <= before.version {
            continue;
        }
        // The checksum covers the template, so it does not depend on the schema name.
        transaction.batch_execute(&name.sql(text)).await?;
        ask(transaction.client(), &name, sql::SCHEMA_RECORD, &[&number(version), &text]).await?;
    }
    transaction.batch_execute(&repair).await?;
    let versions: [&(dyn ToSql + Sync); 2] = [&number(VERSION), &number(usable_from(VERSION))];
    ask(transaction.client(), &name, sql::SCHEMA_USABLE, &versions).await?;
    let after = read(transaction.client(), &name).await?;
    transaction.commit().await?;
    Ok(after)
}

fn number(version: u32) -> i32 {
    i32::try_from(version).unwrap_or(i32::MAX)
}

async fn ask(
    client: &Client,
    name: &SchemaName,
    template: &'static str,
    params: &[&(dyn ToSql + Sync)],
) -> std::result::Result<Vec<Row>, tokio_postgres::Error> {
    Whole::new(name.sql(template)).query(client, params).await
}

async fn read(
    client: &Client,
    name: &SchemaName,
) -> std::result::Result<Schema, tokio_postgres::Error> {
    let found = ask(client, name, sql::SCHEMA_EXISTS, &[]).await?;
    let exists = found.first().is_some_and(|row| row.get(0));
    let (mut version, mut usable_from) = (0, 0);
    let mut changed: Vec<u32> = Vec::new();
    if exists {
        let found = ask(client, name, sql::SCHEMA_VERSION, &[]).await?;
        let found = |column: usize| {
            found.first().map_or(0, |row| u32::try_from(row.get::<_, i32>(column)).unwrap_or(0))
        };
        (version, usable_from) = (found(0), found(1));
        let versions: Vec<i32> = MIGRATIONS.iter().map(|(version, _)| number(*version)).collect();
        let texts: Vec<&str> = MIGRATIONS.iter().map(|(_, text)| *text).collect();
        let rows = ask(client, name, sql::SCHEMA_CHANGED, &[&versions, &texts]).await?;
        changed.extend(rows.iter().filter_map(|row| u32::try_from(row.get::<_, i32>(0)).ok()));
    }
    let mut missing: Vec<String> = Vec::new();
    if version <= VERSION || usable(version, usable_from) {
        let params: [&(dyn ToSql + Sync); 4] =
            [&RELATIONS, &functions(VERSION), &TRIGGERS, &name.quoted()];
        let rows = ask(client, name, sql::SCHEMA_MISSING, &params).await?;
        missing.extend(rows.iter().map(|row| row.get::<_, String>(0)));
    }
    Ok(compare((version, Some(usable_from)), VERSION, missing, changed))
}
