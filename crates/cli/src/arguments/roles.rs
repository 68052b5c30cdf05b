//! The command line of `sendoff roles`.

use clap::Args;

/// `sendoff roles`.
#[derive(Debug, Args)]
pub(crate) struct RolesArguments {
    /// Whose barrier commands and batch headers count; by default the database keeps its setting
    #[arg(long, value_name = "ROLE", value_parser = ["coordinator", "writer"])]
    pub(crate) barrier_commands: Option<String>,
    /// The role that sends
    #[arg(long, value_name = "NAME")]
    pub(crate) writer: Option<String>,
    /// The role that calls sendoff.emit; granted only if named
    #[arg(long, value_name = "NAME")]
    pub(crate) emitter: Option<String>,
    /// The role that aborts messages that are due or running; granted only if named
    #[arg(long, value_name = "NAME")]
    pub(crate) canceller: Option<String>,
    /// The role that acknowledges members of barriers
    #[arg(long, value_name = "NAME")]
    pub(crate) acker: Option<String>,
    /// The role that creates and changes barriers
    #[arg(long, value_name = "NAME")]
    pub(crate) coordinator: Option<String>,
    /// The role that admits messages to the inbox
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer: Option<String>,
    /// The role that runs a relay
    #[arg(long, value_name = "NAME")]
    pub(crate) relay: Option<String>,
    /// The role that runs a worker, or tenants' scripts
    #[arg(long, value_name = "NAME")]
    pub(crate) host: Option<String>,
    /// The role that inspects, requeues and discards
    #[arg(long, value_name = "NAME")]
    pub(crate) operator: Option<String>,
    /// Run the statements instead of printing them
    #[arg(long)]
    pub(crate) apply: bool,
    /// Print the statements [default]
    #[arg(long, conflicts_with = "apply")]
    pub(crate) print: bool,
}
