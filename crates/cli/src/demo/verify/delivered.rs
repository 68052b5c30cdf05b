//! Reads the deliveries file line by line.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sendoff_core::{Error, ErrorKind, Result};
use serde::Deserialize;

/// One line of the file.
#[derive(Debug, Deserialize)]
pub(super) struct Delivery {
    pub(super) id: String,
    pub(super) source: String,
    #[serde(default)]
    pub(super) topic: String,
    pub(super) key: Option<String>,
    #[serde(default)]
    body: Option<String>,
    #[serde(default)]
    body_base64: Option<String>,
}

impl Delivery {
    /// Returns the body, or `None` if it is missing or undecodable.
    pub(super) fn body(&self) -> Option<Vec<u8>> {
        match (&self.body, &self.body_base64) {
            (Some(text), None) => Some(text.clone().into_bytes()),
            (None, Some(text)) => STANDARD.decode(text).ok(),
            _ => None,
        }
    }
}

/// The parts of the file that are not deliveries.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Leftovers {
    /// Lines that do not parse.
    pub(super) unreadable: u64,
    /// Bytes after the last line feed, left by a kill during a write.
    pub(super) torn_bytes: u64,
}

/// Passes every complete line to `each`. A missing file counts as empty.
pub(super) fn read(path: &Path, mut each: impl FnMut(&Delivery)) -> Result<Leftovers> {
    let failed = |error| {
        Error::new(ErrorKind::Unexpected, "reading the deliveries")
            .subject(path.display().to_string())
            .caused_by(error)
    };
    let mut leftovers = Leftovers::default();
    let mut file = match File::open(path) {
        Ok(file) => BufReader::new(file),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(leftovers),
        Err(error) => return Err(failed(error)),
    };
    let mut line = Vec::new();
    loop {
        line.clear();
        if file.read_until(b'\n', &mut line).map_err(failed)? == 0 {
            return Ok(leftovers);
        }
        if line.last() != Some(&b'\n') {
            // This line was never confirmed: the relay confirms only complete, synced lines.
            leftovers.torn_bytes = u64::try_from(line.len()).unwrap_or(u64::MAX);
            return Ok(leftovers);
        }
        match serde_json::from_slice::<Delivery>(&line) {
            Ok(delivery) => each(&delivery),
            Err(_) => leftovers.unreadable += 1,
        }
    }
}
