//! The running handlers, and their limits: each subscriber's own, and the transactions that all share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::Instant;

use super::attempt::AttemptResult;
use super::buffer::Job;
use super::call::{Control, call};
use super::order::{SubscriberOrder, Work};
use crate::store::delivery::{DeliveryRow, Transition};
use crate::worker::handlers::write_turns::{BUSY_MAX, WriteTurn};
use crate::worker::setup::Setup;
use crate::worker::subscriber::Subscriber;
use crate::worker::suspects;

/// A call that is still running this long after its timeout counts as hung.
const HUNG_AFTER: Duration = Duration::from_secs(2);

/// With write turns, the most messages that share a transaction. A quick handler can turn slow at any time, and
/// this many of half a second each still end within the 5 s that drivers wait for the lock.
const TURN_BATCH_MAX: u128 = 8;

/// One call of a handler.
pub(super) struct Run {
    pub(super) subscriber: usize,
    pub(super) jobs: Vec<Job>,
    pub(super) started_at: Instant,
    /// When the handler was called, which may follow a call to the store. Its timeout counts from then.
    called_at: Arc<OnceLock<Instant>>,
    /// One for each job, once the run has started.
    controls: Vec<Control>,
}

impl Run {
    pub(super) fn new(subscriber: usize, jobs: Vec<Job>, now: Instant) -> Self {
        Self { subscriber, jobs, started_at: now, called_at: Arc::default(), controls: Vec::new() }
    }

    /// Takes the result that the handler has set for a job, unless its transaction has stored it.
    pub(super) fn take_result(&self, job: usize) -> Option<String> {
        self.controls.get(job)?.claim.take_delivery_result()
    }

    pub(super) fn work(&self) -> Work {
        let is_backlog = self.jobs.iter().all(|job| job.row.queue_kind().is_backlog());
        if is_backlog { Work::Backlog } else { Work::Retries }
    }

    pub(super) fn is_hung(&self, setup: &Setup, now: Instant) -> bool {
        self.outlasts_timeout(setup, HUNG_AFTER, now)
    }

    pub(super) fn is_overdue(&self, setup: &Setup, now: Instant) -> bool {
        self.outlasts_timeout(setup, Duration::ZERO, now)
    }

    /// A transaction is rolled back at its timeout, which ends the run unless it is a tick.
    fn outlasts_timeout(&self, setup: &Setup, margin: Duration, now: Instant) -> bool {
        let subscriber = &setup.subscribers[self.subscriber];
        let can_hang = !subscriber.holds_transaction() || subscriber.schedule.is_some();
        can_hang && self.called_at.get().is_some_and(|at| now >= *at + subscriber.timeout + margin)
    }
}

/// One subscriber's part of the running handlers.
#[derive(Clone, Copy, Default)]
struct Share {
    runs: usize,
    /// How many of the runs are hung.
    hung: usize,
    /// How long its latest transaction took for each message.
    message_took: Duration,
}

/// How the worker's transactions are used.
#[derive(Default)]
struct Transactions {
    free: usize,
    running_ticks: usize,
    idle_schedules: usize,
    /// The subscribers that take messages and have no transaction.
    idle_subscribers: usize,
}

pub(super) struct Slots {
    setup: Arc<Setup>,
    /// By id, and so oldest first.
    runs: BTreeMap<u64, Run>,
    /// By subscriber.
    shares: Vec<Share>,
    order: SubscriberOrder,
    last: u64,
    /// The id of a suspect's run, until another run starts beside it.
    alone: Option<u64>,
    /// The run that has the write turn, by its id.
    turn: Option<(u64, WriteTurn)>,
    /// The turn of the next run. It begins before the claim, or a writer that needs no claim would always get in first.
    reserved_turn: Option<WriteTurn>,
    /// No transaction may start, because of a pause or another writer's turn.
    awaits_turn: bool,
}

