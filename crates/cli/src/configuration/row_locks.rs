//! Reads the settings of row-lock mode, and rejects those that do not apply to it.

use sendoff_core::backend::{Options, Setting};
use sendoff_core::relay::{Hold, RowLockSettings};
use sendoff_core::{Error, Result};
use sendoff_stores::Layout;

use super::layout::NO_LAYOUT;
use super::routes::POLICY;
use super::{Configuration, settings, wrong};

/// Settings that only a relay with lanes has, except that layouts also have `hold`.
const OF_LANES: [Setting; 7] = [
    settings::RELAY_LEASE,
    settings::RELAY_IN_FLIGHT,
    settings::RELAY_WINDOW_ROWS,
    settings::RELAY_SETTLE_ROWS,
    settings::RELAY_BACKOFF_FIRST,
    settings::RELAY_BACKOFF_MAX,
    settings::RELAY_HOLD,
];

impl Configuration {
    fn has_layout(&self) -> bool {
        self.set(&settings::LAYOUT_NAME).is_some_and(|name| name.text != NO_LAYOUT)
            && !self.is_wal()
    }

    /// The setting's default, if a layout changes it.
    pub(super) fn layout_default(&self, setting: &Setting) -> Option<&'static str> {
        const _: () = assert!(Layout::DEFAULT_BATCH == 1000);
        let defaults = [(settings::RELAY_BATCH.key, "1000"), (settings::RELAY_HOLD.key, "all")];
        let (_, text) = defaults.into_iter().find(|(key, _)| *key == setting.key)?;
        self.has_layout().then_some(text)
    }

    /// Returns the hold policy for row-lock mode.
    ///
    /// # Errors
    /// If it is set to `none`.
    pub(crate) fn row_lock_hold(&self) -> Result<Hold> {
        match self.set(&settings::RELAY_HOLD) {
            Some(hold) if hold.text == "key" => Ok(Hold::Key),
            Some(hold) if hold.text != "all" => {
                Err(wrong(hold, "a layout supports `all` and `key`"))
            }
            _ => Ok(Hold::All),
        }
    }

    /// Returns the row-lock settings if that mode or a layout is configured.
    ///
    /// # Errors
    /// If a value is out of range, conflicts with another, or applies only to the other mode.
    pub(crate) fn row_locks(&self) -> Result<Option<RowLockSettings>> {
        let of_layout = self.has_layout();
        if let (true, Some(mode)) = (of_layout, self.set(&settings::RELAY_MODE))
            && mode.text == "lanes"
        {
            return Err(wrong(
                mode,
                "an external table has no lanes; it is relayed with row locks",
            ));
        }
        if !of_layout && self.text(&settings::RELAY_MODE) != Some("row-locks") {
            if let Some(batch) = self.set(&settings::RELAY_BATCH) {
                return Err(wrong(batch, "it requires `relay.mode = \"row-locks\"`"));
            }
            return Ok(None);
        }
        let of_lanes: Vec<String> = OF_LANES
            .iter()
            .filter(|setting| !of_layout || setting.key != settings::RELAY_HOLD.key)
            .filter_map(|setting| self.set(setting))
            .map(|value| format!("{} ({})", value.key, value.origin))
            .collect();
        if !of_lanes.is_empty() {
            let names = of_lanes.join(", ");
            let only = format!(
                "{names}: only `relay.mode = \"lanes\"` supports this, but the relay uses row locks"
            );
            return Err(Error::invalid("reading the configuration", only)
                .advice("remove it; failed messages are retried after relay.poll"));
        }
        if self.items("relay.override").next().is_some() {
            return Err(Error::invalid(
                "reading the configuration",
                "relay.override requires `relay.mode = \"lanes\"`",
            ));
        }
        let mut of_targets = self.routes().targets.iter().flat_map(|target| &target.values);
        let of_target = of_targets.find(|value| POLICY.iter().any(|own| own.key == value.key));
        if let (Some(value), None) = (of_target, self.set(&settings::TO)) {
            return Err(wrong(value, "a per-target value requires `relay.mode = \"lanes\"`"));
        }
        self.row_lock_hold()?;
        let options = self.options();
        let settings = RowLockSettings {
            batch: match self.set(&settings::RELAY_BATCH) {
                None if of_layout => Layout::DEFAULT_BATCH,
                _ => options.count(&settings::RELAY_BATCH)?,
            },
            batch_bytes: options.bytes(&settings::RELAY_WINDOW_BYTES)?,
            publish_timeout: options.duration(&settings::RELAY_PUBLISH_TIMEOUT)?,
            poll: options.duration(&settings::RELAY_POLL)?,
            attempts_max: self.unless_never(&settings::RELAY_ATTEMPTS_MAX, Options::count)?,
            drain: options.duration(&settings::RELAY_DRAIN)?,
            cancel_after: options.duration(&settings::RELAY_CANCEL_AFTER)?,
            alerts: self.alerts()?,
        };
        settings.check()?;
        Ok(Some(settings))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::empty;
    use super::super::{Origin, TargetEntry, Value};
    use sendoff_core::relay::{AlertSettings, RowLockSettings};

    #[test]
    fn the_tables_defaults_are_the_libraries_defaults() {
        assert_eq!(empty().row_locks().unwrap(), None);
        let mut configuration = empty();
        let (text, origin) = ("row-locks".to_owned(), Origin::Flag("mode"));
        configuration.values.push(Value { key: "relay.mode", text, origin });
        let settings = configuration.row_locks().unwrap().unwrap();
        assert_eq!(settings.alerts, empty().relay().unwrap().alerts);
        let settings = RowLockSettings { alerts: AlertSettings::default(), ..settings };
        assert_eq!(settings, RowLockSettings::default());
    }

    #[test]
    fn every_setting_that_only_lanes_have_is_refused_and_named() {
        let mut configuration = empty();
        for (key, text, origin) in [
            ("relay.mode", "row-locks", Origin::Flag("mode")),
            ("relay.lease", "5s", Origin::Flag("lease")),
            ("relay.in_flight", "9", Origin::File("sendoff.toml".into(), 3)),
        ] {
            configuration.values.push(Value { key, text: text.to_owned(), origin });
        }
        let error = configuration.row_locks().unwrap_err().to_string();
        assert!(error.contains("--lease") && error.contains("sendoff.toml:3"), "{error}");
    }

    #[test]
    fn publish_timeout_is_not_bounded_by_a_lease() {
        let mut configuration = empty();
        for (key, text) in [("relay.mode", "row-locks"), ("relay.publish_timeout", "30s")] {
            let (text, origin) = (text.to_owned(), Origin::Flag("x"));
            configuration.values.push(Value { key, text, origin });
        }
        let settings = configuration.row_locks().unwrap().unwrap();
        assert_eq!(settings.publish_timeout, std::time::Duration::from_secs(30));
    }

    #[test]
    fn a_setting_of_the_other_mode_is_refused() {
        let mut configuration = empty();
        let (text, origin) = ("5".to_owned(), Origin::Flag("batch"));
        configuration.values.push(Value { key: "relay.batch", text, origin });
        let error = configuration.row_locks().unwrap_err().to_string();
        assert!(error.contains("row-locks") && error.contains("--batch"), "{error}");
    }

    #[test]
    fn a_policy_of_one_target_is_refused_where_its_target_is_used() {
        let mut configuration = empty();
        let value = |key, text: &str, origin| Value { key, text: text.to_owned(), origin };
        configuration.values.push(value("relay.mode", "row-locks", Origin::Flag("mode")));
        let line = Origin::File("sendoff.toml".into(), 7);
        configuration.routes.targets.push(TargetEntry {
            name: "mail".to_owned(),
            values: vec![value("relay.hold", "none", line.clone())],
            origin: line,
        });
        let error = configuration.row_locks().unwrap_err().to_string();
        assert!(error.contains("lanes") && error.contains("sendoff.toml:7"), "{error}");
        configuration.values.push(value("to", "stdout:", Origin::Flag("to")));
        assert!(configuration.row_locks().unwrap().is_some(), "no route is used beside --to");
    }

    #[test]
    fn hold_setting_cannot_contradict_row_locks() {
        for hold in ["all", "key", "none"] {
            let mut configuration = empty();
            for (key, text, origin) in [
                ("relay.mode", "row-locks", Origin::Flag("mode")),
                ("relay.hold", hold, Origin::Flag("hold")),
            ] {
                configuration.values.push(Value { key, text: text.to_owned(), origin });
            }
            let error = configuration.row_locks().unwrap_err().to_string();
            assert!(error.contains("lanes") && error.contains("--hold"), "{error}");
        }
    }
}
