//! The command lines of `sendoff retention`, `inbox`, `resend`, `tail` and `doctor`.

use clap::{ArgGroup, Args, Subcommand};

/// `sendoff retention`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("what").args(["keep", "delete_behind"]))]
pub(crate) struct RetentionArguments {
    /// Retain published messages for this long, so that they can be resent
    #[arg(long, value_name = "DURATION")]
    pub(crate) keep: Option<String>,
    /// Delete messages after publishing; those already retained stay until they expire
    #[arg(long)]
    pub(crate) delete_behind: bool,
}

/// `sendoff inbox`.
#[derive(Debug, Subcommand)]
pub(crate) enum InboxCommand {
    /// Show or set how long the inbox remembers handled messages
    Retention(InboxRetentionArguments),
}

/// `sendoff inbox retention`.
#[derive(Debug, Args)]
pub(crate) struct InboxRetentionArguments {
    /// Remember handled messages for this long; at least the broker's redelivery window
    #[arg(long, value_name = "DURATION")]
    pub(crate) keep: Option<String>,
}

/// `sendoff resend`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("range").required(true).multiple(true)
    .args(["message", "from", "id", "key", "topic", "after"]))]
#[command(group = ArgGroup::new("consent").required(true).args(["yes", "dry_run"]))]
pub(crate) struct ResendArguments {
    /// Only this id
    #[arg(value_name = "ID", conflicts_with = "id")]
    message: Option<String>,
    /// First published at or after this time: 2030-01-31T09:00:00Z, or 2h for two hours ago
    #[arg(long, value_name = "TIME")]
    pub(crate) from: Option<String>,
    /// First published before this time [default: now]
    #[arg(long, value_name = "TIME")]
    pub(crate) to: Option<String>,
    /// Only topics that match: orders.placed, orders.*, orders.>
    #[arg(long, value_name = "PATTERN")]
    pub(crate) topic: Option<String>,
    /// Only this key
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// The same as ID
    #[arg(long)]
    id: Option<String>,
    /// Run this subscriber's handler again, and send the messages nowhere else
    #[arg(long, value_name = "NAME")]
    pub(crate) subscriber: Option<String>,
    /// At most this many messages
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
    /// Continue after the mark that an earlier run printed
    #[arg(long, value_name = "MARK")]
    pub(crate) after: Option<String>,
    /// Count the messages without resending them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Confirm that consumers will receive these messages again
    #[arg(long)]
    pub(crate) yes: bool,
}

impl ResendArguments {
    pub(crate) fn id(&self) -> Option<&String> {
        self.message.as_ref().or(self.id.as_ref())
    }
}

/// `sendoff tail`.
#[derive(Debug, Args)]
pub(crate) struct TailArguments {
    /// Follow new messages and state changes until interrupted
    #[arg(long, short)]
    pub(crate) follow: bool,
    /// Number of recent messages to show
    #[arg(long, short = 'n', value_name = "N", default_value_t = 20,
          value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) lines: u32,
    /// Only topics that match: orders.placed, orders.*, orders.>
    #[arg(long, value_name = "PATTERN")]
    pub(crate) topic: Option<String>,
    /// Show the first 256 bytes of bodies too
    #[arg(long)]
    pub(crate) bodies: bool,
}

/// `sendoff doctor`.
#[derive(Debug, Args)]
pub(crate) struct DoctorArguments {
    /// Check the inbox's retention against this broker, such as nats://host/STREAM
    #[arg(long, value_name = "URL", conflicts_with = "layout.name")]
    pub(crate) inbox_from: Option<String>,
    /// With --inbox-from: the durable consumer to check
    #[arg(long, value_name = "NAME", requires = "inbox_from")]
    pub(crate) consumer: Option<String>,
    /// Warn about transactions open for longer than this
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    pub(crate) old_transaction: String,
    /// Warn if the oldest due message is older than this
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    pub(crate) oldest_due: String,
}
