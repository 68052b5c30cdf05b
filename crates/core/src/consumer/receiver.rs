//! Applies the relay's [rule for suspects](Suspects) to a handler that publishes its messages.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::queues::{KeyQueues, Position};
use crate::publisher::{PublishClass, PublishError};
use crate::relay::suspects::{Failure, Suspects, Verdict};
use crate::relay::{Backoff, is_unanswered};

/// Bounds the entries of messages that never return. Forgetting one only delays its blame.
const FAILING_MAX: usize = 50_000;

/// What is known about the service that the handler publishes to.
#[derive(Default)]
pub(super) struct Receiver {
    suspects: Suspects<Position>,
    /// Messages whose last failure used no attempt.
    failing: HashMap<Position, Failing>,
    state: State,
}

#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    #[default]
    Up,
    Down,
    /// The outage includes a missing response, so a message may have caused it.
    Crashed,
}

#[derive(Default)]
struct Failing {
    was_unreachable: bool,
    retry_at: Option<Instant>,
}

impl Receiver {
    pub(super) fn is_down(&self) -> bool {
        self.state != State::Up
    }

    pub(super) fn may_have_crashed(&self) -> bool {
        self.state == State::Crashed
    }

    pub(super) fn accepted(&mut self, position: Position, started_at: Instant) {
        self.suspects.confirmed(position, started_at, Instant::now());
        self.settled(position);
    }

    pub(super) fn settled(&mut self, position: Position) {
        self.suspects.forget(position);
        self.failing.remove(&position);
        self.state = State::Up;
    }

    /// Keeps a message in memory from being retried for this long.
    pub(super) fn delay(&mut self, position: Position, wait: Duration) {
        self.failing.entry(position).or_default().retry_at = Some(Instant::now() + wait);
    }

    /// Judges a failed publish. After a strike, the message is not due until its backoff ends.
    pub(super) fn failed(
        &mut self,
        position: Position,
        error: &PublishError,
        (started_at, alone): (Instant, bool),
        backoff: Backoff,
    ) -> Verdict {
        let (now, class) = (Instant::now(), error.class());
        let mut failing = self.failing.remove(&position).unwrap_or_default();
        let is_plain = class == PublishClass::Failed && !error.is_ambiguous();
        if is_plain && !failing.was_unreachable {
            self.state = State::Up;
            return Verdict::Attempt;
        }
        // The webhook reports some of a long series of 403s or 404s as plain failures.
        let error = &if is_plain { error.clone().ambiguous() } else { error.clone() };
        let failure = Failure { error, started_at, alone, is_up: !self.is_down() };
        let mut verdict = self.suspects.failed(position, failure, now);
        if verdict == Verdict::Unproven || !(is_unanswered(error) || error.is_ambiguous()) {
            verdict = Verdict::Outage;
        }
        match verdict {
            Verdict::Attempt => return verdict,
            Verdict::Strike(strikes) => {
                failing.retry_at = Some(now + backoff.wait_with_jitter(strikes))
            }
            _ if is_unanswered(error) => self.state = State::Crashed,
            _ => self.state = self.state.max(State::Down),
        }
        if self.failing.len() >= FAILING_MAX {
            self.failing.clear();
        }
        failing.was_unreachable = class == PublishClass::Unreachable;
        self.failing.insert(position, failing);
        verdict
    }

    /// Chooses among the retries that are ready and not backing off.
    pub(super) fn next_retry(&self, queues: &KeyQueues, now: Instant) -> Option<(u64, Position)> {
        let is_due = |(_, position): &(u64, Position)| {
            self.failing.get(position).is_none_or(|failing| failing.retry_at <= Some(now))
        };
        let due = || queues.retries().filter(is_due);
        let index = if self.may_have_crashed() { self.suspects.next_of(due().count()) } else { 0 };
        due().nth(index)
    }

    /// When the messages that are backing off become due.
    pub(super) fn retry_times(&self) -> impl Iterator<Item = Instant> {
        self.failing.values().filter_map(|failing| failing.retry_at)
    }

    pub(super) fn isolates(&mut self, position: Position, now: Instant) -> bool {
        self.suspects.isolates(position, now)
    }
}
