//! Sendoff's stores, one module per database.
//!
//! [`Engine`] relays an external table with your own SQL, [`Layout`] with generated SQL.

#![cfg_attr(
    not(any(feature = "postgres", feature = "sqlite")),
    allow(
        dead_code,
        unused_imports,
        unused_macros,
        reason = "only the SQL stores use the shared SQL code"
    )
)]

#[cfg(any(feature = "mysql", feature = "postgres"))]
mod connections;
mod driver;
#[cfg(feature = "dynamodb")]
pub mod dynamodb;
mod external;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
mod key_expiry;
#[cfg(feature = "mysql")]
pub mod mysql;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod password;
#[cfg(feature = "postgres")]
pub mod postgres;
mod printed;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod race;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod rotation;
#[cfg_attr(
    not(any(feature = "mysql", feature = "sqlite")),
    allow(dead_code, reason = "PostgreSQL only compares")
)]
mod schema;
mod seen;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod server_checks;
mod sql;
#[cfg(feature = "sqlite")]
pub mod sqlite;
mod stall;
mod sweep;
#[cfg(test)]
#[cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
mod tests;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod tls;
mod translate;

use sendoff_core::backend::Registry;
use sendoff_core::register_driver;

pub use driver::{ExternalTable, LoginSource, StoreContext, StoreDriver};
pub use external::admin::{TableAdmin, TableId, TableQuery, TableRow};
pub use external::catalog::{ColumnDescription, IndexDescription, TableDescription, ValueKind};
pub use external::emit::{EmitError, Emitting};
pub use external::engine::Engine;
pub use external::envelopes::{EnvelopeSql, EnvelopeTransaction, EnvelopeValue, EnvelopesIn};
pub use external::hidden::{HiddenCause, HiddenRows};
pub use external::layout::{Layout, Mapping, Rules, Sharing, StatusWords};
pub use external::preview::{PreviewRow, TablePreview};
pub use external::time::TimeFormat;
pub use seen::TimedClaim;
pub use translate::{resolve_url, translate_url};

/// The built-in store drivers. Add your own with [`Registry::register`].
#[must_use]
pub fn store_drivers() -> Registry<dyn StoreDriver> {
    let mut all = Registry::<dyn StoreDriver>::new(driver::READING_URL);
    register_driver!(all, "postgres", ["postgres", "postgresql"], postgres::PostgresDriver);
    register_driver!(all, "mysql", ["mysql", "mariadb"], mysql::MySqlDriver);
    register_driver!(all, "sqlite", ["sqlite"], sqlite::SqliteDriver);
    register_driver!(all, "dynamodb", ["dynamodb"], dynamodb::DynamoDbDriver);
    all
}
