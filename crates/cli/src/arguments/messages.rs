//! The command line of `sendoff messages`.

use clap::{ArgGroup, Args, Subcommand};

use super::{
    InboxArguments, ResendArguments, ResolveArguments, ShowMessageArguments, TailArguments,
};

const FILTERS: [&str; 5] = ["state", "topic", "key", "error", "reason"];

/// `sendoff messages`.
#[derive(Debug, Subcommand)]
pub(crate) enum MessagesCommand {
    /// List messages by state, topic, key or error
    List(ListMessagesArguments),
    /// Show a message's state and what it is waiting for
    Show {
        #[command(flatten)]
        message: ShowMessageArguments,
        /// Show its quarantine record: headers, reason, error and time, but no body
        #[arg(long, conflicts_with_all = ["bodies", "subscriber"])]
        quarantined: bool,
        #[command(flatten)]
        inbox: InboxArguments,
    },
    /// List recent messages, or follow new ones
    Tail(TailArguments),
    /// Count undelivered messages by topic and state
    Count(FilterArguments),
    /// Try waiting or quarantined messages now, in key order
    Retry(ChangeArguments),
    /// Retry only quarantined messages, also those of a consumer or an external table
    Requeue {
        #[command(flatten)]
        which: ResolveArguments,
        /// Only this subscriber's deliveries
        #[arg(long, value_name = "NAME", conflicts_with = "inbox")]
        subscriber: Option<String>,
    },
    /// Move messages to the quarantine; their keys continue without them
    Quarantine(ChangeArguments),
    /// Delete undelivered messages permanently; their keys continue without them
    Discard {
        #[command(flatten)]
        inbox: InboxArguments,
        #[command(flatten)]
        which: ChangeArguments,
    },
    /// Delete delayed messages, unless they have become due
    Cancel(ChangeArguments),
    /// Send retained messages again with their original ids
    Resend(ResendArguments),
}

/// Which messages.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Filters")]
pub(crate) struct FilterArguments {
    /// ready, delayed, retrying, held, postponed, paused or quarantined; `list` also takes published,
    /// and for deliveries running, ended, handled, duplicate, discarded, skipped or superseded
    #[arg(long)]
    pub(crate) state: Option<String>,
    /// Only topics that match: orders.placed, orders.*, orders.>
    #[arg(long, value_name = "PATTERN")]
    pub(crate) topic: Option<String>,
    /// Only this key
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// Only messages whose last error contains this text, in any case
    #[arg(long, value_name = "TEXT")]
    pub(crate) error: Option<String>,
    /// Only messages quarantined for this reason
    #[arg(long, value_parser =
        ["undecodable", "permanent", "too_large", "attempts", "no_route", "operator"])]
    pub(crate) reason: Option<String>,
    /// Only this subscriber's deliveries
    #[arg(long, value_name = "NAME")]
    pub(crate) subscriber: Option<String>,
    /// Only this source
    #[arg(long)]
    pub(crate) source: Option<String>,
}

/// `sendoff messages list`.
#[derive(Debug, Args)]
pub(crate) struct ListMessagesArguments {
    #[command(flatten)]
    pub(crate) inbox: InboxArguments,
    /// Continue after the cursor that the previous page printed
    #[arg(long, value_name = "CURSOR")]
    pub(crate) after: Option<String>,
    /// At most this many messages; up to 1,000 from Sendoff's outbox
    #[arg(long, value_name = "N", default_value_t = 50,
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) filter: FilterArguments,
}

/// `sendoff messages retry`, `quarantine`, `discard` and `cancel`.
#[derive(Debug, Default, Args)]
#[command(group = ArgGroup::new("which").required(true).multiple(true)
    .args(["id", "seq", "all", "source", "subscriber"]).args(FILTERS))]
pub(crate) struct ChangeArguments {
    /// One message's id; add --source or --subscriber if several have it
    #[arg(conflicts_with_all = ["seq", "all", "topic", "key", "error", "reason"])]
    pub(crate) id: Option<String>,
    /// These messages, by the seq that `list` shows; with a filter, those that still match
    #[arg(long, value_name = "SEQ,...", value_delimiter = ',')]
    pub(crate) seq: Vec<i64>,
    /// Every message that the action applies to
    #[arg(long, conflicts_with_all = FILTERS, conflicts_with_all = ["source", "subscriber"])]
    pub(crate) all: bool,
    /// Leave out messages with a higher seq, which were sent after you looked
    #[arg(long, value_name = "SEQ")]
    pub(crate) up_to: Option<i64>,
    /// Continue after the cursor that an earlier run printed
    #[arg(long, value_name = "CURSOR", conflicts_with = "id")]
    pub(crate) after: Option<String>,
    /// Select at most this many messages with the filter
    #[arg(long, value_name = "N", default_value_t = 10_000,
          value_parser = clap::value_parser!(u32).range(1..=250_000))]
    pub(crate) limit: u32,
    /// How long to wait for a selected message that is being published or handled
    #[arg(long, value_name = "DURATION", default_value = "35s")]
    pub(crate) wait: String,
    /// Show the selected messages and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short, conflicts_with = "dry_run")]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) filter: FilterArguments,
}
