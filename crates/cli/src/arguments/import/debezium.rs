//! Arguments of `sendoff import debezium`.

use std::path::PathBuf;

use clap::Args;

/// `sendoff import debezium`.
#[derive(Debug, Args)]
pub(crate) struct ImportDebeziumArguments {
    /// The connector's JSON or properties; - for stdin
    pub(crate) file: PathBuf,
    /// The Kafka Connect worker's properties, for the brokers and default converters
    #[arg(long, value_name = "FILE")]
    pub(crate) worker: Option<PathBuf>,
}
