//! The command line of `sendoff barrier`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

/// `sendoff barrier`.
#[derive(Debug, Subcommand)]
pub(crate) enum BarrierCommand {
    /// Create a barrier from a list of members; repeating an id changes nothing
    Create(Box<CreateArguments>),
    /// Acknowledge one member, or many with --lines; a member's first acknowledgement wins
    Ack(AckArguments),
    /// Apply acknowledgements from a broker's topic or queue, until stopped
    Consume,
    /// Show a barrier's status
    Status(BarrierArguments),
    /// List the resolved members and their outcomes, sorted by name
    Results(ResultsArguments),
    /// Explain what a barrier waits for: pending members, rate, estimated finish, near misses
    Why(BarrierArguments),
    /// End a barrier without a continuation, and skip a batch's members that have not started
    Cancel {
        /// The barrier's id
        id: String,
        /// Also signal the batch's running handlers
        #[arg(long)]
        abort: bool,
    },
    /// Run an ended batch's failed members again; it then sends another continuation
    Retry(BarrierArguments),
    /// Add members to a barrier that was created with --unsealed
    Grow(GrowArguments),
    /// Close the member list; completes the barrier if nothing is pending
    Seal(BarrierArguments),
    /// Make failed and missing members pending again, under a new epoch
    Reopen(ReopenArguments),
    /// Stop waiting for a pending member
    Exclude(MemberArguments),
    /// Run the barrier's probe and apply the lost acknowledgements that it finds
    Reconcile(BarrierArguments),
    /// Create signed URLs that let partners acknowledge without an account
    Token(TokenArguments),
    /// List barriers, sorted by id
    List(ListBarriersArguments),
}

/// Which barrier.
#[derive(Debug, Args)]
pub(crate) struct BarrierArguments {
    /// The barrier's id
    pub(crate) id: String,
}

/// Which member.
#[derive(Debug, Args)]
pub(crate) struct MemberArguments {
    /// The barrier's id
    pub(crate) id: String,
    /// The member's name, byte for byte
    pub(crate) member: OsString,
}

/// A list of members.
#[derive(Debug, Args)]
pub(crate) struct MembersArguments {
    /// File with one name per line; - for stdin
    #[arg(long, value_name = "FILE")]
    pub(crate) members_file: Option<PathBuf>,
    /// File with a JSON array of names, or an object with an array per group; - for stdin
    #[arg(long, value_name = "FILE")]
    pub(crate) members_json: Option<PathBuf>,
}

/// `sendoff barrier create`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("list").required(true).args(["members_file", "members_json"]))]
pub(crate) struct CreateArguments {
    /// The barrier's id
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) members: MembersArguments,
    /// Topic of the message sent on completion (the continuation); none by default
    #[arg(long, value_name = "TOPIC")]
    pub(crate) continue_with: Option<String>,
    /// A header of the continuation; may be repeated
    #[arg(long = "header", value_name = "NAME=VALUE", requires = "continue_with")]
    pub(crate) headers: Vec<String>,
    /// Time until the deadline; by default it only marks the barrier overdue
    #[arg(long, value_name = "DURATION")]
    pub(crate) deadline: Option<String>,
    /// At the deadline, mark the barrier overdue or continue without the missing members
    #[arg(long, value_name = "ACT", requires = "deadline", value_parser = ["mark", "continue"])]
    pub(crate) on_deadline: Option<String>,
    /// A topic whose handlers acknowledge members; the deadline then waits for no other topic (repeatable)
    #[arg(long, value_name = "TOPIC", requires = "deadline")]
    pub(crate) answered_by: Vec<sendoff_core::message::TopicPattern>,
    /// JSON passed to the continuation
    #[arg(long, value_name = "JSON")]
    pub(crate) state: Option<String>,
    /// Complete once this many members are resolved
    #[arg(long, value_name = "N", conflicts_with = "policy")]
    pub(crate) at_least: Option<u64>,
    /// With --at-least: which members count, resolved or successful
    #[arg(long, value_name = "WHICH", requires = "at_least",
          value_parser = ["resolved", "successful"])]
    pub(crate) counting: Option<String>,
    /// Completion policy for groups of members, as JSON
    #[arg(long, value_name = "JSON")]
    pub(crate) policy: Option<String>,
    /// End the barrier when a member fails
    #[arg(long)]
    pub(crate) first_failure: bool,
    /// Allow adding members; the barrier cannot complete before `barrier seal`
    #[arg(long)]
    pub(crate) unsealed: bool,
    /// Fail if the id already exists with different members or options
    #[arg(long)]
    pub(crate) strict: bool,
    /// Parent barrier to acknowledge when this one ends
    #[arg(long, value_name = "ID", requires = "parent_member")]
    pub(crate) parent: Option<String>,
    /// This barrier's member name in the parent
    #[arg(long, value_name = "NAME", requires = "parent")]
    pub(crate) parent_member: Option<OsString>,
    /// Query that returns lost acknowledgements as (member, ok, error, result)
    #[arg(long, value_name = "QUERY", conflicts_with = "probe_keys")]
    pub(crate) probe_sql: Option<String>,
    /// Prefix of files that mark members as done, such as folder:acks/upload-7/
    #[arg(long, value_name = "PREFIX")]
    pub(crate) probe_keys: Option<String>,
}

