//! Checks that the application's pool and the worker's store reach the same outbox.
//!
//! Their URLs cannot tell, because poolers, sockets and aliases give one database many addresses.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use sendoff::store::delivery::DeliveryStore;
use sendoff::{Error, Result};
use tokio::sync::watch;

use super::Application;
use super::protocol::Outgoing;
use crate::configuration::{Configuration, settings};
use crate::store::Store;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const RETRY_FIRST: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Verdict {
    /// The first comparison is running.
    Pending,
    /// One side did not answer.
    Unknown,
    Same,
    /// The text names both outboxes.
    Different(String),
}

/// A check that runs in the background until both sides have answered.
#[derive(Debug)]
pub(crate) struct Probe(watch::Sender<Verdict>);

impl Probe {
    pub(crate) fn start(
        application: &Arc<Application>,
        configuration: &Configuration,
        store: &Store,
    ) -> Result<Self> {
        let schema = settings::find("postgres.schema").and_then(|one| configuration.text(one));
        let origin = configuration.set(&settings::STORE).map(|value| value.origin.to_string());
        let sides = Sides {
            application: Arc::clone(application),
            deliveries: store.deliveries()?,
            schema: schema.unwrap_or_default().to_owned(),
            store: format!(
                "{}, from {}",
                store.shown,
                origin.as_deref().unwrap_or("the pool's settings")
            ),
        };
        let verdict = watch::Sender::new(Verdict::Pending);
        tokio::spawn(sides.settle(verdict.clone()));
        Ok(Self(verdict))
    }

    /// Waits for the first comparison, and fails if the outboxes are known to differ.
    pub(crate) async fn check(&self) -> Result<()> {
        match self.0.subscribe().wait_for(|verdict| *verdict != Verdict::Pending).await.as_deref() {
            Ok(Verdict::Different(what)) => Err(mismatch(what)),
            _ => Ok(()),
        }
    }
}

fn mismatch(what: &str) -> Error {
    Error::invalid("checking the worker's outbox", what).advice(
        "give the worker the option `store` with the pool's database, and use the same schema",
    )
}

struct Sides {
    application: Arc<Application>,
    deliveries: Arc<dyn DeliveryStore>,
    /// The store's schema, on PostgreSQL.
    schema: String,
    /// The store's URL, and where it was set.
    store: String,
}

impl Sides {
    async fn settle(self, shared: watch::Sender<Verdict>) {
        let mut wait = RETRY_FIRST;
        let verdict = loop {
            if let Some(verdict) = self.compare().await {
                break verdict;
            }
            shared.send_replace(Verdict::Unknown);
            tokio::time::sleep(wait).await;
            wait = (wait * 2).min(RETRY_MAX);
        };
        if let Verdict::Different(what) = &verdict {
            tracing::warn!(event = "outboxes_differ", "{}", mismatch(what));
        }
        shared.send_replace(verdict);
    }

    async fn compare(&self) -> Option<Verdict> {
        let Application { start, probe, output, .. } = &*self.application;
        let (Some(pool), Some(query)) = (&start.pool, self.deliveries.location_query()) else {
            return Some(Verdict::Same);
        };
        let differ = |pool: &dyn fmt::Display, own: &dyn fmt::Display| {
            let what = format!("the application's pool uses {pool}, but the worker uses {own}");
            Some(Verdict::Different(format!("{what} ({})", self.store)))
        };
        if let Some(dialect) = &pool.dialect
            && dialect != query.dialect
        {
            return differ(dialect, &query.dialect);
        }
        if let Some(schema) = &pool.schema
            && query.dialect == "postgres"
            && *schema != self.schema
        {
            return differ(&format!("the schema {schema}"), &format!("the schema {}", self.schema));
        }
        let before = self.deliveries.location().await.ok()?;
        let answer = probe.ask(output, &Outgoing::Probe { sql: query.sql }, ANSWER_WITHIN).await?;
        let (pool, own) = (Location::parse(&answer)?, Location::parse(&before)?);
        if pool.may_be(&own) {
            return Some(Verdict::Same);
        }
        // A restart or a failover between the two queries would explain the difference.
        let after = self.deliveries.location().await.ok()?;
        differ(&pool, &own).filter(|_| before == after)
    }
}

/// The result of a [`sendoff::store::delivery::LocationQuery`].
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
