//! The command line of `sendoff send`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{ArgGroup, Args};

/// `sendoff send`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("what").required(true).args(["body", "body_file", "lines"]))]
pub(crate) struct SendArguments {
    /// The topic
    #[arg(long)]
    pub(crate) topic: String,
    /// The key; messages of one key keep their order
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// A header; may be repeated
    #[arg(long = "header", value_name = "NAME=VALUE")]
    pub(crate) headers: Vec<String>,
    /// The message's id, unique with its source [default: a new UUID]
    #[arg(long, conflicts_with = "lines")]
    pub(crate) id: Option<String>,
    /// Delay until this time: RFC 3339 (2030-01-31T09:00:00Z) or relative (+5m)
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(crate) at: Option<String>,
    /// The body; - reads it from standard input
    pub(crate) body: Option<OsString>,
    /// Read the body from this file
    #[arg(long, value_name = "FILE")]
    pub(crate) body_file: Option<PathBuf>,
    /// Send each line of stdin as a message, without its line feed
    #[arg(long)]
    pub(crate) lines: bool,
    /// With --lines: read UTF-8 or UTF-16 text with any line endings, and skip blank lines
    #[arg(long, requires = "lines", conflicts_with_all = ["body", "body_file"])]
    pub(crate) text: bool,
    /// With --lines: messages per transaction
    #[arg(long, value_name = "N", default_value_t = 1_000, requires = "lines",
          value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) per_transaction: u32,
}
