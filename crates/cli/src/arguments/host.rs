//! The command line of `sendoff host`. Its file is the one that `--config` names.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// `sendoff host`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct HostArguments {
    #[command(subcommand)]
    pub(crate) command: Option<HostCommand>,
}

/// The subcommands of `sendoff host`.
#[derive(Debug, Subcommand)]
pub(crate) enum HostCommand {
    /// Run a tenant's scripts on sample events and a temporary store, and print their effects
    Test(HostTestArguments),
    /// Print the script API's type definitions, for editors
    Types,
}

/// `sendoff host test`.
#[derive(Debug, Args)]
pub(crate) struct HostTestArguments {
    /// The tenant
    #[arg(long)]
    pub(crate) tenant: String,
    /// Events, one JSON object per line with `message`, `object`, `request`, `response`,
    /// `continuation` or `event`, and optional `script` and `entry`; - for stdin
    #[arg(long, value_name = "FILE", default_value = "-")]
    pub(crate) events: PathBuf,
}
