//! SQLite errors of the shop and the script scenario.

use sendoff::Error;

/// Wraps a driver error, classifying its kind.
pub(super) fn failed(operation: &'static str, error: rusqlite::Error) -> Error {
    let kind = sendoff::sqlite::kind_of(&error);
    Error::new(kind, operation).caused_by(error)
}
