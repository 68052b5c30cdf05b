//! Compares a database's schema with the one this program needs.

use sendoff_core::store::{Schema, SchemaState};
use sendoff_core::{Error, ErrorKind, Result};

/// Decides the state. `usable_from` is the oldest version whose programs may use `version`.
pub(crate) fn compare(
    (version, usable_from): (u32, Option<u32>),
    needed: u32,
    missing: Vec<String>,
    changed: Vec<u32>,
) -> Schema {
    let state = if version > needed && usable_from.unwrap_or(version) > needed {
        SchemaState::TooNew
    } else if !changed.is_empty() {
        SchemaState::Changed
    } else if version < needed || !missing.is_empty() {
        SchemaState::Missing
    } else if version > needed {
        SchemaState::Newer
    } else {
        SchemaState::Current
    };
    Schema { version, needed, state, missing, changed }
}

/// Whether to run the migrations. A newer schema cannot be repaired, since its SQL is unknown.
pub(crate) fn needs_migration(found: &Schema, address: &str) -> Result<bool> {
    const OPERATION: &str = "migrating the schema";
    match found.state {
        SchemaState::TooNew => Err(too_new(OPERATION, address, found.version, found.needed)),
        SchemaState::Changed => Err(Error::new(ErrorKind::SchemaChanged, OPERATION)
            .subject(address)
            .detail(format!("{}; nothing was changed", found.changed_words()))),
        state => Ok(state != SchemaState::Current && found.version <= found.needed),
    }
}

pub(crate) fn too_new(operation: &'static str, address: &str, version: u32, needed: u32) -> Error {
    Error::new(ErrorKind::SchemaTooNew, operation)
        .subject(address)
        .detail(format!("it has version {version}, this program supports {needed}"))
}

/// Identifies a migration's text, by its 64-bit FNV-1a hash.
pub(crate) fn checksum(text: &str) -> String {
    let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    format!("{hash:016x}")
}

#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(crate) fn log_blocked() {
    tracing::info!("the migration is blocked by a backup or a long transaction; retrying");
}

/// Explains the last error of a migration that never got its lock.
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(crate) fn blocked(error: Error) -> Error {
    error
        .detail("a backup or a long transaction kept a lock on Sendoff's tables")
        .advice("run `sendoff migrate` again when it has ended")
}
