//! Reads the schema's state and runs the migrations.
//!
//! DDL commits by itself, so a version is recorded only after its last statement. An interrupted
//! migration leaves the schema `Missing`, and the next one repeats it.

use std::time::Duration;

use sendoff_core::store::Schema;
use sendoff_core::{ErrorKind, Result};
use tokio::time::{Instant, sleep};

use super::connection::Connection;
use super::executor::Executor;
use super::sql::schema::{self as sql, MIGRATIONS};
use super::sql::seconds;
use super::sql::trigger::TRIGGER;
use super::store::MySqlStore;
use super::trigger::{Plan, State};
use crate::schema::{blocked, checksum, compare, log_blocked, needs_migration};

/// The time that senders and workers get between attempts to lock their table.
const PAUSE: Duration = Duration::from_secs(2);

const VERSION_TABLE: &str = "sendoff_schema_version";

pub(super) async fn read(connection: &mut Connection) -> Result<Schema> {
    let tables = connection.rows(sql::TABLES.to_owned()).await?;
    let exists = |name: &str| tables.iter().any(|row| row.text(0) == name);
    let mut applied = Vec::new();
    if exists(VERSION_TABLE) {
        applied = connection.rows(sql::VERSIONS.to_owned()).await?;
    }
    let mut missing: Vec<&str> = sql::tables().filter(|name| !exists(name)).collect();
    let trigger = State::read(connection).await?;
    if trigger.breaks_dumps {
        missing.push("a trigger that can be restored from a mysqldump");
    } else if !trigger.exists && !trigger.is_off && sees_triggers(connection).await? {
        missing.push(TRIGGER);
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
    let wait_max = store.admin.timeout / 2;
    if plan(store, &mut connection).await?.is_some() {
        if !connection.row(sql::lock(seconds(wait_max))).await?.bool(0) {
            return Err(connection.error(ErrorKind::Locked).detail("another migration is running"));
        }
        if let Some(trigger) = plan(store, &mut connection).await? {
            apply(&mut connection, &trigger, wait_max).await?;
        }
    }
    read(&mut connection).await
}

/// What to do about the trigger, or `None` if the schema needs no change at all.
async fn plan(store: &MySqlStore, connection: &mut Connection) -> Result<Option<Plan>> {
    let found = read(connection).await?;
    let is_complete = !needs_migration(&found, store.admin.address.as_str())?;
    if found.version > found.needed {
        return Ok(None);
    }
    let trigger = Plan::new(connection, store.admin.options.trigger, is_complete).await?;
    Ok((!is_complete || !trigger.is_empty()).then_some(trigger))
}

async fn apply(connection: &mut Connection, trigger: &Plan, wait_max: Duration) -> Result<()> {
    trigger.check_privileges(connection).await?;
    connection.command(sql::VERSION_TABLE).await?;

    let deadline = Instant::now() + wait_max;
    connection.command(sql::SHORTEN_LOCK_WAIT).await?;

    // Applied versions run again too, to restore anything that was dropped.
    for (version, text) in (1..).zip(MIGRATIONS) {
        if let Some((before, after)) = sql::around_trigger(text) {
            run_when_unlocked(connection, before, deadline).await?;
            for statement in &trigger.statements {
                run_when_unlocked(connection, statement, deadline).await?;
            }
            run_when_unlocked(connection, after, deadline).await?;
        } else {
            run_when_unlocked(connection, text, deadline).await?;
        }
        run_when_unlocked(connection, &sql::record(version, &checksum(text)), deadline).await?;
    }

    connection.command(sql::RESTORE_LOCK_WAIT).await
}

/// Repeats statements until they find a moment in which no transaction uses their table.
async fn run_when_unlocked(
    connection: &mut Connection,
    statements: &str,
    deadline: Instant,
) -> Result<()> {
    while let Err(error) = connection.command(statements).await {
        if !matches!(error.kind(), ErrorKind::Locked | ErrorKind::Conflict) {
            return Err(error);
        }
        if Instant::now() + PAUSE > deadline {
            return Err(blocked(error));
        }

        log_blocked();
        sleep(PAUSE).await;
    }
    Ok(())
}