impl Slots {
    pub(super) fn new(setup: &Arc<Setup>) -> Self {
        Self {
            setup: Arc::clone(setup),
            runs: BTreeMap::new(),
            shares: vec![Share::default(); setup.subscribers.len()],
            order: SubscriberOrder::new(setup.subscribers.len()),
            last: 0,
            alone: None,
            turn: None,
            reserved_turn: None,
            awaits_turn: false,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.runs.len()
    }

    pub(super) fn of(&self, subscriber: usize) -> usize {
        self.shares[subscriber].runs
    }

    /// How many of the subscriber's handlers may run at once.
    pub(super) fn limit(&self, subscriber: usize) -> usize {
        self.setup.subscribers[subscriber].handlers_max(self.shares[subscriber].hung)
    }

    /// How many of the subscriber's messages may share a transaction. With write turns, they must fit between two pauses.
    pub(super) fn batch_max(&self, subscriber: usize) -> usize {
        let configured = self.setup.subscribers[subscriber].handler.batch_max();
        if self.setup.handler_turns.is_none() {
            return configured;
        }

        let fitting =
            BUSY_MAX.as_micros() / self.shares[subscriber].message_took.as_micros().max(1);
        configured.min(fitting.clamp(1, TURN_BATCH_MAX) as usize)
    }

    /// Reserves the write turn if a subscriber has work for a transaction. If that must wait, returns when to try again.
    pub(super) fn seek_write_turn(
        &mut self,
        has_work: impl Fn(usize) -> bool,
        now: Instant,
    ) -> Option<Instant> {
        let turns = self.setup.handler_turns.as_ref()?;
        let has_turn = self.turn.is_some() || self.reserved_turn.is_some();
        let is_wanted = self.setup.subscribers.iter().enumerate().any(|(index, subscriber)| {
            subscriber.holds_transaction() && self.of(index) < self.limit(index) && has_work(index)
        });

        let wait = match (has_turn, is_wanted) {
            (true, _) => None,
            (false, true) => turns.try_begin().map(|turn| self.reserved_turn = Some(turn)).err(),
            (false, false) => turns.next_check(),
        };
        self.awaits_turn = wait.is_some();
        wait.filter(|_| is_wanted).map(|wait| now + wait)
    }

    pub(super) fn end_reserved_turn(&mut self) {
        self.reserved_turn = None;
    }

    /// Whether hung calls fill all the subscriber's places.
    pub(super) fn is_stuck(&self, subscriber: usize) -> bool {
        let is_schedule = self.setup.subscribers[subscriber].schedule.is_some();
        let places = if is_schedule { 1 } else { self.limit(subscriber) };
        self.shares[subscriber].hung >= places
    }

    pub(super) fn count_hung(&mut self, now: Instant) {
        self.shares.iter_mut().for_each(|share| share.hung = 0);
        for run in self.runs.values().filter(|run| run.is_hung(&self.setup, now)) {
            self.shares[run.subscriber].hung += 1;
        }

        // A hung tick's transaction was rolled back at its timeout.
        self.turn.take_if(|(id, _)| self.runs[id].is_hung(&self.setup, now));
    }

    pub(super) fn runs(&self) -> impl DoubleEndedIterator<Item = &Run> {
        self.runs.values()
    }

    /// The waiting subscriber that gets the next free slot.
    pub(super) fn next(&self, is_waiting: impl Fn(usize) -> bool) -> Option<usize> {
        self.next_with(&self.shares, is_waiting)
    }

    /// Whether a suspect of this subscriber can start. A suspect may use a transaction that is kept for others.
    pub(super) fn has_room(&self, subscriber: usize) -> bool {
        let one = &self.setup.subscribers[subscriber];
        self.of(subscriber) < self.limit(subscriber)
            && (!one.holds_transaction() || self.transactions(&self.shares).free > 0)
    }

    fn transactions(&self, shares: &[Share]) -> Transactions {
        let mut transactions =
            Transactions { free: self.setup.concurrency, ..Transactions::default() };

        for (subscriber, share) in self.setup.subscribers.iter().zip(shares) {
            if !subscriber.holds_transaction() {
                continue;
            }

            // A hung tick's transaction was rolled back at its timeout.
            let used = share.runs - share.hung;
            transactions.free -= used;
            if subscriber.schedule.is_some() {
                transactions.running_ticks += used;
                transactions.idle_schedules += usize::from(share.runs == 0);
            } else if !subscriber.is_for_give_ups() {
                transactions.idle_subscribers += usize::from(share.runs == 0);
            }
        }

        if self.awaits_turn {
            transactions.free = 0;
        }
        transactions
    }

    /// How many of the free transactions a subscriber with this many runs must leave to idle ones.
    fn kept_from(
        &self,
        subscriber: &Subscriber,
        runs: usize,
        transactions: &Transactions,
    ) -> usize {
        let idle = if runs > 0 {
            transactions.idle_subscribers + transactions.idle_schedules
        } else if subscriber.schedule.is_some() && transactions.running_ticks > 0 {
            // Schedules often share a time, so together they count as one busy subscriber.
            transactions.idle_subscribers
        } else {
            0
        };
        idle.min(self.setup.concurrency.div_ceil(4))
    }

    fn next_with(&self, shares: &[Share], is_waiting: impl Fn(usize) -> bool) -> Option<usize> {
        let transactions = self.transactions(shares);
        let may_start = |index: &usize| {
            let (one, runs) = (&self.setup.subscribers[*index], shares[*index].runs);
            is_waiting(*index)
                && runs < self.limit(*index)
                && (!one.holds_transaction()
                    || transactions.free > self.kept_from(one, runs, &transactions))
        };

        self.order.next((0..shares.len()).filter(may_start), |index| shares[index].runs)
    }

    /// How many of the free slots each of the waiting subscribers would get.
    pub(super) fn free_for(&self, is_waiting: impl Fn(usize) -> bool) -> Vec<usize> {
        let mut shares = self.shares.clone();
        while let Some(next) = self.next_with(&shares, &is_waiting) {
            let one = &self.setup.subscribers[next];
            shares[next].runs =
                if one.holds_transaction() { shares[next].runs + 1 } else { self.limit(next) };
        }
        shares.iter().zip(&self.shares).map(|(then, now)| then.runs - now.runs).collect()
    }

    /// Returns until when no handler may start, because a suspect runs alone or waits to run alone.
    pub(super) fn closed_until(&self, has_suspect: bool, now: Instant) -> Option<Instant> {
        let (id, oldest) = self.runs.first_key_value()?;
        let wait = match self.alone == Some(*id) {
            true => suspects::ALONE_FOR,
            false => has_suspect.then_some(suspects::WAITS_FOR)?,
        };
        Some(oldest.started_at + wait).filter(|until| now < *until)
    }

    /// Notes that another handler starts. Returns the suspect that was running alone until now.
    pub(super) fn join(&mut self) -> Option<&DeliveryRow> {
        Some(&self.runs.get(&self.alone.take()?)?.jobs.first()?.row)
    }

    /// Signals the handler of an aborted delivery. Returns whether one is running.
    pub(super) fn abort(&mut self, row: &DeliveryRow) -> bool {
        let mut jobs =
            self.runs.values_mut().flat_map(|run| run.jobs.iter_mut().zip(&run.controls));
        let Some((job, control)) = jobs.find(|(job, _)| job.row.seq == row.seq) else {
            return false;
        };

        job.row.is_aborted = true;
        control.abort.send_replace(true);
        true
    }

    pub(super) fn start(
        &mut self,
        mut run: Run,
    ) -> impl Future<Output = (u64, AttemptResult)> + use<> {
        self.last += 1;
        let (id, subscriber) = (self.last, run.subscriber);
        self.shares[subscriber].runs += 1;
        self.order.started(subscriber);

        let suspect = run.jobs.first().map(|job| &job.row).filter(|row| suspects::is_suspect(row));
        self.alone = suspect.filter(|_| self.runs.is_empty()).map(|_| id);
        let suspicion =
            |row| Transition::Suspect(suspects::while_running(row, self.alone.is_some()));
        let before = suspect.map(|row| suspicion(row).of(row));
        if let Some(turns) = &self.setup.handler_turns
            && self.setup.subscribers[subscriber].holds_transaction()
        {
            self.turn = Some((id, self.reserved_turn.take().unwrap_or_else(|| turns.begin())));
        }

        let called_at = Arc::clone(&run.called_at);
        let (controls, running) = call(&self.setup, subscriber, &run.jobs, before, called_at);
        run.controls = controls;
        self.runs.insert(id, run);
        running.map(move |result| (id, result))
    }

    pub(super) fn end(&mut self, id: u64, now: Instant) -> Option<Run> {
        let run = self.runs.remove(&id)?;
        self.turn.take_if(|(holder, _)| *holder == id);

        let share = &mut self.shares[run.subscriber];
        share.runs -= 1;
        if self.setup.subscribers[run.subscriber].holds_transaction() {
            let took = now - run.started_at;
            self.order.charge(run.subscriber, took);
            share.message_took = took / u32::try_from(run.jobs.len().max(1)).unwrap_or(u32::MAX);
        }
        if run.is_hung(&self.setup, now) {
            self.count_hung(now);
        }
        Some(run)
    }

    pub(super) fn assert_invariants(&self) {
        let counted_runs: usize = self.shares.iter().map(|share| share.runs).sum();
        assert_eq!(counted_runs, self.runs.len(), "the shares count every run");
        assert!(self.shares.iter().all(|share| share.hung <= share.runs), "a hung run is running");

        let mut lines = BTreeSet::new();
        for Job { row, .. } in self.runs().flat_map(|run| &run.jobs) {
            assert!(row.line.is_none_or(|line| lines.insert(line)), "{row:?} runs beside its key");
        }
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.runs.keys().copied().collect()
    }
}
