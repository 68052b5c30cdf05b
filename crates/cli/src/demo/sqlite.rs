//! SQLite errors of the shop and the script scenario.

use sendoff_core::Error;
use sendoff_core::barrier::Failed;

/// Wraps a driver error, classifying its kind.
pub(super) fn failed(operation: &'static str, error: rusqlite::Error) -> Error {
    let kind = sendoff_stores::sqlite::kind_of(&error);
    Error::new(kind, operation).caused_by(error)
}

/// Wraps the error of a barrier call.
pub(super) fn refused(operation: &'static str, error: Failed<rusqlite::Error>) -> Error {
    match error {
        Failed::Refused(refusal) => Error::invalid(operation, refusal.to_string()),
        Failed::Driver(error) => failed(operation, error),
    }
}
