//! Arguments of `sendoff import`.

mod debezium;

use clap::Subcommand;

pub(crate) use debezium::ImportDebeziumArguments;

/// What can be imported.
#[derive(Debug, Subcommand)]
pub(crate) enum ImportCommand {
    /// Print the sendoff.toml for a Debezium outbox connector, or list what is unsupported
    Debezium(ImportDebeziumArguments),
}
