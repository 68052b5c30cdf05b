//! Opens an external table from the store's URL and a layout.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::Error;
use sendoff_core::store::{MessageRows, ReadRow};
use sendoff_formats::babelqueue::outbox::EnvelopeRows;
use sendoff_formats::event::EventRows;
use sendoff_stores::HiddenRows;
use sendoff_stores::{ExternalTable, Layout, store_drivers};

use crate::configuration::{Configuration, settings};
use crate::exit::Failure;
use crate::redact::masked;
use crate::store;

/// The reader for a layout's rows.
pub(crate) fn rows(
    configuration: &Configuration,
    layout: &Layout,
) -> Result<Box<dyn ReadRow>, Error> {
    if let Some(router) = configuration.event_router()? {
        return Ok(Box::new(router));
    }

    let source = configuration.set(&settings::SOURCE).map_or(layout.name(), |value| &value.text);
    Ok(match layout.name() {
        "messaging" => Box::new(EventRows),
        "babelqueue" => Box::new(EnvelopeRows::of_source(source)),
        _ => Box::new(MessageRows::of_source(source)),
    })
}

/// A source for an imported table, which no table of another database has.
pub(crate) fn new_source(table: &str) -> String {
    let is_plain = |c: &char| c.is_ascii_alphanumeric() || *c == '_';
    let name: String = table.chars().filter(is_plain).take(40).collect();

    format!("{name}-{:012x}", fastrand::u64(..1 << 48))
}

/// An open external table.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) backend: Arc<dyn ExternalTable>,
    /// The URL, without a password, and the table.
    pub(crate) shown: String,
    pub(crate) layout: Layout,
}

impl Table {
    /// Opens a layout's table in the configured store. A missing file is created only with `create`.
    ///
    /// # Errors
    /// If no store is configured, its URL is malformed, or its file does not exist.
    pub(crate) fn open(
        configuration: &Configuration,
        layout: Layout,
        create: bool,
    ) -> Result<Self, Failure> {
        let url = store::named(configuration)?;
        if store::driver_flags(configuration).iter().any(|(_, flag)| *flag == "schema") {
            return Err(Error::invalid(
                store::OPERATION,
                "--schema does not apply to an external table",
            )
            .advice("qualify `table` in [layout], or put the schema on the search path")
            .into());
        }
        let rows = rows(configuration, &layout)?;
        let options = configuration.options().with_extension(store::context(create));
        let driver = store_drivers().driver(url)?;
        let backend =
            driver.open_table(url, &options, &layout, rows).map_err(store::open_failure)?;
        Ok(Self { backend, shown: format!("{} ({})", masked(url), layout.table()), layout })
    }

    /// Searches for hidden rows for up to a second.
    pub(crate) async fn hidden_rows(&self) -> Result<HiddenRows, Error> {
        self.backend.hidden_rows(None, Duration::from_secs(1)).await
    }

    /// Rejects `attempts_max` if the table has no column to record quarantine.
    pub(crate) fn check_attempts(&self, attempts_max: Option<u32>) -> Result<(), Error> {
        if attempts_max.is_none() || self.backend.can_quarantine() {
            return Ok(());
        }
        let detail = "relay.attempts_max (--attempts-max) is set, but the table has no column to mark a row as quarantined";
        Err(Error::invalid("building the relay", detail).subject(self.shown.as_str()).advice(
            "name such a column in [layout], as `quarantine_reason`, or remove the setting",
        ))
    }
}
