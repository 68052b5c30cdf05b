//! Replaces a configuration's layout, so that `sendoff import table` can try one.

use sendoff_core::{Error, Result};

use super::{Configuration, Origin, Value, settings};

impl Configuration {
    /// Returns this configuration with only these `[layout]` settings, for a polling relay.
    ///
    /// # Errors
    /// If a name is not a setting, or a value is invalid.
    pub(crate) fn with_layout<'a>(
        &self,
        layout: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self> {
        let replaced = ["layout.", "debezium.", "wal.", "relay."];
        let mut proposed = self.clone();
        proposed.values.retain(|value| !replaced.iter().any(|table| value.key.starts_with(table)));
        for (name, text) in layout {
            let setting = settings::find(&format!("layout.{name}")).ok_or_else(|| {
                let names = settings::ALL.iter().filter_map(|one| one.key.strip_prefix("layout."));
                Error::invalid("reading --set", format!("`{name}` is not a setting of [layout]"))
                    .advice(format!("its settings are {}", names.collect::<Vec<_>>().join(", ")))
            })?;
            let (key, text) = (setting.key, text.to_owned());
            proposed.values.push(Value { key, text, origin: Origin::Flag("set") });
        }
        proposed.check()?;
        Ok(proposed)
    }

    /// Returns this configuration with a `source`, which it must not have yet.
    pub(crate) fn with_source(&self, source: String) -> Self {
        let mut proposed = self.clone();

        let key = settings::SOURCE.key;
        proposed.values.push(Value { key, text: source, origin: Origin::Flag("source") });
        proposed
    }
}
