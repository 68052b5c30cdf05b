//! How an attempt ended, in the words of the worker protocol.

use std::time::Duration;

use crate::publisher::{PublishClass, PublishError};
use crate::store::QuarantineReason;
use crate::worker::handlers::handler::Outcome;

/// The bounds of a wait that a handler asks for.
const WAIT_MIN: Duration = Duration::from_millis(50);
const WAIT_MAX: Duration = Duration::from_secs(86_400);

/// The engine's form of a handler's [`Outcome`]. An error only supplies the text to store and report.
#[derive(Debug)]
pub(super) enum AttemptResult {
    /// The handler succeeded, and any transaction committed.
    Applied,
    /// The handler or its commit failed, or the timeout passed.
    Failed(PublishError),
    /// The handler asked for no retry.
    Rejected(PublishError, QuarantineReason),
    /// The handler asked for a retry after this time.
    Postponed(PublishError, Duration),
    /// The handler asked that its whole subscriber wait for this time.
    Throttled(PublishError, Duration),
    /// The handler could not start, as when the database is down.
    Unavailable(PublishError),
    /// The handler lost its database connection.
    Disconnected(PublishError),

    /// The inbox had the message already.
    Duplicate,
    /// The attempt was abandoned, as when the application stops.
    Cancelled,
    /// The handler's process died or froze.
    Crashed,
    /// Like `Unavailable`, because too many earlier handlers hang.
    Stuck(PublishError),
    /// The handler failed after its message was aborted.
    Aborted(PublishError),
}

impl From<Outcome> for AttemptResult {
    fn from(outcome: Outcome) -> Self {
        let error = match outcome {
            Outcome::Applied => return Self::Applied,
            Outcome::Duplicate => return Self::Duplicate,
            Outcome::Cancelled => return Self::Cancelled,
            Outcome::Crashed => return Self::Crashed,
            Outcome::Stuck(error) => return Self::Stuck(error),
            Outcome::Failed(error) => error,
        };
        match error.class() {
            PublishClass::Failed | PublishClass::TimedOut => Self::Failed(error),
            PublishClass::Permanent => Self::Rejected(error, QuarantineReason::Permanent),
            PublishClass::TooLarge => Self::Rejected(error, QuarantineReason::TooLarge),
            PublishClass::Postponed { wait } => {
                Self::Postponed(error, wait.clamp(WAIT_MIN, WAIT_MAX))
            }
            PublishClass::Throttled { wait } => {
                Self::Throttled(error, wait.clamp(WAIT_MIN, WAIT_MAX))
            }
            PublishClass::Unreachable => Self::Unavailable(error),
            PublishClass::Lost => Self::Disconnected(error),
        }
    }
}

impl AttemptResult {
    /// The result of a call in which a message was aborted. Its failure is then no fault of any message.
    pub(super) fn after_abort(self, is_shared: bool) -> Self {
        match self {
            _ if is_shared && self.blames_a_message() => Self::Cancelled,
            Self::Failed(error)
            | Self::Rejected(error, _)
            | Self::Postponed(error, _)
            | Self::Disconnected(error) => Self::Aborted(error),
            result => result,
        }
    }

    /// Whether one message may have caused this result for a whole shared transaction.
    pub(super) fn blames_a_message(&self) -> bool {
        matches!(
            self,
            Self::Failed(_) | Self::Rejected(..) | Self::Postponed(..) | Self::Disconnected(_)
        )
    }
}
