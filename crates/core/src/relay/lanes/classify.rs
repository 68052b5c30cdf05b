//! Stage 5, classify: decides whether a failed publish is the message's fault or the target's.
//!
//! A failure that may be the target's opens the circuit breaker, and its row is queued again. If
//! its class or the [rule for suspects](crate::relay::suspects) points to the message, the row gets
//! a [`Penalty`] and waits in the store.

use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::time::Instant;

use super::control::shutdown::Phase;
use super::order::{Answered, Window};
use super::publish::{Finished, Published};
use super::retry::Penalty;
use super::sink::Sink;
use super::tables::Tables;
use super::watermark::Lanes;
use crate::publisher::{PublishClass, PublishError, RunResult};
use crate::relay::Parts;
use crate::relay::run::is_unanswered;
use crate::relay::suspects::{Failure, REMEMBERED_MAX, Verdict};
use crate::store::delivery::Subscribers;
use crate::store::{Outcome, PublishFailure};

/// An internal task bounds its own wait, and a longer backoff would exceed that bound.
const TASK_BACKOFF_MAX: Duration = Duration::from_secs(5);

/// How long a suspect message is postponed so that others can go first.
const WAIT_BLAMED: Duration = Duration::from_secs(1);
/// How long a message is postponed to free space in a crowded window.
const WAIT_CROWDED: Duration = Duration::from_secs(5);
/// The minimum interval between warnings about a target's postponements.
const LOG_EVERY: Duration = Duration::from_secs(30);

pub(super) struct Classifier {
    parts: Arc<Parts>,
    /// By sink.
    postponements: Vec<Postponements>,
}

/// Outlives the window's entries, because the store does not count failures that use no attempt.
#[derive(Default, Clone)]
struct Postponements {
    by_seq: FxHashMap<i64, u32>,
    logged_at: Option<Instant>,
}

/// One finished publish, with everything that its result may change.
struct Case<'a> {
    parts: &'a Parts,
    postponements: &'a mut Postponements,
    lanes: &'a Lanes,
    window: &'a mut Window,
    sink: &'a mut Sink,
    phase: Phase,
    started_at: Instant,
    now: Instant,
}

impl Classifier {
    pub(super) fn new(parts: &Arc<Parts>) -> Self {
        let postponements = vec![Postponements::default(); parts.targets() + 1];
        Self { parts: Arc::clone(parts), postponements }
    }

    pub(super) fn classify(
        &mut self,
        finished: &Finished,
        Tables { lanes, window, sinks }: &mut Tables,
        phase: Phase,
        now: Instant,
    ) {
        let (parts, started_at) = (&*self.parts, finished.started_at);
        let postponements = &mut self.postponements[finished.sink];
        let sink = &mut sinks[finished.sink];
        let mut case = Case { parts, postponements, lanes, window, sink, phase, started_at, now };
        match &finished.published {
            Published::One { seq, result: Some(Ok(())) } => case.confirmed(*seq),
            // The target did not have its full time, so this says nothing about the message.
            Published::One { seq, result: Some(Err(error)) } if finished.is_cut_short => {
                case.lost(1, error);
                case.requeue(*seq, Answered::No);
            }
            Published::One { seq, result: Some(Err(error)) } => case.failed(*seq, error),
            Published::One { seq, result: None } => case.requeue(*seq, Answered::Yes),
            Published::Skipped { seq } => case.skipped(*seq),
            Published::Run { seqs, result } => case.run_ended(seqs, result),
        }
    }
}

