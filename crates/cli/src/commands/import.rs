//! `sendoff import`: prints the `sendoff.toml` for something that a team already has.

pub(crate) mod debezium;
pub(crate) mod table;

use crate::arguments::ImportCommand;
use crate::configuration::Configuration;
use crate::exit::CommandResult;
use crate::output::Format;

pub(crate) async fn run(
    configuration: &Configuration,
    command: &ImportCommand,
    format: Format,
) -> CommandResult {
    match command {
        ImportCommand::Debezium(connector) => debezium::run(connector, format),
        ImportCommand::Table(table) => Box::pin(table::run(configuration, table, format)).await,
    }
}
