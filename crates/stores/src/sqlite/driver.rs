//! Opens `sqlite:` URLs.

use std::path::PathBuf;
use std::sync::Arc;

use sendoff_core::backend::{Driver, Options, Setting, SettingKind as Kind, Store};
use sendoff_core::store::ReadRow;
use sendoff_core::{Error, Result};

use super::{SqliteEngine, SqliteOptions, SqliteStore, Synchronous};
use crate::Layout;
use crate::driver::{ExternalTable, HORIZON, READING_URL, StoreContext, StoreDriver};

const SYNCHRONOUS: Setting = Setting::new("sqlite.synchronous", Kind::Word(&["full", "normal"]))
    .default("full")
    .help("Durability of commits; `normal` is faster but a power cut can lose the last ones");

#[derive(Debug)]
pub(crate) struct SqliteDriver;

impl Driver for SqliteDriver {
    type Output = Store;

    fn example(&self) -> &'static str {
        "sqlite:shop.db"
    }

    fn settings(&self) -> &'static [Setting] {
        &[HORIZON, SYNCHRONOUS]
    }

    fn open(&self, url: &str, options: &Options) -> Result<Store> {
        let path = file_of(url, options)?;
        let mut store = SqliteStore::open(&path, SqliteOptions::from_options(options)?)?;
        if let Some(keys) = StoreContext::of(options).key_source {
            store = store.with_key_source(keys);
        }
        Ok(Arc::new(store).into_store())
    }
}

impl SqliteStore {
    /// The store with all its capabilities, as a [`Worker`](sendoff_core::Worker) takes it.
    #[must_use]
    pub fn into_store(self: Arc<Self>) -> Store {
        Store::full(self.clone()).with_deliveries(self.deliveries.clone()).with_items(self)
    }
}

impl StoreDriver for SqliteDriver {
    fn check(&self, url: &str) -> Result<()> {
        path_of(url).map(drop)
    }

    fn migration_sql(&self, _: &Options, from: u32) -> Result<Vec<String>> {
        super::printed::migrations(from)
    }

    fn open_table(
        &self,
        url: &str,
        options: &Options,
        layout: &Layout,
        rows: Box<dyn ReadRow>,
    ) -> Result<Arc<dyn ExternalTable>> {
        let path = file_of(url, options)?;
        let options = SqliteOptions::from_options(options)?;
        Ok(Arc::new(SqliteEngine::of_layout(&path, options, layout, rows)?))
    }
}

impl SqliteOptions {
    /// Reads the `sqlite.*` settings and `horizon`.
    ///
    /// # Errors
    /// If a value cannot be parsed.
    pub fn from_options(options: &Options) -> Result<Self> {
        Ok(Self {
            horizon: options.duration(&HORIZON)?,
            create: StoreContext::of(options).create,
            synchronous: match options.text(&SYNCHRONOUS) {
                Some("normal") => Synchronous::Normal,
                _ => Synchronous::Full,
            },
            ..Self::default()
        })
    }
}

fn file_of(url: &str, options: &Options) -> Result<PathBuf> {
    StoreContext::of(options).file.map_or_else(|| path_of(url).map(PathBuf::from), Ok)
}

/// The path in a URL, taken literally: nothing is decoded.
fn path_of(url: &str) -> Result<&str> {
    let refuse = |detail: &str| {
        Err(Error::invalid(READING_URL, detail)
            .advice("write sqlite:shop.db or sqlite:/data/shop.db"))
    };
    let rest = url.split_once(':').map_or("", |(_, rest)| rest);
    let path = match rest.strip_prefix("//") {
        // `sqlite://shop.db/x` would have a host; some tools read it as a relative path.
        Some(path) if !path.starts_with('/') => {
            return refuse("an absolute path must follow the two slashes");
        }
        Some(path) => path,
        None => rest,
    };
    if path.is_empty() || path.ends_with('/') {
        return refuse("it names no file");
    }
    if path.starts_with(":memory:") {
        return refuse("an in-memory database would be lost when this process exits");
    }
    if path.contains(['?', '#', '\0']) {
        return refuse("it takes no parameters, only a path");
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declared_defaults_equal_the_typed_defaults() {
        assert_eq!(
            SqliteOptions::from_options(&Options::default()).unwrap(),
            SqliteOptions::default()
        );
    }

    #[test]
    fn sqlite_takes_relative_and_absolute_paths() {
        for (url, path) in [
            ("sqlite:shop.db", "shop.db"),
            ("sqlite:./a/shop.db", "./a/shop.db"),
            ("sqlite:/data/shop.db", "/data/shop.db"),
            ("sqlite:///data/shop.db", "/data/shop.db"),
            ("sqlite:a b%20.db", "a b%20.db"),
        ] {
            assert_eq!(path_of(url).unwrap(), path);
        }
    }
}
