//! Runs barrier statements on either driver.

use sendoff_core::Error;

use crate::sql::value::{Fields, Value};

/// What a driver does. Statements are the store's own and kept prepared.
pub(super) trait Statements {
    /// The driver's error.
    type Error;

    /// Runs a statement and gives its rows.
    async fn query(
        &mut self,
        sql: &'static str,
        values: Vec<Value>,
    ) -> Result<Vec<Fields>, Self::Error>;

    /// Runs a statement and gives how many rows it changed.
    async fn execute(&mut self, sql: &'static str, values: Vec<Value>) -> Result<u64, Self::Error>;

    /// The driver's error for one that is not the driver's.
    fn unexpected(error: Error) -> Self::Error;
}
