//! The command line of `sendoff quarantine`.

use clap::{ArgGroup, Args, Subcommand};

use super::ShowArguments;

/// `sendoff quarantine`.
#[derive(Debug, Subcommand)]
pub(crate) enum QuarantineCommand {
    /// List quarantined messages, oldest first, and then the consumers'
    List(ListArguments),
    /// Show a quarantined message's headers, reason and error, but not its body
    Show(ShowQuarantinedArguments),
    /// Retry messages in key order, with their attempt counts reset
    Requeue(ResolveArguments),
    /// Delete messages permanently and release those held behind them
    Discard {
        #[command(flatten)]
        which: ResolveArguments,
        /// Do not ask for confirmation at a terminal
        #[arg(long, short)]
        yes: bool,
    },
}

/// `sendoff quarantine list`.
#[derive(Debug, Args)]
pub(crate) struct ListArguments {
    #[command(flatten)]
    pub(crate) inbox: InboxArguments,
    /// Only messages after this position
    #[arg(long, value_name = "SEQ", default_value_t = 0)]
    pub(crate) after: i64,
    /// At most this many messages
    #[arg(long, value_name = "N", default_value_t = 100,
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) limit: u32,
}

/// `sendoff quarantine show`.
#[derive(Debug, Args)]
pub(crate) struct ShowQuarantinedArguments {
    #[command(flatten)]
    pub(crate) show: ShowArguments,
    #[command(flatten)]
    pub(crate) inbox: InboxArguments,
}

/// Whose quarantine.
#[derive(Debug, Clone, Args)]
pub(crate) struct InboxArguments {
    /// Use the consumers' quarantine instead of the relay's
    #[arg(long, conflicts_with = "layout.name")]
    pub(crate) inbox: bool,
    /// Only messages that this consumer quarantined
    #[arg(long, value_name = "NAME", requires = "inbox")]
    pub(crate) consumer: Option<String>,
}

/// `sendoff quarantine requeue` and `discard`, and `sendoff messages requeue`.
#[derive(Debug, Clone, Args)]
#[command(group = ArgGroup::new("which").required(true).args(["id", "all", "reason"]))]
pub(crate) struct ResolveArguments {
    #[command(flatten)]
    pub(crate) inbox: InboxArguments,
    /// The message's id
    pub(crate) id: Option<String>,
    /// The message's source, if several sources use this id
    #[arg(long, requires = "id", conflicts_with_all = ["all", "reason"])]
    pub(crate) source: Option<String>,
    /// All quarantined messages
    #[arg(long)]
    pub(crate) all: bool,
    /// All messages quarantined for this reason: undecodable, permanent, too_large,
    /// attempts, no_route or operator
    #[arg(long, value_name = "REASON")]
    pub(crate) reason: Option<String>,
}

impl QuarantineCommand {
    /// Whether the command targets the consumers' quarantine.
    pub(crate) fn is_of_inbox(&self) -> bool {
        match self {
            Self::List(list) => list.inbox.inbox,
            Self::Show(show) => show.inbox.inbox,
            Self::Requeue(which) | Self::Discard { which, .. } => which.inbox.inbox,
        }
    }
}
