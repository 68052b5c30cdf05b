//! Translates a connector's options into Sendoff's settings.
//!
//! Each step removes the options that it translates. What is left must be known to be harmless.

mod connections;
mod draft;
mod leftovers;
mod properties;
mod records;

pub use draft::{Import, Unsupported};
pub use properties::Properties;

use draft::Draft;

/// Translates a connector. The worker's options supply the brokers and the default converters.
///
/// # Errors
/// Every option that is missing, unknown or cannot be honoured.
pub fn import(connector: Properties, worker: Properties) -> Result<Import, Vec<Unsupported>> {
    let mut draft = Draft::new(connector, worker);
    let class = draft.take("connector.class").unwrap_or_default();
    if !matches!(
        class.trim_start_matches("io.debezium.connector.postgresql."),
        "PostgresConnector" | "Postgres"
    ) {
        draft.refuse("connector.class", "must be Debezium's PostgresConnector");
        return draft.finish();
    }
    connections::database(&mut draft);
    connections::kafka(&mut draft);
    connections::slot(&mut draft);
    records::translate(&mut draft);
    leftovers::check(&mut draft);
    draft.finish()
}
