//! The configuration: flags, environment, `sendoff.toml` and defaults, in this order of precedence.
//!
//! [`settings::ALL`] lists every setting. Each value records its origin, for errors and `config
//! show`.

mod environment;
mod file;
mod layout;
mod list;
mod proposed;
mod routes;
mod row_locks;
pub(crate) mod settings;
mod value;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use sendoff_core::backend::{Options, Setting};
use sendoff_core::relay::{AlertSettings, Backoff, RelaySettings};
use sendoff_core::{Error, Limits, Result};

use crate::sqlite_file::StoreUrls;

#[cfg(feature = "script")]
pub(crate) use file::{take_settings, toml_error};
pub(crate) use list::Item;
pub(crate) use routes::{RouteTable, TargetEntry};
pub(crate) use sendoff_core::backend::parse_duration;
pub(crate) use sendoff_server::operations::display::duration_text;
use settings::LISTS;
pub(crate) use value::{named_tokens, secrets};

/// The file read from the current directory unless `--config` names another.
pub(crate) const FILE_DEFAULT: &str = "sendoff.toml";

/// Where a value came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A flag on the command line, without its dashes.
    Flag(&'static str),
    /// An environment variable.
    Environment(String),
    /// A line of the configuration file, counted from 1.
    File(PathBuf, usize),
    /// The setting was not set.
    Default,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(flag) => write!(f, "--{flag}"),
            Self::Environment(name) => f.write_str(name),
            Self::File(path, line) => write!(f, "{}:{line}", path.display()),
            Self::Default => f.write_str("default"),
        }
    }
}

/// A value that was set explicitly.
#[derive(Debug, Clone)]
pub(crate) struct Value {
    pub(crate) key: &'static str,
    pub(crate) text: String,
    pub(crate) origin: Origin,
}

/// The configuration of one run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Configuration {
    /// Explicit values. Later ones take precedence.
    values: Vec<Value>,
    /// The entries of arrays of tables, in file order.
    items: Vec<Item>,
    /// The file that was named or found.
    file: Option<PathBuf>,
    /// Whether `--config` (or `SENDOFF_CONFIG`) named it.
    file_named: bool,
    /// The file's targets and routes.
    routes: RouteTable,
    /// Unknown `SENDOFF_*` variables.
    pub(crate) unknown_vars: Vec<String>,
    /// Resolved on first use, because that can log warnings.
    store_urls: OnceLock<StoreUrls>,
}

impl Configuration {
    /// Reads every source. `named` is the file that `--config` names.
    ///
    /// # Errors
    /// If the file is unreadable, is not TOML or has an unknown key, or if a value from any source
    /// is invalid for its setting.
    pub(crate) fn read(named: Option<&Path>, flags: Vec<Value>) -> Result<Self> {
        let named = named
            .map(Path::to_path_buf)
            .or_else(|| std::env::var_os("SENDOFF_CONFIG").map(PathBuf::from));
        let file_named = named.is_some();
        let path = named.unwrap_or_else(|| PathBuf::from(FILE_DEFAULT));
        let (contents, file) = match file::read(&path, file_named)? {
            Some(contents) => (contents, Some(path)),
            None => (file::Contents::default(), None),
        };
        let file::Contents { mut values, items, routes } = contents;
        let environment = environment::read()?;
        values.extend(environment.values);
        values.extend(flags);
        let unknown_vars = environment.unknown_vars;
        let configuration =
            Self { values, items, file, file_named, routes, unknown_vars, ..Self::default() };
        configuration.check()?;
        Ok(configuration)
    }

    /// Validates every explicit value, even an overridden one, so that mistakes surface early.
    fn check(&self) -> Result<()> {
        for value in &self.values {
            if let Some(setting) = settings::find(value.key) {
                setting.kind.check(&value.text).map_err(|why| wrong(value, &why))?;
            }
        }
        let entries = LISTS.iter().flat_map(|list| list.entries);
        for value in self.items.iter().flat_map(|item| &item.values) {
            if let Some((_, kind)) = entries.clone().find(|(key, _)| *key == value.key) {
                kind.check(&value.text).map_err(|why| wrong(value, &why))?;
            }
        }
        Ok(())
    }

    /// Returns the explicit value with the highest precedence, if any.
    pub(crate) fn set(&self, setting: &Setting) -> Option<&Value> {
        self.values.iter().rev().find(|value| value.key == setting.key)
    }

