//! The command line. Flags that are also settings are not declared here: [`flags`] derives them.

mod barrier;
mod examples;
mod flags;
mod help;
mod host;
mod import;
mod messages;
mod pause;
mod quarantine;
mod retention;
mod roles;
mod send;
mod wal;

use std::path::PathBuf;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::configuration::Value;
use crate::exit;

pub(crate) use barrier::{
    AckArguments, BarrierCommand, CreateArguments, GrowArguments, ListBarriersArguments,
    MemberArguments, MembersArguments, ReopenArguments, ResultsArguments, TokenArguments,
};
pub(crate) use host::HostArguments;
#[cfg(feature = "script")]
pub(crate) use host::{HostCommand, HostTestArguments};
pub(crate) use import::{ImportCommand, ImportDebeziumArguments, ImportTableArguments};
pub(crate) use messages::{
    ChangeArguments, FilterArguments, ListMessagesArguments, MessagesCommand,
};
pub(crate) use pause::{PauseArguments, ResumeArguments};
pub(crate) use quarantine::{
    InboxArguments, ListArguments, QuarantineCommand, ResolveArguments, ShowQuarantinedArguments,
};
pub(crate) use retention::{
    DoctorArguments, InboxCommand, ResendArguments, RetentionArguments, TailArguments,
};
pub(crate) use roles::RolesArguments;
pub(crate) use send::SendArguments;
pub(crate) use wal::WalCommand;

/// The help heading of the flags that every subcommand accepts.
const GLOBAL: &str = "Global options";
/// Where the demo keeps its data unless `--data` is given.
pub(crate) const DEMO_FOLDER: &str = "sendoff-data";

/// A transactional outbox: write messages in your database transaction. After it commits, your
/// application's worker runs their handlers, or a relay publishes them to a broker or webhook.
#[derive(Debug, Parser)]
#[command(name = "sendoff", version, after_help = exit::HELP, max_term_width = 100)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Flags that every subcommand accepts.
#[derive(Debug, Args)]
pub(crate) struct Global {
    /// Configuration file [default: sendoff.toml if it exists; host.toml for `host`]
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Print JSON, one value per line; errors go to stderr
    #[arg(long, global = true, help_heading = GLOBAL)]
    pub(crate) json: bool,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a demo shop with a relay, handlers, a schedule and a batch; needs no server
    Up(UpArguments),
    /// Check that the demo lost and reordered nothing, and billed each order once
    Verify(VerifyArguments),
    /// Create or upgrade a store's schema
    Migrate(MigrateArguments),
    /// Print or apply least-privilege PostgreSQL roles
    Roles(RolesArguments),
    /// Manage the replication slot of `relay --mode wal`
    Wal {
        #[command(subcommand)]
        command: WalCommand,
    },
    /// Write a sendoff.toml for an existing table or a Debezium connector
    Import {
        #[command(subcommand)]
        command: ImportCommand,
    },
    /// Write messages to the outbox
    Send(SendArguments),
    /// Publish committed messages to a broker or webhook; workers need no relay
    Relay(RelayArguments),
    /// Feed the handlers of the parent process; your application's Worker starts this
    Worker(WorkerArguments),
    /// Show how handlers and schedules are doing, run a schedule, or remove a subscriber
    Subscribers {
        #[command(subcommand)]
        command: Option<SubscribersCommand>,
    },
    /// Post a broker's messages to your application, in key order
    Consume,
    /// Show what is wrong, and count the waiting, failed and delivered messages
    Status(StatusArguments),
    /// The older form of `messages show`
    Show(ShowMessageArguments),
    /// List, show, follow, retry, requeue, discard or resend messages
    Messages {
        #[command(subcommand)]
        command: Box<MessagesCommand>,
    },
    /// Open the web console on this machine
    Console(ConsoleArguments),
    /// The older form of `messages tail`
    Tail(TailArguments),
    /// Show or set how long published messages are retained
    Retention(RetentionArguments),
    /// Configure the consumers' inbox
    Inbox {
        #[command(subcommand)]
        command: InboxCommand,
    },
    /// The older form of `messages resend`
    Resend(Box<ResendArguments>),
    /// Check the store, subscribers, settings and target, and suggest fixes
    Doctor(DoctorArguments),
    /// Ask a running process whether it is ready; for container health checks
    Health(HealthArguments),
    /// The older form of `messages`, for quarantined messages only
    Quarantine {
        #[command(subcommand)]
        command: QuarantineCommand,
    },
    /// Stop delivering a topic or key, or to a subscriber or target
    Pause(PauseArguments),
    /// End a pause; its messages are delivered in order
    Resume(ResumeArguments),
    /// List pauses and how many messages wait for each
    Pauses,
    /// Wait for a batch or a set of acknowledgements, then send a message
    Barrier {
        /// Use the barriers of this script tenant
        #[arg(
            long,
            value_name = "NAME",
            global = true,
            default_value = "",
            hide_default_value = true
        )]
        tenant: String,
        #[command(subcommand)]
        command: BarrierCommand,
    },
    /// Serve the barrier API, admin API and console over HTTP
    Serve,
    /// Run tenants' Luau scripts on events
    Host(HostArguments),
    /// Show the effective configuration
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Print shell completions
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write a man page for each command
    Man {
        /// The folder to write to, such as /usr/local/share/man/man1
        folder: PathBuf,
    },
}

