//! Options for the store's connections.

use std::time::Duration;

use crate::connections::CONNECTIONS_DEFAULT;

/// Options for a [`super::MySqlStore`]. Start from the default. TLS is configured in the URL.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MySqlOptions {
    /// Timeout for connecting, including TLS and authentication. Default 5 s.
    pub connect_timeout: Duration,
    /// Timeout for each of the relay's round trips. The server also ends a transaction of the store
    /// that is idle for this long. Default 10 s.
    pub query_timeout: Duration,
    /// Timeout for each round trip of admin calls, such as counts and migrations. Default 5 minutes.
    pub admin_timeout: Duration,
    /// How long a source and id stay unique after they were sent. Default 24 h.
    pub horizon: Duration,
    /// Whether a migration installs or removes the trigger that keeps ids unique. Without it, a
    /// source and id are unique only while their message is in the outbox. By default a database
    /// stays as it is, and a new one gets the trigger.
    pub trigger: Option<bool>,
    /// The most connections. The store works with two, opens more while calls have to wait, and
    /// closes them when idle. Default 16; less than 2 counts as 2.
    pub connections_max: usize,
    /// A shell command that prints the password for each new connection. It replaces any other
    /// password.
    pub password_command: Option<String>,
}

impl Default for MySqlOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(5),
            query_timeout: Duration::from_secs(10),
            admin_timeout: Duration::from_secs(300),
            horizon: Duration::from_secs(86_400),
            trigger: None,
            connections_max: CONNECTIONS_DEFAULT,
            password_command: None,
        }
    }
}
