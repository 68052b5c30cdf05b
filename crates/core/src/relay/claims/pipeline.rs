//! Publishes the rows of one claim.
//!
//! The rows form sequences: one in total order, or one per key. Sequences run concurrently within
//! each target's in-flight limit. Each advances by ordered runs if it can, otherwise row by row.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use super::capacity::Capacity;
use super::publish::{Delivered, Delivery, End};
use super::retry::concerns_target;
use super::sequences::sequences;
use super::stop::Stop;
use super::turns::{Turns, is_heavy, turn_length};
use crate::barrier::members::publishes::Verdict;
use crate::message::Message;
use crate::publisher::{PublishClass, PublishError, RunResult};
use crate::relay::guard;
use crate::relay::limit::Limit;
use crate::relay::policy::Hold;
use crate::relay::report::Progress;
use crate::relay::run::{RUN_MIN, RunLength, is_unanswered, publish_run, run_len};
use crate::relay::timings::Timings;
use crate::store::{ActionRequest, Age, ClaimedRow};

/// How long a claim keeps starting publishes, whatever the timeout. This bounds shutdown,
/// which waits for the claim.
const STARTS_FOR_MAX: Duration = Duration::from_millis(2_500);

/// A claim cannot wait for late confirmations, so it starts low and raises its limit as they come.
const IN_FLIGHT_FIRST: usize = 32;

/// State that carries over from one claim to the next.
#[derive(Default)]
pub(super) struct Pacing {
    run_lengths: HashMap<usize, RunLength>,
    /// By target. Only per-key order has these limits and turns.
    in_flight: Vec<Limit>,
    pub(super) turns: Option<Turns>,
    /// The rows that operators want to remove. Claims skip them and their keys.
    pub(super) handovers: Vec<ActionRequest>,
}

impl Pacing {
    pub(super) fn by_key(targets: usize, poll: Duration) -> Self {
        let in_flight = (0..targets).map(|_| Limit::starting_at(IN_FLIGHT_FIRST)).collect();
        Self { in_flight, turns: Some(Turns::new(poll)), ..Self::default() }
    }

    /// Whether claims may leave out pending rows.
    pub(super) fn skips_rows(&self) -> bool {
        !self.handovers.is_empty() || self.turns.as_ref().is_some_and(|turns| !turns.is_empty())
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether the row follows one of its key that this claim has quarantined.
fn is_held(row: &ClaimedRow, held_keys: &HashSet<Arc<str>>) -> bool {
    row.key.as_ref().is_some_and(|key| held_keys.contains(key))
}

pub(super) struct Pipeline<'a> {
    delivery: &'a Delivery,
    pacing: &'a Mutex<Pacing>,
    progress: &'a Progress,
    timings: &'a Timings,
    /// When the claim was requested, and when it arrived.
    started: Instant,
    claimed_at: Instant,
    /// By target.
    capacity: Vec<Capacity>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    has_begun: bool,
    in_flight: u64,
    /// Targets that failed during this claim.
    down: Vec<usize>,
    delivered: Vec<Delivered>,
}

impl<'a> Pipeline<'a> {
    pub(super) fn new(
        delivery: &'a Delivery,
        pacing: &'a Mutex<Pacing>,
        progress: &'a Progress,
        timings: &'a Timings,
        started: Instant,
    ) -> Self {
        let capacity = delivery.routes.list().iter().enumerate().map(|(place, target)| {
            let limit = guard::limits(&*target.publisher).map_or(1, |limits| limits.in_flight_max);
            let fitting = lock(pacing).in_flight.get(place).map_or(usize::MAX, Limit::get);
            Capacity::new(fitting, limit)
        });
        let (capacity, claimed_at) = (capacity.collect(), Instant::now());
        Self {
            delivery,
            pacing,
            progress,
            timings,
            started,
            claimed_at,
            capacity,
            state: Mutex::default(),
        }
    }