/// `sendoff migrate`.
#[derive(Debug, Args)]
pub(crate) struct MigrateArguments {
    /// With --layout: drop the table, unless it has unpublished messages
    #[arg(long, requires = "layout.name")]
    pub(crate) down: bool,
    /// Print the SQL without connecting; the store can be just `postgres:`, `mysql:` or `sqlite:`
    #[arg(long, conflicts_with = "down")]
    pub(crate) print: bool,
    /// With --print: the schema version that the database already has [default: 0]
    #[arg(long, value_name = "VERSION", requires = "print")]
    pub(crate) from: Option<u32>,
}

/// `sendoff relay`.
#[derive(Debug, Args)]
pub(crate) struct RelayArguments {
    /// Exit once no due message is pending
    #[arg(long)]
    pub(crate) once: bool,
    /// With --once: give up after this long
    #[arg(long, value_name = "DURATION", requires = "once")]
    pub(crate) max_wait: Option<String>,
    /// Show the next messages and how their rows would be marked, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// With --dry-run: how many messages to show
    #[arg(long, value_name = "N", default_value_t = 5, requires = "dry_run")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(crate) limit: u32,
}

/// `sendoff worker`.
#[derive(Debug, Args)]
pub(crate) struct WorkerArguments {
    /// Only apply the barrier commands and deadlines that are due, and exit; for tests
    #[arg(long)]
    pub(crate) run_tasks: bool,
    /// Only print the message of a schedule's tick, and exit; for tests
    #[arg(long, value_name = "JSON", conflicts_with = "run_tasks")]
    pub(crate) print_tick: Option<String>,
}

/// `sendoff subscribers`.
#[derive(Debug, Subcommand)]
pub(crate) enum SubscribersCommand {
    /// List the subscribers with their backlogs, rates and failures (the default)
    List,
    /// Show a subscriber's topics or schedule, workers, running deliveries and errors
    Show {
        /// The subscriber's name
        name: String,
    },
    /// Run a schedule now
    Run {
        /// The schedule's name
        name: String,
    },
    /// Show or set how long the outcomes of deliveries are kept
    Retention {
        /// Keep them for this long; with 0s, none is recorded
        #[arg(long, value_name = "DURATION")]
        keep: Option<String>,
    },
    /// Stop copying messages for a subscriber that no worker runs any more
    Remove {
        /// The subscriber's name
        name: String,
        /// Do not fail the members of batches that another subscriber has received, as after a rename
        #[arg(long)]
        excuse_members: bool,
    },
}

/// `sendoff up`.
#[derive(Debug, Args)]
pub(crate) struct UpArguments {
    /// Folder for the demo's database and delivered messages
    #[arg(long, value_name = "FOLDER", default_value = DEMO_FOLDER)]
    pub(crate) data: PathBuf,
    /// HTTP port on 127.0.0.1, or the next free one; 0 picks any
    #[arg(long, default_value_t = 8080)]
    pub(crate) port: u16,
    /// Orders generated per second; 0 generates none
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(crate) rate: u32,
}

/// `sendoff verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArguments {
    /// The folder that `sendoff up` writes
    #[arg(long, value_name = "FOLDER", default_value = DEMO_FOLDER)]
    pub(crate) data: PathBuf,
}

/// `sendoff status`.
#[derive(Debug, Args)]
pub(crate) struct StatusArguments {
    /// Repeat at this interval until interrupted
    #[arg(long, value_name = "INTERVAL", num_args = 0..=1, default_missing_value = "1s")]
    pub(crate) watch: Option<String>,
}

/// `sendoff health`.
#[derive(Debug, Args)]
pub(crate) struct HealthArguments {
    /// Where it listens [default: relay.listen, consume.listen or serve.listen, if set]
    #[arg(value_name = "HOST:PORT")]
    pub(crate) address: Option<String>,
}

/// `sendoff console`.
#[derive(Debug, Args)]
pub(crate) struct ConsoleArguments {
    /// HTTP port on 127.0.0.1, or the next free one; 0 picks any
    #[arg(long, default_value_t = 8080)]
    pub(crate) port: u16,
    /// Print the link without starting a browser
    #[arg(long)]
    pub(crate) no_browser: bool,
}

/// `sendoff messages show`.
#[derive(Debug, Args)]
pub(crate) struct ShowMessageArguments {
    #[command(flatten)]
    pub(crate) show: ShowArguments,
    /// Leave out the other subscribers
    #[arg(long, value_name = "NAME")]
    pub(crate) subscriber: Option<String>,
    /// Also show the headers, the start of the body, and the response or the handler's whole error
    #[arg(long)]
    pub(crate) bodies: bool,
}

/// Which message to show.
#[derive(Debug, Clone, Args)]
pub(crate) struct ShowArguments {
    /// The message's id
    pub(crate) id: String,
    /// The message's source, if several sources use this id
    #[arg(long)]
    pub(crate) source: Option<String>,
}

/// `sendoff config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print every setting with its value and where it came from; passwords are masked
    Show,
}

/// The complete command line, with the settings' flags, the examples and the grouped help.
pub(crate) fn command() -> clap::Command {
    help::grouped(examples::add(flags::add(Arguments::command())))
}

/// Parses this process's command line into its arguments and the settings given as flags.
///
/// # Errors
/// If it is invalid, or asks for help or the version.
pub(crate) fn parse() -> Result<(Arguments, Vec<Value>), clap::Error> {
    let matches = command().try_get_matches()?;
    Ok((Arguments::from_arg_matches(&matches)?, flags::given(&matches)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn every_exit_code_of_the_help_is_in_the_reference() {
        let reference = std::fs::read_to_string(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/reference/cli.md"
        ))
        .unwrap();
        for line in exit::HELP.lines().skip(1) {
            let code = line.split_whitespace().next().unwrap().trim_end_matches(',');
            assert!(reference.contains(&format!("| {code}")), "{line}");
        }
    }
}
