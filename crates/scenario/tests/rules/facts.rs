//! Questions about the ledger that several rules ask.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use super::Violation;
use super::usage::{self, Account, Usage};
use crate::entries::{Command, Fault, Setting};
use crate::ledger::{Act, Call, Job, Ledger, Moment, NEVER, Span, is_within};
use crate::scenario::{Definition, Scenario};
use crate::view::Row;
use crate::world::World;

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const EVER: Span = Duration::ZERO..NEVER;

pub(super) const REQUEUES: &[Command] = &[Command::Retry, Command::RequeueAll, Command::RetryBatch];
pub(super) const REPEATS: &[Command] = &[Command::Resend, Command::RunAgain];
pub(super) const BATCH_CANCELS: &[Command] = &[Command::CancelBatch, Command::AbortBatch];
pub(super) const CANCELS: &[Command] = &[Command::CancelBatch, Command::AbortBatch, Command::Abort];
pub(super) const DELETES: &[Command] =
    &[Command::Discard, Command::DiscardQuarantined, Command::Cancel];

pub(super) struct Facts<'a> {
    pub(super) world: &'a World,
    pub(super) scenario: &'a Scenario,
    pub(super) ledger: &'a Ledger,
    pub(super) jobs: BTreeMap<&'a Job, History<'a>>,
    /// The calls of each subscriber and key, in order. Give-up handlers have no order.
    pub(super) lines: BTreeMap<(&'a str, &'a str), Vec<&'a Call>>,
    /// The calls that count against each limit, in the order of their grants.
    pub(super) usages: BTreeMap<Account, Vec<Usage<'a>>>,
    /// The commands that were carried out, by the message or batch that they name, or else by "".
    acts_by_id: BTreeMap<&'a str, Vec<&'a Act>>,
    pub(super) violations: RefCell<Vec<Violation>>,
}

#[derive(Default)]
pub(super) struct History<'a> {
    pub(super) calls: Vec<&'a Call>,
    pub(super) rows: Vec<(Moment, &'a Row)>,
}

pub(super) fn overlap(first: &Span, second: &Span) -> bool {
    first.start <= second.end && second.start <= first.end
}

pub(super) fn until(end: Moment) -> Span {
    Duration::ZERO..end
}

pub(super) fn last(length: Duration, end: Moment) -> Span {
    end.saturating_sub(length)..end
}

impl<'a> Facts<'a> {
    pub(super) fn new(world: &'a World, ledger: &'a Ledger) -> Self {
        let mut jobs = BTreeMap::<_, History<'_>>::new();
        let mut lines = BTreeMap::<_, Vec<_>>::new();
        for call in &ledger.calls {
            jobs.entry(&call.job).or_default().calls.push(call);
            if let Some(key) = &call.key
                && !call.job.is_give_up()
            {
                lines.entry((&*call.job.subscriber, &**key)).or_default().push(call);
            }
        }

        for view in &ledger.views {
            for row in &view.rows {
                jobs.entry(&row.job).or_default().rows.push((view.at, row));
            }
        }

        let mut acts_by_id = BTreeMap::<_, Vec<_>>::new();
        for act in ledger.acts.iter().filter(|act| !act.was_in_flight) {
            acts_by_id.entry(act.id.as_deref().unwrap_or_default()).or_default().push(act);
        }

        let mut facts = Self {
            world,
            scenario: &world.scenario,
            ledger,
            jobs,
            lines,
            usages: BTreeMap::new(),
            acts_by_id,
            violations: RefCell::default(),
        };
        facts.usages = usage::collect(&facts);
        facts
    }

    pub(super) fn report(&self, kind: &'static str, at: Moment, subject: impl Display) {
        let at = at.min(self.ledger.views.last().unwrap().at);
        self.violations.borrow_mut().push(Violation { kind, at, subject: subject.to_string() });
    }

    pub(super) fn calls(&self, job: &Job) -> &[&'a Call] {
        self.jobs.get(job).map_or(&[], |history| &history.calls)
    }

    pub(super) fn rows(&self, job: &Job) -> &[(Moment, &'a Row)] {
        self.jobs.get(job).map_or(&[], |history| &history.rows)
    }

    pub(super) fn is_applied(&self, job: &Job, by: Moment) -> bool {
        self.calls(job).iter().any(|call| call.is_applied && call.span.start < by)
    }

    /// The options that a call ran with.
    pub(super) fn definition(&self, call: &Call) -> &'a Definition {
        let version = self.ledger.processes[call.process].version;
        self.scenario.versions_of(call.job.owner()).nth(version).unwrap()
    }

