//! The traits that a store implements to be opened by URL.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::backend::{Driver, Options, Setting, SettingKind as Kind, Store};
use sendoff_core::barrier::KeySource;
use sendoff_core::store::{ClaimStore, Doctor, ExternalRow, ReadRow};
use sendoff_core::{Error, Result};

use crate::printed::PRINTING;
use crate::{HiddenRows, Layout, TableAdmin, TableDescription, TablePreview};

/// The operation named in errors about a store's URL.
pub(crate) const READING_URL: &str = "reading the store's URL";

pub(crate) const HORIZON: Setting = Setting::new("horizon", Kind::Duration)
    .default("24h")
    .help("How long a message's source and id are remembered, to reject duplicates");

/// A [`Driver`] that opens stores. Register it with [`store_drivers`](crate::store_drivers).
pub trait StoreDriver: Driver<Output = Store> {
    /// Validates a URL. Opens nothing.
    ///
    /// # Errors
    /// If the URL is malformed.
    fn check(&self, url: &str) -> Result<()>;

    /// Opens an external table in this database.
    ///
    /// # Errors
    /// As for [`Driver::open`]. The default implementation rejects external tables.
    fn open_table(
        &self,
        url: &str,
        options: &Options,
        layout: &Layout,
        rows: Box<dyn ReadRow>,
    ) -> Result<Arc<dyn ExternalTable>> {
        let _ = (url, options, layout, rows);
        Err(Error::invalid("opening the store", "this store does not support external tables"))
    }

    /// Returns the SQL of each schema version after `from`, for another tool to apply in order.
    /// Opens nothing.
    ///
    /// Every statement is followed by the line `-- end of statement`.
    ///
    /// # Errors
    /// If there is no version `from`, or a setting is invalid. The default implementation fails.
    fn migration_sql(&self, options: &Options, from: u32) -> Result<Vec<String>> {
        let _ = (options, from);
        Err(Error::invalid(PRINTING, "this store has no SQL schema")
            .advice("migrate without --print"))
    }
}

/// An outbox table that another program defines, described by a [`Layout`].
#[async_trait]
pub trait ExternalTable: ClaimStore + Doctor + TableAdmin {
    /// Checks the layout against the database.
    ///
    /// # Errors
    /// If the table or a column is missing or has the wrong type.
    async fn check_table(&self) -> Result<()>;

    /// Checks that relaying the table would neither lose nor reorder messages. Claims fail otherwise.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] names each cause, and the setting that cures it.
    async fn check_relaying(&self) -> Result<()> {
        Ok(())
    }

    /// Creates the table if it does not exist.
    ///
    /// # Errors
    /// If the layout has no table definition, or the database fails.
    async fn create_table(&self) -> Result<()>;

    /// Drops the table.
    ///
    /// # Errors
    /// If it holds unpublished messages, or the database fails.
    async fn drop_table(&self) -> Result<()>;

    /// Reads the next due rows as a relay would, without locking or changing them.
    ///
    /// # Errors
    /// As for [`Self::check_table`]. The default implementation fails.
    async fn preview(&self, rows_max: u32) -> Result<TablePreview> {
        let _ = rows_max;
        Err(not_readable())
    }

    /// Searches for rows that are neither pending, published nor quarantined. It starts no more
    /// queries after `time_max`; given the `previous` result, it continues where that search ended.
    ///
    /// # Errors
    /// As for [`Self::check_table`]. The default implementation reads no rows.
    async fn hidden_rows(
        &self,
        previous: Option<&HiddenRows>,
        time_max: Duration,
    ) -> Result<HiddenRows> {
        let _ = (previous, time_max);
        Ok(HiddenRows::default())
    }

    /// Reads the table's definition, whether or not the layout fits it.
    ///
    /// # Errors
    /// If the database fails. The default implementation fails.
    async fn describe_table(&self) -> Result<TableDescription> {
        Err(not_readable())
    }

    /// Runs one query in the database's own dialect. On PostgreSQL, cast values other than
    /// integers and bytes to text.
    ///
    /// # Errors
    /// If the database fails. The default implementation fails.
    async fn select(&self, sql: &str) -> Result<Vec<ExternalRow>> {
        let _ = sql;
        Err(not_readable())
    }
}

fn not_readable() -> Error {
    Error::invalid("reading an external table", "this store does not support it")
}

/// Settings chosen by the program rather than its user. Attach it with [`Options::with_extension`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct StoreContext {
    /// Whether to create a missing database file.
    pub create: bool,
    /// The database file, if the program has resolved it. It replaces the path in the URL.
    pub file: Option<PathBuf>,
    /// Where barrier probes list keys.
    pub key_source: Option<Arc<dyn KeySource>>,
    /// Where a PostgreSQL or MySQL store gets a new login when it cannot connect.
    pub login_source: Option<Arc<dyn LoginSource>>,
}

/// A connection string whose user and password may be rotated, such as that of an application's pool.
#[async_trait]
pub trait LoginSource: std::fmt::Debug + Send + Sync {
    /// The string at the time that the store is opened. A store with another login ignores this source.
    fn first_url(&self) -> &str;

    /// The string now, if it is known. The store asks after each failed connection, and waits for the answer.
    async fn current_url(&self) -> Option<String>;
}

impl StoreContext {
    /// Returns the context attached to `options`, or the default.
    #[must_use]
    pub fn of(options: &Options) -> Self {
        options.extension().cloned().unwrap_or_default()
    }
}
