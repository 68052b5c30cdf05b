//! External tables: outbox tables that Sendoff relays but does not own.
//!
//! Everything that does not depend on the database is here. A database's `engine` folder adds its
//! SQL dialect ([`sql::Syntax`]), its driver calls ([`table::Driver`]) and how a claim locks rows.

pub(crate) mod admin;
pub(crate) mod claim;
pub(crate) mod count;
pub(crate) mod emit;
pub(crate) mod engine;
pub(crate) mod envelopes;
pub(crate) mod examine;
pub(crate) mod layout;
pub(crate) mod migrate;
pub(crate) mod named_sql;
pub(crate) mod sql;
pub(crate) mod stall;
pub(crate) mod table;
