//! The PostgreSQL setups that the suites run on.

#![expect(clippy::expect_used, reason = "a failed setup fails the test")]

use std::io;

use async_trait::async_trait;
use sendoff_conformance::servers::{PgBouncer, filled_database, pooled};
use sendoff_core::store::OutboxAdmin;
use sendoff_stores::postgres::{Pooler, PostgresOptions, PostgresStore, SchemaName};
use tokio::runtime::Handle;

/// A schema and a way to connect to it.
#[async_trait]
pub(crate) trait Environment: Send + Sync + 'static {
    /// The schema's name.
    const SCHEMA: &'static str = "sendoff";

    fn schema() -> SchemaName {
        SchemaName::new(Self::SCHEMA).expect("a name")
    }

    fn options() -> PostgresOptions {
        PostgresOptions { schema: Self::schema(), ..PostgresOptions::default() }
    }

    /// Returns the URL through which Sendoff connects to the database.
    async fn through(url: &str) -> String {
        url.to_owned()
    }

    /// Returns the URL of a new, migrated database.
    async fn migrated() -> String {
        let runtime = Handle::current();
        let migrate = async |url: &str| PostgresStore::new(url, Self::options())?.migrate().await;
        let fill =
            move |url: &str| runtime.block_on(migrate(url)).map(drop).map_err(io::Error::other);
        tokio::task::spawn_blocking(|| filled_database(Self::SCHEMA, fill))
            .await
            .expect("the task ends")
            .expect("a database")
    }

    /// Adapts a test's SQL, written for the schema `sendoff`, to this schema.
    fn sql(text: &str) -> String {
        text.replace("sendoff.", &format!("{}.", Self::schema().quoted()))
    }
}

/// A direct connection and the default schema.
pub(crate) struct Direct;

impl Environment for Direct {}

/// A pooler in transaction mode, and a schema name that needs quoting and escaping.
pub(crate) struct Pooled;

#[async_trait]
impl Environment for Pooled {
    const SCHEMA: &'static str = "Übel \"x\"";

    fn options() -> PostgresOptions {
        let keeps_statements = PgBouncer::keeps_statements().expect("PgBouncer is installed");

        PostgresOptions {
            schema: Self::schema(),
            pooler: if keeps_statements { Pooler::Prepared } else { Pooler::Transaction },
            ..PostgresOptions::default()
        }
    }

    async fn through(url: &str) -> String {
        let url = url.to_owned();
        tokio::task::spawn_blocking(move || pooled(&url))
            .await
            .expect("the task ends")
            .expect("a pooler")
    }
}
