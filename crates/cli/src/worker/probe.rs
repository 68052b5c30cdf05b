//! Checks that the application's pool and the worker's store reach the same outbox.
//!
//! Their URLs cannot tell, because poolers, sockets and aliases give one database many addresses.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use sendoff_core::{Error, ErrorKind, Result};

use super::Application;
use super::protocol::Outgoing;
use crate::configuration::{Configuration, settings};
use crate::store::Store;

const OPERATION: &str = "checking the worker's outbox";
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// # Errors
/// [`ErrorKind::Invalid`] if the outboxes differ, and [`ErrorKind::Unreachable`] if that is not known yet.
pub(crate) async fn check_same_outbox(
    application: &Application,
    configuration: &Configuration,
    store: &Store,
) -> Result<()> {
    let Application { start, probe, output, .. } = application;
    let deliveries = store.deliveries()?;
    let (Some(pool), Some(query)) = (&start.pool, deliveries.location_query()) else {
        return Ok(());
    };

    if let Some(dialect) = &pool.dialect
        && dialect != query.dialect
    {
        return Err(mismatch(dialect, query.dialect, configuration, store));
    }

    let own_schema = settings::find("postgres.schema").and_then(|one| configuration.text(one));
    let own_schema = own_schema.unwrap_or_default();
    if let Some(schema) = &pool.schema
        && query.dialect == "postgres"
        && schema != own_schema
    {
        let of_pool = format!("the schema {schema}");
        return Err(mismatch(&of_pool, &format!("the schema {own_schema}"), configuration, store));
    }

    if start.only_registers() {
        return Ok(());
    }

    let before = deliveries.location().await?;
    let answer = probe.ask(output, &Outgoing::Probe { sql: query.sql }, ANSWER_WITHIN).await;
    let of_pool = answer.as_deref().and_then(Location::parse).ok_or_else(unanswered)?;
    let own = Location::parse(&before).ok_or_else(unanswered)?;
    if of_pool.may_be(&own) {
        return Ok(());
    }

    // A restart or a failover between the two queries would explain the difference.
    if deliveries.location().await? != before {
        return Err(unanswered());
    }
    Err(mismatch(&of_pool.to_string(), &own.to_string(), configuration, store))
}

fn mismatch(of_pool: &str, own: &str, configuration: &Configuration, store: &Store) -> Error {
    let origin = configuration.set(&settings::STORE).map(|value| value.origin.to_string());
    let origin = origin.as_deref().unwrap_or("the pool's settings");

    let what = format!(
        "the application's pool uses {of_pool}, but the worker uses {own} ({}, from {origin})",
        store.shown
    );
    Error::invalid(OPERATION, what).advice(
        "give the worker the option `store` with the pool's database, and use the same schema",
    )
}

fn unanswered() -> Error {
    Error::new(ErrorKind::Unreachable, OPERATION)
        .detail("the application's pool has not answered which database it uses")
        .advice("check that the pool can connect, and has a free connection")
}

/// The result of a [`sendoff_core::store::delivery::LocationQuery`].
enum Location<'a> {
    Server { instance: &'a str, address: &'a str, database: &'a str },
    File(&'a Path),
    Memory,
}

impl<'a> Location<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (instance, rest) = text.split_once('|')?;
        Some(match rest.split_once('|')? {
            ("", "") => Self::Memory,
            ("", path) => Self::File(Path::new(path)),
            (address, database) => Self::Server { instance, address, database },
        })
    }

    fn may_be(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Server { instance, database, .. },
                Self::Server { instance: other_instance, database: other_database, .. },
            ) => {
                // A proxy may have sent the query to a standby of the same server.
                let is_unknown = instance.is_empty() || other_instance.is_empty();
                database == other_database && (is_unknown || instance == other_instance)
            }
            (Self::File(path), Self::File(other)) => {
                path.canonicalize().ok() == other.canonicalize().ok()
            }
            _ => false,
        }
    }
}

impl fmt::Display for Location<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server { address, database, .. } => {
                write!(f, "the database {database} on {address}")
            }
            Self::File(path) => write!(f, "the file {}", path.display()),
            Self::Memory => f.write_str("a database in memory"),
        }
    }
}