    /// Publishes until time runs out, failures hold back the rest, or the stop cancels it.
    pub(super) async fn publish(self, rows: &[ClaimedRow], stop: &mut Stop<'_>) -> Vec<Delivered> {
        let sequences = sequences(rows, self.delivery.hold);
        let turn_ends = self.claimed_at + turn_length(self.claimed_at - self.started);
        let all = join_all(sequences.iter().map(|sequence| {
            let is_busy = self.delivery.hold == Hold::Key && is_heavy(sequence.len(), rows.len());
            self.publish_sequence(sequence, is_busy.then_some(turn_ends))
        }));
        if stop.unless_cancelled(all).await.is_none() {
            self.progress.unknown(lock(&self.state).in_flight);
            self.progress.are_in_flight(0);
            join_all((0..self.capacity.len()).map(|target| self.delivery.reset(target))).await;
        }
        for (capacity, limit) in self.capacity.iter().zip(&mut lock(self.pacing).in_flight) {
            capacity.adapt(limit, self.delivery.timeout);
        }
        std::mem::take(&mut lock(&self.state).delivered)
    }

    async fn publish_sequence(&self, mut rows: &[&ClaimedRow], turn_ends: Option<Instant>) {
        // Rows of a declined run that are still to be published singly.
        let mut singles: usize = 0;
        let mut held_keys = HashSet::new();

        while let Some(row) = rows.first() {
            if is_held(row, &held_keys) {
                rows = &rows[1..];
                continue;
            }

            let failure = match self.delivery.route(row) {
                Err(end) => {
                    self.progress.begun(1);
                    Some(*end)
                }
                Ok((message, target)) => {
                    let run = target
                        .filter(|_| singles == 0)
                        .and_then(|target| self.run_at(rows, target, &held_keys));
                    let messages = run.as_deref().unwrap_or(std::slice::from_ref(message));
                    let Some(result) = self.send(rows, messages, target).await else { return };
                    rows = &rows[result.confirmed..];
                    let rest = &messages[result.confirmed..];
                    let declined = if result.error.is_none() { rest.len() } else { 0 };
                    singles = singles.saturating_sub(1).max(declined);
                    result.error.map(|error| self.failure(rows[0], rest, error))
                }
            };
            if let Some(end) = failure {
                if self.delivery.holds_key(rows[0], &end) {
                    held_keys.extend(rows[0].key.clone());
                }
                if !self.record_failure(rows[0], end) {
                    return;
                }
                rows = &rows[1..];
            }
            if turn_ends.is_some_and(|at| Instant::now() >= at) {
                return;
            }
        }
    }

    /// The ordered run that starts at the first row, if there is one.
    fn run_at(
        &self,
        rows: &[&ClaimedRow],
        target: usize,
        held_keys: &HashSet<Arc<str>>,
    ) -> Option<Vec<Arc<Message>>> {
        if rows.len() < RUN_MIN {
            return None;
        }
        let len_max = lock(self.pacing).run_lengths.entry(target).or_default().get();
        let mut run = Vec::new();
        let candidates =
            rows.iter().take(len_max.min(self.capacity[target].limit)).map_while(|row| {
                let (message, to) =
                    self.delivery.route(row).ok().filter(|_| !is_held(row, held_keys))?;
                run.push(Arc::clone(message));
                (to == Some(target)).then_some(message)
            });
        let len = run_len(&*self.delivery.routes.list()[target].publisher, candidates)?;
        run.truncate(len);
        Some(run)
    }

