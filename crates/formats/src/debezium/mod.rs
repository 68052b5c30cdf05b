//! The Kafka records of Debezium's outbox event router, byte for byte.
//!
//! [`EventRouter`] maps the rows that a WAL relay reads. [`import()`] derives its settings from a
//! connector's configuration.

mod column;
mod converter;
mod data;
mod expand;
mod import;
mod router;
mod settings;
mod topic;

pub use import::{Import, Properties, Unsupported, import};
pub use router::EventRouter;
pub use settings::SETTINGS;
