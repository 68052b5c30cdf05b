//! Options for the store's connections.

use std::time::Duration;

use sendoff_core::{Error, Result};

use super::schema_name::SchemaName;

/// Options for a [`super::PostgresStore`]. Start from the default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostgresOptions {
    /// Timeout for connecting to one address, including authentication. The connection string's
    /// `connect_timeout` overrides it. Default 5 s.
    pub connect_timeout: Duration,
    /// Timeout for the relay's calls, including the wait for a connection. A connection that times
    /// out is discarded. Default 10 s.
    pub answer_timeout: Duration,
    /// Timeout for admin calls, such as counts and migrations. Default 5 minutes.
    pub desk_timeout: Duration,
    /// Interval between heartbeats on the connection that listens. Default 5 s.
    pub heartbeat: Duration,
    /// How long a pair of source and id stays unique after it was sent. Default 24 h.
    pub horizon: Duration,
    /// Whether to LISTEN for wake-ups from other processes. They do not pass through a pooler in
    /// transaction mode, but polling still finds every message. Default true.
    pub listen: bool,
    /// The connection pooler in front of the server. By default it is detected.
    pub pooler: Pooler,
    /// The schema that the outbox lives in. Default `sendoff`.
    pub schema: SchemaName,
    /// The connections' name in `pg_stat_activity`. Default `sendoff`.
    pub application_name: String,
}

/// The kind of connection pooler in front of the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Pooler {
    /// None is declared. If a connection turns out to go through a pooler, it is treated as
    /// [`Pooler::Transaction`].
    #[default]
    None,
    /// A pooler in transaction mode, such as pgbouncer with `pool_mode = transaction`. Every call
    /// is a transaction with its own settings, and no statement is prepared. The relay polls
    /// instead of using LISTEN.
    Transaction,
    /// A pooler or proxy that gives each client its own server connection, and resets or closes it
    /// afterwards. It is treated as a direct connection.
    Session,
    /// Like [`Pooler::Transaction`], for a pooler that keeps prepared statements, such as PgBouncer 1.21 with
    /// `max_prepared_statements`. Relays and workers then prepare theirs.
    ///
    /// This is never detected, because a client cannot see whether another pooler in between would mix up the names.
    Prepared,
}

impl Default for PostgresOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(5),
            answer_timeout: Duration::from_secs(10),
            desk_timeout: Duration::from_secs(300),
            heartbeat: Duration::from_secs(5),
            horizon: Duration::from_secs(86_400),
            listen: true,
            pooler: Pooler::None,
            schema: SchemaName::default(),
            application_name: "sendoff".to_owned(),
        }
    }
}

impl PostgresOptions {
    /// Checks every setting.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] names the first setting that is out of range.
    pub fn check(&self) -> Result<()> {
        const TIMEOUT_MIN: Duration = Duration::from_millis(10);
        const TIMEOUT_MAX: Duration = Duration::from_secs(86_400);
        let refuse = |what: &str| Err(Error::invalid("checking the PostgreSQL options", what));
        for (name, value) in [
            ("connect timeout", self.connect_timeout),
            ("answer timeout", self.answer_timeout),
            ("desk_timeout", self.desk_timeout),
            ("heartbeat", self.heartbeat),
        ] {
            if value < TIMEOUT_MIN || value > TIMEOUT_MAX {
                return refuse(&format!("the {name} must be between 10 ms and a day"));
            }
        }
        if self.horizon > TIMEOUT_MAX * 3650 {
            return refuse("the horizon must be at most ten years");
        }
        Ok(())
    }
}
