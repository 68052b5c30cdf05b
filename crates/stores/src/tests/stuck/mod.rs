//! A stuck row, connection or worker delays only its own keys.
//!
//! SQLite is not tested, because its one write lock stops every writer.

mod connections;
mod ledger;
mod protocol;
mod proxy;
mod rows;