impl Case<'_> {
    fn confirmed(&mut self, seq: i64) {
        if let Some((since, from)) = self.window.get(seq).and_then(|entry| entry.due) {
            self.parts.timings.arrived(self.now - since, from);
        }
        self.window.confirm(seq);
        self.parts.timings.published(self.now - self.started_at);
        self.parts.progress.confirmed(1);
        self.postponements.by_seq.remove(&seq);
        self.sink.confirmed(seq, self.started_at, self.now);
    }

    /// The row leaves the outbox as a published one does, but says nothing about its target's health.
    fn skipped(&mut self, seq: i64) {
        self.window.confirm(seq);
        self.parts.progress.confirmed(1);
        self.postponements.by_seq.remove(&seq);
    }

    fn run_ended(&mut self, seqs: &[i64], result: &RunResult) {
        let is_lost = result.error.as_ref().is_some_and(is_unanswered);
        let answered = if is_lost { Answered::No } else { Answered::Yes };
        self.window.end_run(seqs, result.confirmed, answered);
        let (confirmed, rest) = seqs.split_at(result.confirmed);
        confirmed.iter().for_each(|seq| self.confirmed(*seq));
        let Some(&next) = rest.first() else { return };
        // Once one row is dropped, all later ones must be too.
        let kept = rest.iter().take_while(|seq| self.may_requeue(**seq, answered)).count();
        rest[kept.max(1)..].iter().for_each(|seq| self.window.evict(*seq));
        match &result.error {
            None => self.window.declined(rest),
            // Any of them may be the cause, so none is blamed until it fails by itself.
            Some(error) if is_lost => self.lost(rest.len(), error),
            Some(error) => return self.failed(next, error),
        }
        self.requeue(next, answered);
    }

    fn lost(&mut self, messages: usize, error: &PublishError) {
        self.parts.progress.unknown(messages as u64);
        self.sink.went_down(error, self.now);
    }

    fn failed(&mut self, seq: i64, error: &PublishError) {
        let advised = self.with_advice_on_sharing(seq, error);
        let error = advised.as_ref().unwrap_or(error);

        self.parts.progress.unknown(error.is_outcome_unknown().into());
        if let Some(penalty) = self.judge(seq, error) {
            return self.penalise(seq, penalty, error);
        }
        let must_leave =
            self.phase != Phase::Stopping && self.sink.is_crowded(self.window, self.now);
        if must_leave && !self.sink.has_share() {
            return self.penalise(seq, Penalty::Postpone(WAIT_CROWDED), error);
        }
        self.requeue(seq, if is_unanswered(error) { Answered::No } else { Answered::Yes });
        if must_leave {
            self.window.park(seq, self.sink.mark_of(seq));
        } else if !self.parts.is_strict() {
            self.window.demote(self.sink.index(), seq);
        }
    }

    /// A target also gets a job's topic if one of its messages was sent before its subscriber was deployed.
    fn with_advice_on_sharing(&self, seq: i64, error: &PublishError) -> Option<PublishError> {
        let topic = self.window.get(seq)?.message.as_ref()?.topic();
        let is_rejected = error.is_ambiguous()
            || matches!(error.class(), PublishClass::Failed | PublishClass::Permanent);
        if !is_rejected || !self.parts.subscribers.get()?.shares_by_record(topic) {
            return None;
        }

        Some(error.clone().with_advice(&format!(
            "if this topic is only for its subscribers, run `sendoff subscribers remove {}`",
            Subscribers::PUBLISHED
        )))
    }

    /// `None` for an outage.
    fn judge(&mut self, seq: i64, error: &PublishError) -> Option<Penalty> {
        if let Some(reason) = error.quarantine_reason() {
            return Some(Penalty::Quarantine(reason));
        }
        let Self { started_at, now, .. } = *self;
        let alone = self.window.in_flight_of(self.sink.index()) == 1;
        let failure = Failure { error, started_at, alone, is_up: !self.sink.breaker().is_open() };
        match (error.class(), self.sink.suspects_mut().failed(seq, failure, now)) {
            (PublishClass::Postponed { wait }, _) => Some(self.back_off(seq, wait, error)),
            (_, Verdict::Unproven) => Some(Penalty::Postpone(WAIT_BLAMED)),
            (_, Verdict::Attempt) if self.parts.is_strict() || !error.is_ambiguous() => {
                Some(Penalty::Attempt)
            }
            (_, verdict) => self.maybe_down(seq, error, verdict),
        }
    }

    /// Opens the circuit breaker or keeps it open, unless the target has just shown that it is up.
    fn maybe_down(&mut self, seq: i64, error: &PublishError, verdict: Verdict) -> Option<Penalty> {
        // A rate limiter also accepts some messages and not others, and must still be obeyed.
        let is_throttled = matches!(error.class(), PublishClass::Throttled { .. });
        let is_outage = verdict == Verdict::Outage || is_throttled || self.phase == Phase::Stopping;
        let is_rejected = error.is_ambiguous() && !is_throttled;
        // Otherwise each new failing key would interrupt the others.
        let spares = self.phase == Phase::Running && !self.parts.is_strict();
        if is_outage && is_rejected && spares && self.sink.has_just_confirmed(self.now) {
            return Some(self.back_off(seq, self.sink.backoff(1), error));
        }
        self.sink.topic_failed(self.window.get(seq)?.message.as_ref()?.topic(), is_rejected);
        if is_outage || self.sink.breaker().is_open() {
            self.sink.went_down(error, self.now);
        }
        match verdict {
            _ if is_outage => None,
            Verdict::Strike(strikes) => Some(Penalty::Postpone(self.sink.backoff(strikes))),
            _ => Some(Penalty::Attempt),
        }
    }

    /// Postpones a message for at least `wait`, and longer each time.
    fn back_off(&mut self, seq: i64, wait: Duration, error: &PublishError) -> Penalty {
        let Postponements { by_seq, logged_at } = self.postponements;
        if by_seq.len() >= REMEMBERED_MAX {
            by_seq.clear();
        }
        let count = by_seq.entry(seq).or_default();
        *count = count.saturating_add(1);
        // A first postponement is routine, and the store keeps its reason.
        if *count == 1 {
            return Penalty::Postpone(wait);
        }
        if logged_at.is_none_or(|at| self.now >= at + LOG_EVERY) {
            *logged_at = Some(self.now);
            tracing::warn!(
                event = "publish_postponed",
                target_address = self.sink.shown(),
                seq,
                error = error.detail(),
                "the target keeps postponing messages; retrying with backoff"
            );
        }
        let is_task = self
            .window
            .get(seq)
            .and_then(|entry| entry.message.as_ref())
            .is_some_and(|message| message.is_reserved());
        let backoff_max = if is_task { TASK_BACKOFF_MAX } else { Duration::MAX };
        Penalty::Postpone(wait.max(self.sink.backoff(*count).min(backoff_max)))
    }

    fn penalise(&mut self, seq: i64, penalty: Penalty, error: &PublishError) {
        let Some(entry) = self.window.get(seq) else { return };
        let Some(message) = &entry.message else { return };
        let mut decision = penalty.decide(self.parts, seq, entry, message, error);
        // A retry stores its own count of attempts.
        let is_last = matches!(decision.outcome, Outcome::Quarantined { .. });
        let attempts = entry.attempts.saturating_add(is_last.into());
        decision.failure = Some(Box::new(PublishFailure::new(seq, attempts, error)));
        self.window.decide(seq, decision);
    }

    /// Requeues the row at the head of its key, unless this relay may no longer publish it.
    fn requeue(&mut self, seq: i64, answered: Answered) {
        self.window.requeue(seq, answered);
        if !self.may_requeue(seq, answered) {
            self.window.evict(seq);
        }
    }

    fn may_requeue(&self, seq: i64, answered: Answered) -> bool {
        let Some(entry) = self.window.get(seq) else { return false };
        // Such a row keeps its lane from being released before the lease expires.
        let unknown = answered != Answered::Yes || entry.unknown > 0;
        if self.phase == Phase::Stopping {
            return unknown;
        }
        let owned = self.lanes.get(entry.lane);
        owned.is_some_and(|owned| owned.epoch == entry.epoch && (!owned.vacating || unknown))
    }
}
