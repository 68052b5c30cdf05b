//! Exit codes, and the failure type that carries one. [`crate::output`] prints failures.

use sendoff_core::barrier::{Refusal, RefusalCode};
use sendoff_core::{Error, ErrorKind};

/// The program's exit codes. They are part of its interface: scripts rely on them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// Success.
    Done = 0,
    /// It failed; the error says why.
    Failed = 1,
    /// The command line, configuration or input is invalid.
    Usage = 2,
    /// `relay --once`: nothing due is pending, but messages are quarantined.
    Quarantined = 3,
    /// `relay --once`, `up`, `resend`, `messages`, `send --lines`: stopped before finishing.
    GaveUp = 4,
    /// The store is missing or unmigrated, or its schema is too new or was modified.
    Schema = 5,
    /// The message or barrier does not exist.
    NotFound = 6,
    /// `verify`: something is lost, unknown or out of order.
    Broken = 7,
    /// `barrier`, `messages`: refused in the barrier's or a message's current state.
    Refused = 8,
    /// `barrier`: another transaction held a lock. `messages`: one is in flight. Run it again.
    Busy = 9,
    /// `doctor`: there are warnings.
    Warnings = 10,
    /// `doctor`: something does not work, or a guarantee does not hold.
    Failures = 11,
}

/// The table of exit codes in `--help`; `docs/reference/cli.md` has the same.
pub(crate) const HELP: &str = "\
Exit codes:
  0  success
  1  failed; the error on stderr says why
  2  invalid command line, configuration or input
  3  relay --once: nothing due is pending, but messages are quarantined
  4  relay --once: gave up with due messages pending; up, resend, messages, send --lines: stopped
  5  the store is missing, not migrated, or has an incompatible schema
  6  message or barrier not found
  7  verify: something is lost, unknown or out of order
  8  barrier: refused (unknown member, expired, cancelled, conflict); messages: wrong state
  9  barrier: busy, nothing changed; messages: one is in flight; run it again
  10  doctor: warnings
  11  doctor: failures
  130, 143  a second SIGINT or SIGTERM ended the program at once";

/// The error for something that needs a Cargo feature that this build lacks.
pub(crate) fn not_built(operation: &'static str, feature: &str) -> Error {
    Error::invalid(operation, format!("this program was built without the feature `{feature}`"))
        .advice(format!("rebuild it with `--features {feature}`"))
}

impl Exit {
    pub(crate) fn code(self) -> u8 {
        self as u8
    }

    /// The default exit code for an error kind.
    fn of(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Invalid | ErrorKind::TooLarge => Self::Usage,
            ErrorKind::SchemaMissing | ErrorKind::SchemaTooNew | ErrorKind::SchemaChanged => {
                Self::Schema
            }
            ErrorKind::NotFound => Self::NotFound,
            _ => Self::Failed,
        }
    }
}

impl From<RefusalCode> for Exit {
    fn from(code: RefusalCode) -> Self {
        match code {
            RefusalCode::Invalid | RefusalCode::TooLarge | RefusalCode::DuplicateName => {
                Self::Usage
            }
            RefusalCode::NotFound => Self::NotFound,
            RefusalCode::Busy => Self::Busy,
            _ => Self::Refused,
        }
    }
}

/// The default advice for a barrier refusal.
pub(crate) fn advice(code: RefusalCode) -> &'static str {
    match code {
        RefusalCode::UnknownMember => {
            "`sendoff barrier results ID --pending` lists the names, `sendoff barrier why ID` near misses"
        }
        RefusalCode::Expired => "use another id; this one is free again when it has expired",
        RefusalCode::Cancelled => "it was cancelled; create a new barrier",
        RefusalCode::TooLarge => "make it smaller; nothing was changed",
        RefusalCode::DuplicateName => "remove the duplicate from the list",
        RefusalCode::NotFound => "`sendoff barrier list` lists the barriers",
        RefusalCode::Busy => "run it again",
        RefusalCode::Invalid => "`sendoff help barrier` lists the options",
        _ => "`sendoff barrier status ID` shows its status",
    }
}

/// Why a subcommand failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// An error to report, with its exit code.
    Error { exit: Exit, error: Error },
    /// A barrier refused the operation. Nothing changed.
    Refused {
        operation: &'static str,
        refusal: Refusal,
        /// What to do next.
        next: String,
    },
    /// The reader closed standard output, so there is nothing to report.
    Closed,
}

/// The result of a subcommand.
pub(crate) type CommandResult = Result<Exit, Failure>;

impl Failure {
    /// Overrides the default exit code of an error.
    pub(crate) fn with_exit(exit: Exit, error: Error) -> Self {
        Self::Error { exit, error }
    }

    /// Wraps a barrier refusal, with the default advice.
    pub(crate) fn refused(operation: &'static str, refusal: Refusal) -> Self {
        let next = advice(refusal.code()).to_owned();
        Self::Refused { operation, refusal, next }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Error { exit: Exit::of(error.kind()), error }
    }
}

impl From<std::io::Error> for Failure {
    /// Only for writes to standard output. All other I/O errors name their subject.
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            return Self::Closed;
        }
        Error::new(ErrorKind::Unexpected, "writing to standard output").caused_by(error).into()
    }
}
