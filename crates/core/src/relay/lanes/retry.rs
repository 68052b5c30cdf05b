//! Applies the retry policy to a row that was not published.

use std::time::Duration;

use super::order::{Decision, Entry};
use crate::error::{Error, ErrorKind};
use crate::message::Message;
use crate::publisher::PublishError;
use crate::relay::Parts;
use crate::relay::policy::{Hold, Policy};
use crate::relay::report::Report;
use crate::store::{Outcome, QuarantineReason, clean_error};

/// What a failure costs its message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Penalty {
    /// A retry after this time, which uses no attempt.
    Postpone(Duration),
    Attempt,
    Quarantine(QuarantineReason),
    /// A quarantine that does not hold back the key for those who want its other topics.
    Unwanted,
}

impl Penalty {
    pub(super) fn decide(
        self,
        parts: &Parts,
        seq: i64,
        entry: &Entry,
        message: &Message,
        error: &PublishError,
    ) -> Decision {
        let mut policy =
            parts.policies.policy_at(message.topic(), parts.routes.place_of(message.topic()));
        // A barrier's commands depend on their order.
        if message.is_reserved() && policy.hold == Hold::None {
            policy.hold = Hold::Key;
        }
        let (holds, attempts) = (holds(&policy, entry), entry.attempts.saturating_add(1));
        let retry = |after, attempts| {
            let error = error.detail().to_owned();
            Outcome::Retry { after, error, attempts, holds: holds != Hold::None }
        };
        let reason = match self {
            Self::Postpone(after) => return retry(after, entry.attempts).into(),
            Self::Attempt if policy.attempts_max.is_none_or(|max| attempts < max) => {
                parts.progress.failed(1);
                let (message, error) = (message.clone(), error.clone());
                let report = Report::PublishFailed { seq, message, error, holds };
                let outcome = retry(policy.backoff.wait_with_jitter(attempts), attempts);
                return Decision { report: Some(Box::new(report)), ..outcome.into() };
            }
            Self::Attempt => QuarantineReason::Attempts,
            Self::Quarantine(reason) => reason,
            Self::Unwanted => QuarantineReason::NoRoute,
        };
        // A refused barrier command must not stop that barrier's other commands.
        let holds =
            if message.is_reserved() || self == Self::Unwanted { Hold::None } else { holds };
        quarantine(seq, Some(message.clone()), reason, holds, error.detail(), error.clone())
    }
}

pub(super) fn undecodable(parts: &Parts, seq: i64, entry: &Entry, detail: &str) -> Decision {
    let cause = Error::new(ErrorKind::Corrupt, "decoding a message").detail(detail);
    let holds = holds(parts.policies.base(), entry);
    quarantine(seq, None, QuarantineReason::Undecodable, holds, detail, cause)
}

/// What the row holds back while it waits for a retry.
fn holds(policy: &Policy, entry: &Entry) -> Hold {
    if policy.hold == Hold::Key && entry.key.is_none() { Hold::None } else { policy.hold }
}

fn quarantine(
    seq: i64,
    message: Option<Message>,
    reason: QuarantineReason,
    holds: Hold,
    detail: &str,
    cause: impl std::error::Error + Send + Sync + 'static,
) -> Decision {
    // In strict order it would stop everything.
    let holds = if holds == Hold::All { Hold::None } else { holds };
    let (error, cause) = (clean_error(detail), Box::new(cause));
    let outcome = Outcome::Quarantined { reason, error: error.clone(), holds: holds == Hold::Key };
    let report = Report::Quarantined { seq, message, reason, error, holds, cause };
    Decision { report: Some(Box::new(report)), ..outcome.into() }
}