    /// Returns a setting's effective text, falling back to its default.
    pub(crate) fn text(&self, setting: &Setting) -> Option<&str> {
        self.set(setting)
            .map(|value| value.text.as_str())
            .or_else(|| self.layout_default(setting))
            .or(setting.default)
    }

    /// What the setting `store` can mean. It may have the form that an application's driver takes.
    pub(crate) fn store_urls(&self) -> Option<&StoreUrls> {
        let given = self.text(&settings::STORE)?;
        Some(self.store_urls.get_or_init(|| StoreUrls::of(given, Path::new(""))))
    }

    /// The store's URL, for telling its kind. `store::named` returns the one to open.
    pub(crate) fn store_url(&self) -> Option<&str> {
        self.store_urls().map(StoreUrls::first)
    }

    pub(crate) fn origin(&self, setting: &Setting) -> Origin {
        self.set(setting).map_or(Origin::Default, |value| value.origin.clone())
    }

    /// The file that was read, and whether it was named rather than found.
    pub(crate) fn file(&self) -> Option<(&Path, bool)> {
        self.file.as_deref().map(|path| (path, self.file_named))
    }

    /// The file's targets and routes, which may be empty.
    pub(crate) fn routes(&self) -> &RouteTable {
        &self.routes
    }

    /// Returns the configuration for one target, whose own settings override all others.
    pub(crate) fn of_target(&self, target: &TargetEntry) -> Self {
        Self {
            values: self.values.iter().chain(&target.values).cloned().collect(),
            items: self.items.clone(),
            file: self.file.clone(),
            file_named: self.file_named,
            routes: RouteTable::default(),
            unknown_vars: Vec::new(),
            store_urls: self.store_urls.clone(),
        }
    }

    /// Only `values` and the flags. Variables and `sendoff.toml` describe the relay's store, and
    /// must not move an existing host to another schema.
    #[cfg(feature = "script")]
    pub(crate) fn with_file_values(&self, values: &[Value]) -> Self {
        let others = self.values.iter().filter(|value| matches!(value.origin, Origin::Flag(_)));
        Self { values: values.iter().chain(others).cloned().collect(), ..Self::default() }
    }

    /// The value that a setting's environment variable has.
    #[cfg(feature = "script")]
    pub(crate) fn variable(&self, key: &str) -> Option<&Value> {
        let mut values = self.values.iter();
        values.find(|value| value.key == key && matches!(value.origin, Origin::Environment(_)))
    }

    /// `values`, overridden by variables and flags. `sendoff.toml` does not apply.
    #[cfg(feature = "script")]
    pub(crate) fn options_over(&self, values: &[Value]) -> Options {
        let others = self.values.iter().filter(|value| !matches!(value.origin, Origin::File(..)));
        Self { values: values.iter().chain(others).cloned().collect(), ..Self::default() }.options()
    }

    /// Returns the effective values, for drivers and for typed access.
    pub(crate) fn options(&self) -> Options {
        self.values.iter().fold(Options::default(), |options, value| {
            options.set_from(value.key, &value.text, &value.origin.to_string())
        })
    }

    /// A value, or `None` if it is `never`.
    pub(crate) fn unless_never<T>(
        &self,
        setting: &Setting,
        read: impl Fn(&Options, &Setting) -> Result<T>,
    ) -> Result<Option<T>> {
        match self.text(setting) {
            Some("never") | None => Ok(None),
            Some(_) => read(&self.options(), setting).map(Some),
        }
    }

    /// Returns the limits on sent messages.
    ///
    /// # Errors
    /// If a value is out of range.
    pub(crate) fn limits(&self) -> Result<Limits> {
        Ok(Limits {
            body_bytes_max: self.options().bytes(&settings::BODY_BYTES_MAX)?,
            ..Limits::default()
        })
    }

    /// Returns a setting's secrets, or an empty list if it is unset.
    ///
    /// # Errors
    /// If a secret is too short. The error does not quote it.
    pub(crate) fn secrets(&self, setting: &Setting) -> Result<Vec<String>> {
        match self.text(setting) {
            // The setting's own minimum length was checked when it was read.
            Some(_) => self.options().parse(setting, |text| secrets(text, 1)),
            None => Ok(Vec::new()),
        }
    }

