//! The demo's script scenario: a host with one tenant, whose scripts upload documents to a
//! partner that replies with files.

mod partner;
mod reader;
mod sender;
mod sql;

use std::fs;
use std::path::{Path, PathBuf};

use sendoff_core::{Error, ErrorKind, Result};

pub(crate) use partner::Partner;
pub(crate) use reader::{Continuation, Document, StateReader, Upload};
pub(crate) use sender::Sender;

const TENANT: &str = "acme";
/// The topic of orders. The tenant's router passes them to the script `default`.
const ORDERS: &str = "acme.orders";
/// The source of orders.
const SOURCE: &str = "shop.orders";
/// Documents per upload.
const DOCUMENTS: u32 = 5;

/// The files written to the folder if missing. `files/scripts` is a symbolic link to the scripts of
/// the host example, which `cargo package` replaces with the files.
const FILES: [(&str, &str); 5] = [
    ("host.toml", include_str!("files/host.toml")),
    ("scripts/router.lua", include_str!("files/scripts/router.lua")),
    ("scripts/default.lua", include_str!("files/scripts/default.lua")),
    ("scripts/ack.lua", include_str!("files/scripts/ack.lua")),
    ("scripts/finalize.lua", include_str!("files/scripts/finalize.lua")),
];

pub(crate) fn document(number: u32) -> String {
    format!("doc-{number}.xml")
}

/// Parses the number in a document's name.
fn number(name: &str) -> Option<u32> {
    name.strip_prefix("doc-")?.strip_suffix(".xml")?.parse().ok()
}

/// Whether the partner accepts this document.
pub(crate) fn is_accepted(number: u32) -> bool {
    number != 3
}

/// The script host's directory, inside the demo's data directory.
#[derive(Debug, Clone)]
pub(crate) struct ScenarioFolder(PathBuf);

impl ScenarioFolder {
    pub(crate) fn of(path: PathBuf) -> Self {
        Self(path)
    }

    /// Writes `host.toml` and the scripts if they are missing.
    pub(crate) fn make(&self) -> Result<()> {
        FILES.iter().try_for_each(|(name, text)| {
            let path = self.0.join(name);
            write_new(&path, text).map_err(|error| {
                Error::new(ErrorKind::Invalid, "creating the folder of the scripts")
                    .subject(path.display().to_string())
                    .caused_by(error)
            })
        })
    }

    pub(crate) fn host_file(&self) -> PathBuf {
        self.0.join("host.toml")
    }

    pub(crate) fn database(&self) -> PathBuf {
        self.0.join("host.db")
    }

    /// Documents for the partner, in one directory per upload.
    fn documents(&self) -> PathBuf {
        self.0.join("buckets/In")
    }

    /// The partner's replies, in one directory per upload.
    fn answers(&self) -> PathBuf {
        self.0.join("buckets/Acks")
    }
}

/// Writes a file if it is missing. A crash leaves no partial file under that name.
fn write_new(path: &Path, text: &str) -> std::io::Result<()> {
    if path.exists() {
        return Ok(());
    }
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    let new = path.with_extension("new");
    fs::write(&new, text)?;
    fs::rename(&new, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scripts_are_the_examples() {
        for (name, text) in &FILES[1..] {
            let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/host");
            assert_eq!(fs::read_to_string(example.join(name)).unwrap(), *text, "{name}");
        }
    }

    #[test]
    fn edited_files_are_not_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let scenario = ScenarioFolder::of(folder.path().join("host"));
        scenario.make().unwrap();
        let script = folder.path().join("host/scripts/ack.lua");
        fs::write(&script, "-- mine").unwrap();
        scenario.make().unwrap();
        assert_eq!(fs::read_to_string(script).unwrap(), "-- mine");
        assert_eq!(number(&document(4)), Some(4));
    }
}