/// `sendoff barrier ack`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("what").required(true).args(["member", "lines"]))]
// clap would print the group before the id, which is the wrong order.
#[command(override_usage = "sendoff barrier ack [OPTIONS] <ID> <MEMBER|--lines>")]
pub(crate) struct AckArguments {
    /// The barrier's id
    pub(crate) id: String,
    /// The member's name, byte for byte
    pub(crate) member: Option<OsString>,
    /// Resolve the member as failed
    #[arg(long, conflicts_with = "lines")]
    pub(crate) failed: bool,
    /// Resolve the member as failed, with this error message
    #[arg(long, value_name = "TEXT", conflicts_with = "lines")]
    pub(crate) error: Option<String>,
    /// Small JSON result to record
    #[arg(long, value_name = "JSON", conflicts_with = "lines")]
    pub(crate) result: Option<String>,
    /// Acknowledge only this run of the barrier, as shown by `barrier status`
    #[arg(long, value_name = "RUN")]
    pub(crate) run: Option<String>,
    /// Read stdin, one JSON object per line with member, ok, error, result and run
    #[arg(long)]
    pub(crate) lines: bool,
    /// With --lines: acknowledgements per transaction
    #[arg(long, value_name = "N", default_value_t = 1_000, conflicts_with = "member",
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) per_transaction: u32,
    /// Channel to record; reported to later duplicates
    #[arg(long, value_name = "NAME", default_value = "cli")]
    pub(crate) channel: String,
}

/// `sendoff barrier results`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("which").args(["failures", "missing", "pending"]))]
pub(crate) struct ResultsArguments {
    /// The barrier's id
    pub(crate) id: String,
    /// Only members that failed
    #[arg(long)]
    pub(crate) failures: bool,
    /// Only members that were still pending when the barrier closed
    #[arg(long)]
    pub(crate) missing: bool,
    /// Only members that are pending
    #[arg(long)]
    pub(crate) pending: bool,
    /// Only members whose names come after this one
    #[arg(long, value_name = "NAME")]
    pub(crate) after: Option<OsString>,
    /// Only this member, resolved or not
    #[arg(long, value_name = "NAME", conflicts_with_all = ["which", "after", "limit"])]
    pub(crate) member: Option<OsString>,
    /// At most this many members [default: all of them]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
}

/// `sendoff barrier grow`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("list").required(true).args(["members_file", "members_json"]))]
pub(crate) struct GrowArguments {
    /// The barrier's id
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) members: MembersArguments,
}

/// `sendoff barrier reopen`.
#[derive(Debug, Args)]
pub(crate) struct ReopenArguments {
    /// The barrier's id
    pub(crate) id: String,
    /// Only these members [default: every failed or missing one]
    pub(crate) members: Vec<OsString>,
}

/// `sendoff barrier token`.
#[derive(Debug, Args)]
pub(crate) struct TokenArguments {
    /// The barrier's id
    pub(crate) id: String,
    /// The members' names, byte for byte
    #[arg(required = true, value_name = "MEMBER")]
    pub(crate) members: Vec<OsString>,
    /// Token lifetime, capped at the barrier's own
    #[arg(long, value_name = "DURATION", default_value = "7d")]
    pub(crate) expires: String,
}

/// `sendoff barrier list`.
#[derive(Debug, Args)]
pub(crate) struct ListBarriersArguments {
    /// Only barriers whose ids come after this one
    #[arg(long, value_name = "ID")]
    pub(crate) after: Option<String>,
    /// At most this many barriers
    #[arg(long, value_name = "N", default_value_t = 100,
          value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) limit: u32,
}