    /// Returns the HTTP connection limit and request timeout.
    ///
    /// # Errors
    /// If a value is out of range.
    pub(crate) fn serve_bounds(&self) -> Result<(usize, Duration)> {
        let options = self.options();
        Ok((
            options.count(&settings::SERVE_CONNECTIONS)?,
            options.duration(&settings::SERVE_REQUEST_TIMEOUT)?,
        ))
    }

    fn alerts(&self) -> Result<AlertSettings> {
        Ok(AlertSettings {
            every: self.options().duration(&settings::RELAY_ALERT_EVERY)?,
            age: self.unless_never(&settings::RELAY_ALERT_AGE, Options::duration)?,
            backlog: self.unless_never(&settings::RELAY_ALERT_BACKLOG, Options::count)?,
            held: self.unless_never(&settings::RELAY_ALERT_HELD, Options::count)?,
            quarantined: self.unless_never(&settings::RELAY_ALERT_QUARANTINED, Options::count)?,
        })
    }

    /// Returns the relay's settings.
    ///
    /// # Errors
    /// If a value is out of range or conflicts with another.
    pub(crate) fn relay(&self) -> Result<RelaySettings> {
        let options = self.options();
        let mut settings = RelaySettings {
            lease: options.duration(&settings::RELAY_LEASE)?,
            publish_timeout: options.duration(&settings::RELAY_PUBLISH_TIMEOUT)?,
            poll: options.duration(&settings::RELAY_POLL)?,
            in_flight_max: options.count(&settings::RELAY_IN_FLIGHT)?,
            window_rows: options.count(&settings::RELAY_WINDOW_ROWS)?,
            window_bytes: options.bytes(&settings::RELAY_WINDOW_BYTES)?,
            settle_rows_max: options.count(&settings::RELAY_SETTLE_ROWS)?,
            backoff: Backoff {
                first: options.duration(&settings::RELAY_BACKOFF_FIRST)?,
                max: options.duration(&settings::RELAY_BACKOFF_MAX)?,
            },
            attempts_max: self.unless_never(&settings::RELAY_ATTEMPTS_MAX, Options::count)?,
            hold: options.parse(&settings::RELAY_HOLD, str::parse)?,
            drain: options.duration(&settings::RELAY_DRAIN)?,
            cancel_after: options.duration(&settings::RELAY_CANCEL_AFTER)?,
            alerts: self.alerts()?,
            ..RelaySettings::default()
        };
        settings.check()?;
        settings.overrides = self.overrides(&settings)?;
        self.check_targets(&settings)?;
        Ok(settings)
    }
}

/// Builds the error for an invalid value, without quoting secrets.
fn wrong(value: &Value, why: &str) -> Error {
    let why = crate::redact::without_value(why, &value.text);
    Error::invalid("reading the configuration", format!("{} ({}): {why}", value.key, value.origin))
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn empty() -> Configuration {
        Configuration::default()
    }

    #[test]
    fn the_tables_defaults_are_the_libraries_defaults() {
        // Only the CLI enables alerts by default: an embedding service has its own monitoring.
        let RelaySettings { alerts, .. } = empty().relay().unwrap();
        assert!(alerts.age.is_some() && alerts.quarantined == Some(1));
        let relay = RelaySettings { alerts: AlertSettings::default(), ..empty().relay().unwrap() };
        assert_eq!(relay, RelaySettings::default());
        assert_eq!(empty().limits().unwrap(), Limits::default());
    }

    #[test]
    fn the_last_source_wins_and_keeps_its_origin() {
        let mut configuration = empty();
        for (text, origin) in [
            ("1s", Origin::File("sendoff.toml".into(), 3)),
            ("2s", Origin::Environment("SENDOFF_RELAY_POLL".into())),
        ] {
            configuration.values.push(Value { key: "relay.poll", text: text.into(), origin });
        }
        assert_eq!(configuration.relay().unwrap().poll, Duration::from_secs(2));
        assert_eq!(
            configuration.origin(&settings::RELAY_POLL),
            Origin::Environment("SENDOFF_RELAY_POLL".into())
        );
    }

    #[test]
    fn two_settings_that_do_not_go_together_are_refused() {
        let mut configuration = empty();
        configuration.values.push(Value {
            key: "relay.publish_timeout",
            text: "10s".into(),
            origin: Origin::Flag("publish-timeout"),
        });
        let error = configuration.relay().unwrap_err();
        assert!(error.to_string().contains("shorter than the lease"), "{error}");
    }
}