    /// The options of the latest deploy.
    pub(super) fn current(&self, name: &str, at: Moment) -> Option<&'a Definition> {
        let started = self.ledger.processes.iter().filter(|process| process.span.start < at);
        self.scenario.versions_of(name).nth(started.map(|process| process.version).max()?)
    }

    pub(super) fn ever_has(&self, name: &str, setting: Setting) -> bool {
        self.scenario.versions_of(name).any(|definition| definition.has(setting))
    }

    pub(super) fn always_has(&self, name: &str, setting: Setting) -> bool {
        self.ever_has(name, setting)
            && self.scenario.versions_of(name).all(|definition| definition.has(setting))
    }

    pub(super) fn always_takes(&self, name: &str, topic: &str) -> bool {
        self.scenario.versions_of(name).all(|definition| definition.topics.contains(&topic))
    }

    /// The deliveries that a message must have had, or was seen to have.
    pub(super) fn owed(&self, id: &str, topic: &str) -> Vec<Job> {
        let names = self.scenario.versions[0].iter().map(|definition| definition.name);
        let jobs = names.map(|name| Job::new(name, id));
        jobs.filter(|job| self.always_takes(&job.subscriber, topic) || self.jobs.contains_key(job))
            .collect()
    }

    /// Whether the workers were healthy throughout, and had got over every earlier fault.
    pub(super) fn is_calm(&self, span: &Span) -> bool {
        self.world.is_virtual() && !self.has_fault(span)
    }

    pub(super) fn has_fault(&self, span: &Span) -> bool {
        let widened = span.start.saturating_sub(self.world.lease() + SECOND * 4)..span.end;
        let disturbs = |(fault, time): &(Fault, Span)| {
            *fault != Fault::TargetOutage && overlap(time, &widened)
        };
        self.ledger.faults.iter().any(disturbs)
    }

    /// If so, the database's times are not those of the ledger.
    pub(super) fn is_clock_set_back(&self) -> bool {
        self.ledger.faults.iter().any(|(fault, _)| *fault == Fault::ClockSetBack)
    }

    /// Whether the call's worker had its lease. A worker without one may run beside its successor.
    pub(super) fn had_lease(&self, call: &Call) -> bool {
        // After a shared transaction fails, its messages run again under the same claim.
        let previous = self
            .calls(&call.job)
            .iter()
            .rfind(|other| other.process == call.process && other.span.start < call.span.start);
        let shared = previous.filter(|other| !other.is_alone() && !other.kept_claim);
        let claimed_at = shared.map_or(call.span.start, |other| other.span.start);

        call.kept_claim || self.is_calm(&(claimed_at..call.span.end))
    }

    pub(super) fn was_claimed_again(&self, call: &Call) -> bool {
        self.ledger.claims.iter().any(|claim| claim.seq == call.seq && claim.at > call.claimed_at)
    }

    /// The commands of these kinds that may have applied to the job, directly or through its batch.
    pub(super) fn acts(&self, commands: &[Command], job: &Job) -> impl Iterator<Item = &'a Act> {
        let batch = self.batch_of(&job.id);
        let parent = batch.and_then(|batch| self.ledger.batches[batch].parent.as_deref());

        let mut acts = Vec::<&'a Act>::new();
        for id in ["", &job.id].into_iter().chain(batch).chain(parent) {
            acts.extend(self.acts_by_id.get(id).into_iter().flatten().copied());
        }
        acts.retain(|act| {
            commands.contains(&act.command)
                && act.subscriber.as_ref().is_none_or(|name| *name == job.subscriber)
        });

        acts.sort_by_key(|act| act.span.end);
        acts.into_iter()
    }

    pub(super) fn acted(&self, commands: &[Command], job: &Job, span: &Span) -> bool {
        self.acts(commands, job).any(|act| overlap(&act.span, span))
    }

    pub(super) fn batch_of(&self, id: &str) -> Option<&'a str> {
        self.ledger.message(id)?.batch.as_deref()
    }

    /// Whether the message is a member whose success no operator has acknowledged.
    pub(super) fn stays_member(&self, job: &Job) -> bool {
        // A batch can succeed before its first member adds to it, if that member is acknowledged.
        let may_be_refused = job.id.split_once('-').is_some_and(|(batch, _)| {
            self.acted(&[Command::Acknowledge], &Job::new("", &format!("{batch}.0")), &EVER)
        });

        self.batch_of(&job.id).is_some()
            && !may_be_refused
            && !self.acted(&[Command::Acknowledge], job, &EVER)
            && !self.acted(REPEATS, job, &EVER)
    }

    /// Whether the batch has additions that it does not list yet.
    pub(super) fn awaits_list(&self, batch: &str, at: Moment) -> bool {
        let members = self
            .ledger
            .sent
            .iter()
            .filter(|sent| sent.batch.as_deref() == Some(batch) && sent.transaction.start < at);

        let view = self.ledger.views.iter().rfind(|view| view.at <= at);
        let shown =
            view.and_then(|view| view.batches.iter().find(|shown| shown.status.id == batch));
        members.count() as u64 > shown.map_or(0, |shown| shown.status.total)
    }

    /// How many deliveries the job may have had. A resend makes another, even if one is waiting.
    pub(super) fn copies(&self, job: &Job) -> usize {
        1 + self.acts(REPEATS, job).count()
    }

    /// The most crashes that may count against the job. A delivery that was only claimed leaves no call.
    pub(super) fn crashes_max(&self, job: &Job, by: Moment) -> usize {
        let since = match self.ledger.message(&job.id) {
            Some(sent) if !self.ever_has(&job.subscriber, Setting::Latest) => {
                sent.transaction.start
            }
            _ => Duration::ZERO,
        };

        let deaths = self.ledger.faults.iter().filter(|(fault, span)| {
            matches!(fault, Fault::Kill | Fault::Freeze | Fault::Outage | Fault::LostReplies)
                && overlap(span, &(since..by))
        });
        deaths.count()
    }

    /// Whether the view at this moment shows such a suspicion, and there were enough crashes to cause it.
    pub(super) fn is_suspected(
        &self,
        job: &Job,
        at: Moment,
        suspicion: u32,
        crashes: usize,
    ) -> bool {
        self.rows(job).iter().any(|(seen_at, row)| *seen_at == at && row.suspicion >= suspicion)
            && self.crashes_max(job, at) >= crashes
    }

    /// The periods in which an operator paused such a delivery.
    pub(super) fn pauses(
        &self,
        job: &Job,
        topic: &str,
        key: Option<&str>,
    ) -> impl Iterator<Item = &'a Span> {
        let pauses =
            self.ledger.pauses.iter().filter(move |(scope, _)| is_within(scope, job, topic, key));
        pauses.map(|(_, span)| span)
    }

    pub(super) fn may_have_been_quarantined(&self, job: &Job, by: Moment) -> bool {
        // On a database, a quarantine for crashes can begin and end between two views.
        let is_cause =
            |call: &Call| call.gives_up() || (call.has_crashed() && !self.world.is_virtual());

        self.calls(job).iter().any(|call| call.span.start < by && is_cause(call))
            || self.rows(job).iter().any(|(at, row)| *at <= by && row.is_quarantined())
            || self.acted(&[Command::Quarantine], job, &until(by))
    }

    /// Whether one of the exceptions of G3 lets later messages overtake this one.
    pub(super) fn may_have_left_its_place(&self, job: &Job, by: Moment) -> bool {
        let topic = self.ledger.message(&job.id).map(|sent| sent.topic);
        let frees_key = self.batch_of(&job.id).is_some()
            || self.scenario.versions_of(&job.subscriber).any(Definition::continues_after_give_up);

        (frees_key && self.may_have_been_quarantined(job, by))
            || topic.is_some_and(|topic| !self.always_takes(&job.subscriber, topic))
            || self.acted(&[Command::Quarantine], job, &until(by))
            || self.acted(REPEATS, job, &until(by))
    }

    /// The wait after this many failures in a row, before jitter shortens it by up to half.
    pub(super) fn backoff(&self, call: &Call, failures: u32) -> Duration {
        let definition = self.definition(call);
        let mut first = Duration::from_millis(200);
        let mut max = SECOND * 60;

        if !call.job.is_give_up() {
            if definition.has(Setting::NoTransaction) {
                first = SECOND * 5;
                max = SECOND * 3_600;
            }
            first = self.world.time_of(definition, Setting::BackoffFirst).unwrap_or(first);
            max = self.world.time_of(definition, Setting::BackoffMax).unwrap_or(max.max(first));
        }
        (first * (1 << (failures.clamp(1, 20) - 1))).min(max)
    }

    /// The calls that a worker was running, one for each transaction.
    pub(super) fn running(&self, process: usize, at: Moment) -> Vec<&'a Call> {
        self.running_within(process, &(at..at))
    }

    /// The same for all moments of the span, including its end.
    pub(super) fn running_within(&self, process: usize, span: &Span) -> Vec<&'a Call> {
        let calls = self.ledger.calls.iter().enumerate().filter(|(place, call)| {
            let is_running = call.span.start <= span.end && span.start < call.span.end;
            call.process == process && call.assignment.start == *place && is_running
        });
        calls.map(|(_, call)| call).collect()
    }

    /// Whether the call has a transaction at this moment. That of a hung tick ends at its timeout.
    pub(super) fn holds_transaction(&self, call: &Call, at: Moment) -> bool {
        call.job.is_give_up()
            || !(self.definition(call).has(Setting::NoTransaction) || at > self.timeout_at(call))
    }

    pub(super) fn timeout_at(&self, call: &Call) -> Moment {
        let timeout = self.world.time_of(self.definition(call), Setting::Timeout);
        call.span.start + timeout.unwrap_or(SECOND * 60)
    }
}
