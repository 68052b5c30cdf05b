//! Opens `mysql:` and `mariadb:` URLs.

use std::sync::Arc;

use sendoff_core::Result;
use sendoff_core::backend::{Driver, Options, Setting, SettingKind, Store};
use sendoff_core::store::ReadRow;

use super::address::Address;
use super::connector::Connector;
use super::{MySqlEngine, MySqlOptions, MySqlStore};
use crate::Layout;
use crate::connections::connections_max;
use crate::driver::{ExternalTable, HORIZON, StoreContext, StoreDriver};
use crate::password::PASSWORD_COMMAND;

const TRIGGER: Setting = Setting::new("mysql.trigger", SettingKind::Word(&["on", "off"]))
    .help("Whether `migrate` installs the trigger that rejects duplicates of published messages");
const CONNECTIONS: Setting = Setting::new("mysql.connections", SettingKind::Count)
    .default("16")
    .help("Maximum connections under load, at least 2");

#[derive(Debug)]
pub(crate) struct MySqlDriver;

impl Driver for MySqlDriver {
    type Output = Store;

    fn example(&self) -> &'static str {
        "mysql://user:password@host:3306/database"
    }

    fn settings(&self) -> &'static [Setting] {
        &[HORIZON, PASSWORD_COMMAND, TRIGGER, CONNECTIONS]
    }

    fn open(&self, url: &str, options: &Options) -> Result<Store> {
        let connector = Connector::new(url, &MySqlOptions::from_options(options)?)?;
        if let Some(source) = StoreContext::of(options).login_source {
            let parse = |url: &str| Some(Address::parse(url).ok()?.credentials());
            connector.rotation.follow(source, connector.address.credentials(), parse);
        }
        let mut store = MySqlStore::of(&connector);
        if let Some(keys) = StoreContext::of(options).key_source {
            store = store.with_key_source(keys);
        }
        Ok(Arc::new(store).into_store())
    }
}

impl MySqlStore {
    /// The store with all its capabilities, as a [`Worker`](sendoff_core::Worker) takes it.
    #[must_use]
    pub fn into_store(self: Arc<Self>) -> Store {
        Store::new(self.clone())
            .with_barriers(self.clone())
            .with_inbox(self.clone())
            .with_pauses(self.clone())
            .with_tail(self.clone())
            .with_row_locks(self.clone())
            .with_deliveries(self.deliveries.clone())
            .with_items(self.clone())
            .with_doctor(self)
    }
}

impl StoreDriver for MySqlDriver {
    fn check(&self, url: &str) -> Result<()> {
        Address::parse(url).map(drop)
    }

    fn migration_sql(&self, options: &Options, from: u32) -> Result<Vec<String>> {
        let has_trigger = MySqlOptions::from_options(options)?.trigger.unwrap_or(true);
        super::printed::migrations(has_trigger, from)
    }

    fn open_table(
        &self,
        url: &str,
        options: &Options,
        layout: &Layout,
        rows: Box<dyn ReadRow>,
    ) -> Result<Arc<dyn ExternalTable>> {
        let options = MySqlOptions::from_options(options)?;
        Ok(Arc::new(MySqlEngine::of_layout(url, &options, layout, rows)?))
    }
}

impl MySqlOptions {
    /// Reads the `mysql.*` settings, `horizon` and `password_command`.
    ///
    /// # Errors
    /// A value cannot be parsed.
    pub fn from_options(options: &Options) -> Result<Self> {
        let trigger = match options.text(&TRIGGER) {
            Some(_) => Some(
                options.parse(&TRIGGER, |word| TRIGGER.kind.check(word).map(|()| word == "on"))?,
            ),
            None => None,
        };
        let connections_max = connections_max(options, &CONNECTIONS)?;
        Ok(Self {
            horizon: options.duration(&HORIZON)?,
            trigger,
            connections_max,
            password_command: options.text(&PASSWORD_COMMAND).map(str::to_owned),
            ..Self::default()
        })
    }
}
