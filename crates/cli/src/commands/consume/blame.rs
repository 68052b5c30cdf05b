//! Decides whether a failed request is the message's fault or an outage of the application.
//!
//! A 404 or a timeout could be either. Like the relay, this assumes an outage until the application
//! has repeatedly accepted other messages between the failures of this one.

use std::collections::HashMap;
use std::time::Duration;

use sendoff::PublishError;
use sendoff::publisher::PublishClass;

/// How many times others must get through between a message's failures before it loses an attempt.
const STRIKES_TO_BLAME: u32 = 2;
/// Bounds the entries of messages that never return. Forgetting one only delays its blame.
const SUSPECTS_MAX: usize = 50_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Permanent,
    Attempt,
    /// With the pause that the application asked for.
    Outage(Duration),
}

#[derive(Debug, Default)]
pub(super) struct Blame {
    /// Counts failures, to order them against the starts of requests.
    clock: u64,
    /// The latest start of a request that succeeded.
    accepted_at: u64,
    /// Messages whose last failure was treated as an outage.
    suspects: HashMap<String, Suspect>,
}

#[derive(Debug)]
struct Suspect {
    failed_at: u64,
    class: PublishClass,
    strikes: u32,
}

impl Blame {
    pub(super) fn now(&self) -> u64 {
        self.clock
    }

    pub(super) fn accepted(&mut self, id: &str, started: u64) {
        self.accepted_at = self.accepted_at.max(started);
        self.suspects.remove(id);
    }

    pub(super) fn failed(&mut self, id: String, error: &PublishError) -> Fault {
        let (class, last) = (error.class(), self.suspects.remove(&id));
        // The webhook reports some of a long series of 403s or 404s as plain failures.
        let follows_outage = last.as_ref().is_some_and(|last| last.class != PublishClass::Failed);
        let (is_unclear, pause) = match class {
            PublishClass::Permanent | PublishClass::TooLarge => return Fault::Permanent,
            PublishClass::Failed if !error.is_ambiguous() && !follows_outage => {
                return Fault::Attempt;
            }
            PublishClass::Failed | PublishClass::Lost | PublishClass::TimedOut => {
                (true, Duration::ZERO)
            }
            PublishClass::Unreachable => (error.is_ambiguous(), Duration::ZERO),
            PublishClass::Throttled { wait } | PublishClass::Postponed { wait } => (false, wait),
        };
        let strikes = last.map_or(0, |last| {
            last.strikes + u32::from(is_unclear && self.accepted_at >= last.failed_at)
        });
        if strikes >= STRIKES_TO_BLAME {
            return Fault::Attempt;
        }
        if self.suspects.len() >= SUSPECTS_MAX {
            self.suspects.clear();
        }
        self.clock += 1;
        self.suspects.insert(id, Suspect { failed_at: self.clock, class, strikes });
        Fault::Outage(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTAGE: Fault = Fault::Outage(Duration::ZERO);

    fn unclear() -> [PublishError; 4] {
        [
            PublishError::unreachable("404").ambiguous(),
            PublishError::failed("401").ambiguous(),
            PublishError::new(PublishClass::Lost, "502"),
            PublishError::new(PublishClass::TimedOut, "no answer"),
        ]
    }

    /// Fails one message four times, each after another message was accepted.
    fn among_successes(error: &PublishError) -> [Fault; 4] {
        let mut blame = Blame::default();
        [(); 4].map(|()| {
            blame.accepted("other", blame.now());
            blame.failed("a".to_owned(), error)
        })
    }

    #[test]
    fn an_unclear_failure_is_an_attempt_only_while_later_requests_succeed() {
        for error in unclear() {
            assert_eq!(among_successes(&error), [OUTAGE, OUTAGE, Fault::Attempt, OUTAGE]);
            let mut blame = Blame::default();
            let before_the_outage = blame.now();
            for _ in 0..10 {
                assert_eq!(blame.failed("a".to_owned(), &error), OUTAGE);
                blame.accepted("slow", before_the_outage);
            }
        }
    }

    #[test]
    fn a_clear_failure_does_not_depend_on_other_messages() {
        let wait = Duration::from_secs(7);
        for (error, fault) in [
            (PublishError::unreachable("503"), OUTAGE),
            (PublishError::new(PublishClass::Throttled { wait }, "429"), Fault::Outage(wait)),
            (PublishError::failed("500"), Fault::Attempt),
            (PublishError::permanent("422"), Fault::Permanent),
            (PublishError::too_large("413"), Fault::Permanent),
        ] {
            assert_eq!(among_successes(&error), [fault; 4], "{error}");
        }
    }
}
