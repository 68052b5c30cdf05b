//! The command lines of `sendoff pause`, `resume` and `pauses`.

use clap::{ArgGroup, Args};

/// `sendoff pause`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("scope").required(true).args(["topic", "key", "target", "subscriber"]))]
pub(crate) struct PauseArguments {
    /// Pause topics that match: orders.placed, orders.*, orders.>
    #[arg(long, value_name = "PATTERN")]
    pub(crate) topic: Option<String>,
    /// Pause this key
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// Pause this target; the target of --to is named `default`
    #[arg(long, value_name = "NAME")]
    pub(crate) target: Option<String>,
    /// Pause this subscriber, in all workers
    #[arg(long, value_name = "NAME")]
    pub(crate) subscriber: Option<String>,
    /// Reason to show in `sendoff pauses`
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) reason: String,
}

/// `sendoff resume`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("scope").required(true).args(["topic", "key", "target", "all"]))]
pub(crate) struct ResumeArguments {
    /// The pattern that was paused
    #[arg(long, value_name = "PATTERN")]
    pub(crate) topic: Option<String>,
    /// The key that was paused
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// The target or subscriber that was paused
    #[arg(long, value_name = "NAME", visible_alias = "subscriber")]
    pub(crate) target: Option<String>,
    /// End all pauses
    #[arg(long)]
    pub(crate) all: bool,
}
