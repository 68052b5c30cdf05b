//! Arguments of `sendoff import`.

mod debezium;

use clap::{Args, Subcommand};

pub(crate) use debezium::ImportDebeziumArguments;

/// What can be imported.
#[derive(Debug, Subcommand)]
pub(crate) enum ImportCommand {
    /// Print the sendoff.toml for a Debezium outbox connector, or list what is unsupported
    Debezium(ImportDebeziumArguments),
    /// Print the sendoff.toml for an existing outbox table, guessed from its columns and rows
    Table(ImportTableArguments),
}

/// `sendoff import table`.
#[derive(Debug, Args)]
pub(crate) struct ImportTableArguments {
    /// The table, as NAME or SCHEMA.NAME
    pub(crate) name: String,
    /// Use this [layout] setting instead of a guess; repeat for several
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    pub(crate) set: Vec<(String, String)>,
}

fn setting(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE, such as status=state")?;
    let key = key.trim();
    Ok((key.strip_prefix("layout.").unwrap_or(key).to_owned(), value.trim().to_owned()))
}