    /// Publishes one message or a run, and records the confirmations. `None` if it may not start.
    async fn send(
        &self,
        rows: &[&ClaimedRow],
        messages: &[Arc<Message>],
        target: Option<usize>,
    ) -> Option<RunResult> {
        let (len, timeout) = (messages.len(), self.delivery.timeout);
        let _permits = match target {
            Some(target) => self.capacity[target].acquire(len).await,
            None => None,
        };
        let verdict = self.delivery.check_members(rows, messages).await;
        let now = Instant::now();
        let time = self.begin(messages, target, now)?;

        let unsent = match verdict {
            Verdict::Publish => None,
            _ if len > 1 => Some(RunResult::declined()),
            Verdict::Skip => Some(RunResult::confirmed(1)),
            Verdict::Postpone(error) => Some(RunResult::failed(0, error)),
        };
        if let Some(result) = unsent {
            self.end(len, &rows[..result.confirmed], Duration::ZERO);
            return Some(result);
        }

        let outgoing = self.delivery.outgoing(target, rows, messages);
        let result = match target.filter(|_| len > 1) {
            Some(target) => {
                publish_run(&*self.delivery.routes.list()[target].publisher, &outgoing, time).await
            }
            None => match self.delivery.publish(target, &outgoing[0], time).await {
                Ok(()) => RunResult::confirmed(1),
                Err(error) => RunResult::failed(0, error),
            },
        };
        let took = now.elapsed();
        self.end(len, &rows[..result.confirmed], took);
        let Some(target) = target else { return Some(result) };
        self.delivery.confirmed(target, &messages[..result.confirmed], now);
        if let Some(length) = lock(self.pacing).run_lengths.get_mut(&target) {
            match (len, result.confirmed) {
                (1, 0) => {}
                (1, _) => length.after_confirmation(took, timeout),
                _ => length.after_run(len, &result, took, timeout),
            }
        }
        if result.confirmed > 0 {
            self.capacity[target].confirmed(result.confirmed, took);
        }
        if result.error.as_ref().is_some_and(|error| error.class() == PublishClass::TimedOut) {
            self.capacity[target].timed_out(len - result.confirmed);
            self.delivery.reset(target).await;
        } else if self.claimed_at.elapsed() < timeout / 4 {
            self.capacity[target].answered_early(result.confirmed.max(1));
        }
        Some(result)
    }

    /// Counts the messages as in flight and returns their timeout, unless they have to wait.
    fn begin(
        &self,
        messages: &[Arc<Message>],
        target: Option<usize>,
        now: Instant,
    ) -> Option<Duration> {
        let (used, timeout) = (now - self.started, self.delivery.timeout);
        let (mut state, pacing) = (lock(&self.state), lock(self.pacing));
        let is_long = now - self.claimed_at > STARTS_FOR_MAX;
        if (state.has_begun && (used > timeout / 2 || is_long))
            || target.is_some_and(|target| state.down.contains(&target))
            || pacing.turns.as_ref().is_some_and(|turns| turns.withholds(&messages[0], target))
        {
            return None;
        }
        state.has_begun = true;
        state.in_flight += messages.len() as u64;
        self.progress.begun(messages.len() as u64);
        self.progress.are_in_flight(state.in_flight);
        Some((timeout * 3 / 2).saturating_sub(used).min(timeout))
    }

    fn end(&self, sent: usize, confirmed: &[&ClaimedRow], took: Duration) {
        let (mut state, since_claim) = (lock(&self.state), self.claimed_at.elapsed());
        state.in_flight -= sent as u64;
        self.progress.are_in_flight(state.in_flight);
        for row in confirmed {
            self.timings.published(took);
            if let Some(Age { so_far, from }) = row.age {
                self.timings.arrived(so_far + since_claim, from);
            }
            state.delivered.push(self.delivery.delivered(row, End::Published));
        }
    }

    /// The result of `row`, the first of the `unconfirmed` messages of a publish.
    fn failure(&self, row: &ClaimedRow, unconfirmed: &[Arc<Message>], error: PublishError) -> End {
        let message = &unconfirmed[0];
        // Without a backoff, its attempts would run out at once.
        let backs_off =
            lock(self.pacing).turns.as_ref().is_none_or(|all| all.can_back_off(message));
        if unconfirmed.len() > 1 && is_unanswered(&error) {
            // Any of them may be the cause, so none is charged an attempt.
            self.progress.unknown(unconfirmed.len() as u64 - 1);
        } else if backs_off || error.quarantine_reason().is_some() {
            return self.delivery.failed(row, message, error);
        }
        End::Failed { message: Message::clone(message), error, counts: false }
    }

    /// Returns whether the row's sequence continues.
    fn record_failure(&self, row: &ClaimedRow, end: End) -> bool {
        let Delivery { hold, routes, store, .. } = self.delivery;
        let mut state = lock(&self.state);
        if let (Hold::Key, End::Failed { message, error, .. }) = (hold, &end)
            && concerns_target(message, error)
            && let Some(target) = routes.place_of(message.topic())
        {
            // Report an outage once per claim, not once per key.
            if state.down.contains(&target) {
                self.progress.unknown(u64::from(is_unanswered(error)));
                return false;
            }
            state.down.push(target);
        }
        let is_quarantined = matches!(end, End::Quarantined { .. }) && store.can_quarantine();
        state.delivered.push(self.delivery.delivered(row, end));
        is_quarantined
    }
}
