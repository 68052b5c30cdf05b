//! External tables: outbox tables that Sendoff relays but does not own.
//!
//! Everything that does not depend on the database is here. A database's `engine` folder adds its
//! SQL dialect ([`syntax::Syntax`]), its driver calls ([`table::Driver`]) and how a claim locks rows.

pub(crate) mod admin;
pub(crate) mod catalog;
pub(crate) mod claim;
pub(crate) mod count;
pub(crate) mod emit;
pub(crate) mod engine;
pub(crate) mod envelopes;
pub(crate) mod examine;
mod examine_rows;
pub(crate) mod guard;
pub(crate) mod hidden;
pub(crate) mod layout;
pub(crate) mod migrate;
pub(crate) mod named_sql;
pub(crate) mod names;
mod operand;
pub(crate) mod plan;
pub(crate) mod preview;
pub(crate) mod refusal;
pub(crate) mod sql;
pub(crate) mod stall;
mod state;
pub(crate) mod syntax;
pub(crate) mod table;
pub(crate) mod terms;
pub(crate) mod time;
mod unmarked;
