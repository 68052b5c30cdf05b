//! Arrays of tables in the configuration file, and the per-topic and per-target policy overrides.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::relay::{Backoff, Override, PolicyChange, RelaySettings};

use super::parse_duration;
use super::{Configuration, Origin, TargetEntry, Value, settings, wrong};

/// One entry of an array of tables.
#[derive(Debug, Clone)]
pub(crate) struct Item {
    /// The array's key.
    pub(crate) list: &'static str,
    /// Where the entry starts.
    pub(crate) origin: Origin,
    /// Its values, under fully qualified keys.
    pub(crate) values: Vec<Value>,
}

fn parsed<T>(
    values: &[Value],
    key: &str,
    parse: impl Fn(&str) -> std::result::Result<T, String>,
) -> Result<Option<T>> {
    let value = values.iter().find(|value| value.key == key);
    value.map(|value| parse(&value.text).map_err(|why| wrong(value, &why))).transpose()
}

impl Configuration {
    /// Returns the entries of an array, in file order.
    pub(crate) fn items(&self, list: &str) -> impl Iterator<Item = &Item> {
        self.items.iter().filter(move |item| item.list == list)
    }

    /// Returns the relay's overrides, each validated against its other settings.
    pub(super) fn overrides(&self, settings: &RelaySettings) -> Result<Vec<Override>> {
        let mut overrides = Vec::new();
        for item in self.items("relay.override") {
            let one = override_of(item, &settings.backoff)?;
            let alone = RelaySettings { overrides: vec![one.clone()], ..settings.clone() };
            alone.check().map_err(|error| error.advice(format!("it is set at {}", item.origin)))?;
            overrides.push(one);
        }
        Ok(overrides)
    }

    /// Returns a target's policy overrides.
    ///
    /// # Errors
    /// If a value is out of range.
    pub(crate) fn policy_of(&self, target: &TargetEntry) -> Result<PolicyChange> {
        let options = self.options();
        let backoff = Backoff {
            first: options.duration(&settings::RELAY_BACKOFF_FIRST)?,
            max: options.duration(&settings::RELAY_BACKOFF_MAX)?,
        };
        change_of(&target.values, "relay", &backoff)
    }

    /// Validates each target's policy overrides against the relay's settings.
    pub(super) fn check_targets(&self, settings: &RelaySettings) -> Result<()> {
        for target in &self.routes.targets {
            let change = self.policy_of(target)?;
            change.check(&settings.policy(), settings.lease).map_err(|error| {
                error
                    .subject(format!("the target {}", target.name))
                    .advice(format!("it is set at {}", target.origin))
            })?;
        }
        Ok(())
    }
}

fn override_of(item: &Item, backoff: &Backoff) -> Result<Override> {
    let text = |error: sendoff_core::Error| error.to_string();
    let topics =
        parsed(&item.values, "relay.override.topics", |topics| topics.parse().map_err(text))?;
    let Some(topics) = topics else {
        let nothing = Value {
            key: "relay.override.topics",
            text: String::new(),
            origin: item.origin.clone(),
        };
        return Err(wrong(&nothing, "it is missing; write a topic or a pattern of topics"));
    };
    Ok(Override::new(topics, change_of(&item.values, "relay.override", backoff)?))
}

/// Reads the failure policy under `prefix`. A backoff bound that is not set comes from `backoff`.
fn change_of(values: &[Value], prefix: &str, backoff: &Backoff) -> Result<PolicyChange> {
    let key = |name: &str| format!("{prefix}.{name}");
    let first = parsed(values, &key("backoff_first"), parse_duration)?;
    let max = parsed(values, &key("backoff_max"), parse_duration)?;
    let attempts = |text: &str| match text {
        "never" => Ok(None),
        text => text.parse().map(Some).map_err(|_| format!("`{text}` is not a number in range")),
    };
    let hold = |text: &str| text.parse().map_err(|error: sendoff_core::Error| error.to_string());
    Ok(PolicyChange {
        hold: parsed(values, &key("hold"), hold)?,
        backoff: first.or(max).map(|_: Duration| Backoff {
            first: first.unwrap_or(backoff.first),
            max: max.unwrap_or(backoff.max),
        }),
        attempts_max: parsed(values, &key("attempts_max"), attempts)?,
        publish_timeout: parsed(values, &key("publish_timeout"), parse_duration)?,
    })
}
