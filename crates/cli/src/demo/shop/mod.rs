//! The demo shop: a data directory, a table of orders, and a thread that records each order and its
//! message in one transaction.

pub(crate) mod billing;
pub(crate) mod import;
mod order;
mod reader;
mod sql;
mod upload;
mod writer;

use std::path::{Path, PathBuf};

use sendoff_core::{Error, ErrorKind, Result};

pub(crate) use order::{NewOrder, Order};
pub(crate) use reader::{InOutbox, StateReader, UploadState};
pub(crate) use upload::{
    CALLBACK, DONE, Document, NewUpload, SENT, Treatment, Upload, name, number,
};
pub(crate) use writer::{OrderOutcome, Shop};

use crate::demo::scenario::ScenarioFolder;

/// The source of order messages.
pub(crate) const SOURCE: &str = "shop";
/// The topic of order messages.
pub(crate) const TOPIC: &str = "orders.placed";

/// The directory with the shop's database and delivered messages.
#[derive(Debug, Clone)]
pub(crate) struct DataFolder(PathBuf);

impl DataFolder {
    /// Creates the directory if it is missing. The path is made absolute for display.
    pub(crate) fn make(path: &Path) -> Result<Self> {
        std::fs::create_dir_all(path).and_then(|()| path.canonicalize()).map(Self).map_err(
            |error| {
                Error::new(ErrorKind::Invalid, "creating the data folder")
                    .subject(path.display().to_string())
                    .caused_by(error)
                    .advice("choose a writable folder with --data")
            },
        )
    }

    /// Opens a directory that `sendoff up` has written.
    ///
    /// # Errors
    /// If it has no shop database.
    pub(crate) fn existing(path: &Path) -> Result<Self> {
        let folder = Self(path.to_path_buf());
        if folder.database().is_file() {
            return Ok(folder);
        }
        Err(Error::new(ErrorKind::NotFound, "looking for the data folder")
            .subject(path.display().to_string())
            .detail("there is no shop.db in it")
            .advice("run `sendoff up` first, or give its folder with --data"))
    }

    /// Warns if the deliveries of an earlier demo remain without their orders.
    pub(crate) fn warn_of_missing_database(&self) {
        let has_deliveries = self.delivered().metadata().is_ok_and(|file| file.len() > 0);

        if has_deliveries && !self.database().exists() {
            tracing::warn!(
                folder = %self.0.display(),
                "shop.db is missing, so `sendoff verify` will reject the earlier orders in \
                 delivered.jsonl; delete the whole data folder to start over"
            );
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// The shop's database: orders and outbox.
    pub(crate) fn database(&self) -> PathBuf {
        self.0.join("shop.db")
    }

    /// The file with the bearer token for the barrier routes.
    pub(crate) fn api_token(&self) -> PathBuf {
        self.0.join("api-token")
    }

    /// The file with the secret that signs callback tokens.
    pub(crate) fn callback_secret(&self) -> PathBuf {
        self.0.join("callback-secret")
    }

    /// The directory of the host and its scripts.
    pub(crate) fn scenario(&self) -> ScenarioFolder {
        ScenarioFolder::of(self.0.join("host"))
    }

    /// The file with the simulated partner's read offset in the deliveries.
    pub(crate) fn partner_position(&self) -> PathBuf {
        self.0.join("partner-position")
    }

    /// The relay's target file.
    pub(crate) fn delivered(&self) -> PathBuf {
        self.0.join("delivered.jsonl")
    }
}
