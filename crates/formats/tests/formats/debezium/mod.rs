//! Debezium's records and configuration. The CLI's full tests compare with Debezium itself.

mod import;
mod records;
mod sources;
