//! `sendoff import`: prints the `sendoff.toml` for something that a team already has.

pub(crate) mod debezium;
pub(crate) mod table;
