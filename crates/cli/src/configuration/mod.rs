//! The configuration: flags, environment, `sendoff.toml` and defaults, in this order of precedence.
//!
//! [`settings::ALL`] lists every setting; a value keeps where it came from, so that
//! an error and `config show` can say it. What does not belong here: what a setting is used for.

mod environment;
mod file;
mod layout;
mod list;
mod routes;
mod row_locks;
pub(crate) mod settings;
mod value;

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sendoff::backend::{Options, Setting};
use sendoff::relay::{AlertSettings, Backoff, RelaySettings};
use sendoff::{Error, Limits, Result};

#[cfg(feature = "script")]
pub(crate) use file::take_settings;
pub(crate) use list::Item;
pub(crate) use routes::{RouteTable, TargetEntry};
pub(crate) use sendoff::backend::parse_duration;
pub(crate) use sendoff::server::operations::display::duration_text;
use settings::LISTS;
pub(crate) use value::{named_tokens, secrets};

/// The file that is read from the current folder where `--config` names no other.
pub(crate) const FILE_DEFAULT: &str = "sendoff.toml";

/// Where a value came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A flag on the command line, without its dashes.
    Flag(&'static str),
    /// A variable of the environment.
    Environment(String),
    /// A line (from 1) of the configuration file.
    File(PathBuf, usize),
    /// Nobody set it.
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

/// One value that was set: its setting's key, its text and where it came from.
#[derive(Debug, Clone)]
pub(crate) struct Value {
    pub(crate) key: &'static str,
    pub(crate) text: String,
    pub(crate) origin: Origin,
}

/// The configuration of one run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Configuration {
    /// What was set, later ones winning.
    values: Vec<Value>,
    /// Tables of lists, in the file's order.
    items: Vec<Item>,
    /// The file that was named or found.
    file: Option<PathBuf>,
    /// Whether `--config` (or `SENDOFF_CONFIG`) named it.
    file_named: bool,
    /// The file's targets and routes.
    routes: RouteTable,
    /// Variables that look like ours and are not.
    pub(crate) strays: Vec<String>,
}

impl Configuration {
    /// Reads every source. `named` is the file that `--config` names.
    ///
    /// # Errors
    /// A file that was named and cannot be read, that is no TOML, or that has a key that is not a
    /// setting; a value that is not of its setting's kind, wherever it came from.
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
        let strays = environment.strays;
        let configuration = Self { values, items, file, file_named, routes, strays };
        configuration.check()?;
        Ok(configuration)
    }

    /// Every value that was set has to be of its setting's kind, also where another one wins over
    /// it: a mistake is told while somebody looks at it.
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

    /// The winning value of a setting, where somebody set it.
    pub(crate) fn set(&self, setting: &Setting) -> Option<&Value> {
        self.values.iter().rev().find(|value| value.key == setting.key)
    }

    /// The text of a setting: the winning value's, else the default.
    pub(crate) fn text(&self, setting: &Setting) -> Option<&str> {
        self.set(setting)
            .map(|value| value.text.as_str())
            .or_else(|| self.layout_default(setting))
            .or(setting.default)
    }

    /// Where a setting's value came from.
    pub(crate) fn origin(&self, setting: &Setting) -> Origin {
        self.set(setting).map_or(Origin::Default, |value| value.origin.clone())
    }

    /// The file that was read, and whether it was named rather than found.
    pub(crate) fn file(&self) -> Option<(&Path, bool)> {
        self.file.as_deref().map(|path| (path, self.file_named))
    }

    /// The file's targets and routes; none where it has none.
    pub(crate) fn routes(&self) -> &RouteTable {
        &self.routes
    }

    /// The configuration as one target of the file sees it: its own settings win over all others.
    pub(crate) fn of_target(&self, target: &TargetEntry) -> Self {
        Self {
            values: self.values.iter().chain(&target.values).cloned().collect(),
            items: self.items.clone(),
            file: self.file.clone(),
            file_named: self.file_named,
            routes: RouteTable::default(),
            strays: Vec::new(),
        }
    }

    /// Only `values` and the flags. Variables and `sendoff.toml` describe the relay's store, and
    /// must not move an existing host to another schema.
    #[cfg(feature = "script")]
    pub(crate) fn with_file_values(&self, values: &[Value]) -> Self {
        let others = self.values.iter().filter(|value| matches!(value.origin, Origin::Flag(_)));
        Self { values: values.iter().chain(others).cloned().collect(), ..Self::default() }
    }

    /// `values`, overridden by variables and flags. `sendoff.toml` does not apply.
    #[cfg(feature = "script")]
    pub(crate) fn options_over(&self, values: &[Value]) -> Options {
        let others = self.values.iter().filter(|value| !matches!(value.origin, Origin::File(..)));
        Self { values: values.iter().chain(others).cloned().collect(), ..Self::default() }.options()
    }

    /// The winning values, for drivers and for typed reading.
    pub(crate) fn options(&self) -> Options {
        self.values.iter().fold(Options::default(), |options, value| {
            options.set_from(value.key, &value.text, &value.origin.to_string())
        })
    }

    /// A value, or `None` if it is `never`.
    fn unless_never<T>(
        &self,
        setting: &Setting,
        read: impl Fn(&Options, &Setting) -> Result<T>,
    ) -> Result<Option<T>> {
        match self.text(setting) {
            Some("never") | None => Ok(None),
            Some(_) => read(&self.options(), setting).map(Some),
        }
    }

    /// The limits of what may be sent.
    ///
    /// # Errors
    /// A value that is out of range.
    pub(crate) fn limits(&self) -> Result<Limits> {
        Ok(Limits {
            body_bytes_max: self.options().bytes(&settings::BODY_BYTES_MAX)?,
            ..Limits::default()
        })
    }

    /// A setting's secrets, where somebody set them.
    ///
    /// # Errors
    /// One is too short. It is not quoted.
    pub(crate) fn secrets(&self, setting: &Setting) -> Result<Vec<String>> {
        match self.text(setting) {
            // The setting's own minimum length was checked when it was read.
            Some(_) => self.options().parse(setting, |text| secrets(text, 1)),
            None => Ok(Vec::new()),
        }
    }

    /// The most connections that HTTP has at once, and how long one request may take.
    ///
    /// # Errors
    /// A value that is out of range.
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

    /// The relay's settings, checked against each other.
    ///
    /// # Errors
    /// A value that is out of range, by itself or beside another.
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

/// The error for a value that is not of its setting's kind. A secret is not quoted.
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
        // Whoever embeds the relay has a monitoring of his own; the program's log is all there is.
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
