//! Opens `postgres:` and `postgresql:` URLs, and libpq's `key=value` strings.

use std::sync::Arc;

use sendoff_core::backend::{Driver, Options, Setting, SettingKind as Kind, Store};
use sendoff_core::store::ReadRow;
use sendoff_core::{Error, Result};

use super::connect::{Settings, is_key_value};
use super::session::Connector;
use super::{Pooler, PostgresEngine, PostgresOptions, PostgresStore, PostgresWaker, SchemaName};
use crate::Layout;
use crate::connections::connections_max;
use crate::driver::{ExternalTable, HORIZON, READING_URL, StoreContext, StoreDriver};
use crate::password::{PASSWORD_COMMAND, PasswordCommand};

const LISTEN: Setting = Setting::new("postgres.listen", Kind::Word(&["on", "off"]))
    .default("on")
    .help("Whether relays and workers use LISTEN for wake-ups besides polling");
const LISTEN_URL: Setting = Setting::new("postgres.listen_url", Kind::Secret(check_listen_url))
    .help("Direct URL of the same database, for LISTEN when `store` is a pooler");
const SCHEMA: Setting = Setting::new("postgres.schema", Kind::Text)
    .default("sendoff")
    .flag("schema", "NAME")
    .help("PostgreSQL schema that holds the outbox");
const POOLER: Setting =
    Setting::new("postgres.pooler", Kind::Word(&["none", "transaction", "session", "prepared"]))
        .default("none")
        .help(
            "Mode of the connection pooler; with `none`, a detected pooler counts as `transaction`",
        );
const CONNECTIONS: Setting = Setting::new("postgres.connections", Kind::Count)
    .default("16")
    .help("Maximum connections under load, at least 2");

#[derive(Debug)]
pub(crate) struct PostgresDriver;

impl Driver for PostgresDriver {
    type Output = Store;

    fn example(&self) -> &'static str {
        "postgres://user:password@host:5432/database"
    }

    fn settings(&self) -> &'static [Setting] {
        &[HORIZON, PASSWORD_COMMAND, LISTEN, LISTEN_URL, SCHEMA, POOLER, CONNECTIONS]
    }

    fn recognizes(&self, text: &str) -> bool {
        is_key_value(text)
    }

    fn open(&self, url: &str, options: &Options) -> Result<Store> {
        self.check(url)?;
        let mut store = PostgresStore::from_options(url, options)?;
        if let Some(keys) = StoreContext::of(options).key_source {
            store = store.with_key_source(keys);
        }
        Ok(Arc::new(store).into_store())
    }
}

impl PostgresStore {
    /// The store with all its capabilities, as a [`Worker`](sendoff_core::Worker) takes it.
    #[must_use]
    pub fn into_store(self: Arc<Self>) -> Store {
        Store::full(self.clone()).with_deliveries(self.deliveries.clone()).with_items(self)
    }
}

impl StoreDriver for PostgresDriver {
    fn check(&self, url: &str) -> Result<()> {
        if is_key_value(url) || url.split_once(':').is_some_and(|(_, rest)| rest.starts_with("//"))
        {
            return Ok(());
        }
        Err(Error::invalid(READING_URL, "two slashes must follow the scheme")
            .advice(format!("write {}", self.example())))
    }

    fn migration_sql(&self, options: &Options, from: u32) -> Result<Vec<String>> {
        super::printed::migrations(&PostgresOptions::from_options(options)?.schema, from)
    }

    fn open_table(
        &self,
        url: &str,
        options: &Options,
        layout: &Layout,
        rows: Box<dyn ReadRow>,
    ) -> Result<Arc<dyn ExternalTable>> {
        self.check(url)?;
        let engine =
            PostgresEngine::of_layout(url, PostgresOptions::from_options(options)?, layout, rows)?;
        configure(&engine.connector, options)?;
        Ok(Arc::new(engine))
    }
}

impl PostgresStore {
    /// Like [`PostgresStore::new`], with the `postgres.*` settings, `horizon` and `password_command`.
    ///
    /// # Errors
    /// If the URL or a value is invalid.
    pub fn from_options(url: &str, options: &Options) -> Result<Self> {
        let typed_options = PostgresOptions::from_options(options)?;
        let store = Self::new(url, typed_options.clone())?;
        configure(&store.connector, options)?;

        if let Some(listen_url) = options.text(&LISTEN_URL) {
            let direct = Connector::new(
                listen_url,
                PostgresOptions { pooler: Pooler::None, ..typed_options },
            )?;
            configure(&direct, options)?;
            store.listener.connect_with(direct);
        }
        Ok(store)
    }
}

impl PostgresWaker {
    /// Like [`PostgresWaker::new`], with the settings of [`PostgresStore::from_options`].
    ///
    /// # Errors
    /// As for [`PostgresWaker::new`].
    pub fn from_options(url: &str, options: &Options) -> Result<Self> {
        let connector = Connector::new(url, PostgresOptions::from_options(options)?)?;
        configure(&connector, options)?;
        Self::start(connector)
    }
}

/// Applies the settings that [`PostgresOptions`] has no field for.
fn configure(connector: &Connector, options: &Options) -> Result<()> {
    connector.connections.set_max(connections_max(options, &CONNECTIONS)?);
    if let Some(command) = options.text(&PASSWORD_COMMAND) {
        connector.settings.password_command.get_or_init(|| PasswordCommand::new(command));
    } else if let Some(source) = StoreContext::of(options).login_source {
        let parse = |url: &str| Some(settings_of(url)?.credentials());
        connector.settings.rotation.follow(source, connector.settings.credentials(), parse);
    }
    Ok(())
}

fn settings_of(url: &str) -> Option<Settings> {
    Settings::read(url, &PostgresOptions::default()).ok()
}

/// Unlike [`StoreDriver::check`], this also reads the parameters.
pub(crate) fn is_valid_url(url: &str) -> bool {
    settings_of(url).is_some()
}

fn check_listen_url(url: &str) -> Result<(), String> {
    Settings::read(url, &PostgresOptions::default()).map(drop).map_err(|error| error.to_string())
}

impl PostgresOptions {
    /// Reads `horizon` and the `postgres.*` settings other than `postgres.connections` and `postgres.listen_url`.
    ///
    /// # Errors
    /// If a value cannot be parsed.
    pub fn from_options(options: &Options) -> Result<Self> {
        Ok(Self {
            horizon: options.duration(&HORIZON)?,
            listen: options.text(&LISTEN) != Some("off"),
            pooler: match options.text(&POOLER) {
                Some("transaction") => Pooler::Transaction,
                Some("session") => Pooler::Session,
                Some("prepared") => Pooler::Prepared,
                _ => Pooler::None,
            },
            schema: options.parse(&SCHEMA, |name| SchemaName::new(name))?,
            ..Self::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declared_defaults_equal_the_typed_defaults() {
        assert_eq!(
            PostgresOptions::from_options(&Options::default()).unwrap(),
            PostgresOptions::default()
        );
        let connections = connections_max(&Options::default(), &CONNECTIONS).unwrap();
        assert_eq!(connections, crate::connections::CONNECTIONS_DEFAULT);
    }
}
