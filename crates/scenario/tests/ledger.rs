//! What the application, its handlers and its operator did and saw.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use sendoff_core::Message;
use sendoff_core::schedule::Tick;
use sendoff_core::store::delivery::{EndedDelivery, GiveUp};
use sendoff_core::store::{PauseScope, QuarantinedMessage};
use sendoff_core::time::Timestamp;
use tokio::time::Instant;

use crate::body;
use crate::details::{Census, Detail};
use crate::entries::{Command, Conduct, Entry, Fault, Plan};
use crate::scenario::REMOTE;
use crate::view::{Row, View};

/// The time since the start. No two events have the same moment.
pub(crate) type Moment = Duration;
pub(crate) type Span = Range<Moment>;

/// The end of what has not ended.
pub(crate) const NEVER: Moment = Duration::from_secs(1 << 40);

pub(crate) const FORWARDED_BATCH: &str = "b0";

/// Far more than three workers need in a second.
const STORE_CALLS_MAX: usize = 5_000;
/// With a tiny backlog, an intake stores each record by itself, and in no virtual time.
const STORE_CALLS_PER_MESSAGE: usize = 10;

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    started_at: Option<Instant>,
    latest: Moment,
    /// A second since the start, and the workers' calls in it.
    store_calls: (u64, usize),
    pub(crate) trace: Vec<(Moment, String)>,
    /// The entries that took effect.
    pub(crate) reached: BTreeSet<&'static str>,
    pub(crate) sent: Vec<Sent>,
    /// Each id's place in `sent`.
    places: BTreeMap<String, usize>,
    /// The size of each message's body. It is known before the message is committed.
    pub(crate) sizes: BTreeMap<String, usize>,
    /// The messages that arrived with another body than they were sent with.
    pub(crate) damaged: Vec<(String, Moment)>,
    pub(crate) batches: BTreeMap<String, Batch>,
    pub(crate) claims: Vec<Claim>,
    pub(crate) calls: Vec<Call>,
    pub(crate) published: Vec<(String, Moment)>,
    /// When each of the broker's messages was first stored.
    pub(crate) taken_in: BTreeMap<String, Moment>,
    /// When the store counted a full backlog.
    pub(crate) full_backlogs: Vec<Moment>,
    /// When a worker's grant was outdated, because another worker had changed the limit.
    pub(crate) lost_races: Vec<Moment>,
    /// Each record that a worker has stored, or found to be a repeat.
    pub(crate) reads: Vec<(Moment, String)>,
    pub(crate) acts: Vec<Act>,
    pub(crate) aborts: Vec<Abort>,
    pub(crate) expiries: Vec<Expiry>,
    pub(crate) pauses: Vec<(PauseScope, Span)>,
    pub(crate) faults: Vec<(Fault, Span)>,
    pub(crate) processes: Vec<Process>,
    pub(crate) views: Vec<View>,
    pub(crate) censuses: Vec<Census>,
    pub(crate) outcomes: Vec<EndedDelivery>,
    pub(crate) outbox_quarantine: Vec<QuarantinedMessage>,
    /// What was still undone when the recovery gave up.
    pub(crate) unfinished: Option<String>,
}

/// A message or tick, for one subscriber.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Job {
    pub(crate) id: String,
    pub(crate) subscriber: String,
}

#[derive(Debug, Clone)]
pub(crate) struct Sent {
    pub(crate) id: String,
    pub(crate) topic: &'static str,
    pub(crate) key: Option<String>,
    pub(crate) batch: Option<String>,
    pub(crate) tenant: Option<&'static str>,
    /// It has the header of [`FORWARDED_BATCH`].
    pub(crate) is_forwarded: bool,
    pub(crate) transaction: Span,
    pub(crate) due: Option<Moment>,
}

#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) plans: Vec<Plan>,
    pub(crate) parent: Option<String>,
}

/// A delivery that the store has given to a worker.
#[derive(Debug)]
pub(crate) struct Claim {
    pub(crate) job: Job,
    pub(crate) seq: i64,
    pub(crate) line: Option<i64>,
    pub(crate) token: Option<i64>,
    pub(crate) process: usize,
    /// When the statement began.
    pub(crate) at: Moment,
    /// The statement in which its limits allowed its start. An update takes over that of the one it supersedes.
    pub(crate) granted: Span,
}

/// One message's part in a call of a handler.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) job: Job,
    pub(crate) topic: String,
    pub(crate) key: Option<String>,
    pub(crate) tick: Option<Tick>,
    pub(crate) batch: Option<String>,
    /// The epoch of a continuation.
    pub(crate) epoch: Option<u32>,
    /// What the handler was told.
    pub(crate) sent_at: Timestamp,
    pub(crate) seq: i64,
    /// When the statement that claimed it began.
    pub(crate) claimed_at: Moment,
    /// See [`Claim::granted`].
    pub(crate) granted: Span,
    pub(crate) attempt: u32,
    pub(crate) is_last_attempt: bool,
    pub(crate) process: usize,
    /// The places of the calls that share the transaction.
    pub(crate) assignment: Range<usize>,
    pub(crate) span: Span,
    /// When its commit began. The claim was checked after this.
    pub(crate) worked_until: Moment,
    pub(crate) conduct: Conduct,
    /// It ran to its end, and still had its claim then.
    pub(crate) kept_claim: bool,
    pub(crate) has_tried_to_commit: bool,
    pub(crate) is_applied: bool,
    /// The JSON that it sets.
    pub(crate) result: Option<String>,
    /// Its transaction stores the result. Otherwise its worker does, afterwards.
    pub(crate) commits_result: bool,
    pub(crate) is_signalled: bool,
    /// It was still running after its timeout, whether or not it ever returned.
    pub(crate) is_overdue: bool,
}

/// A command that was not refused.
#[derive(Debug)]
pub(crate) struct Act {
    pub(crate) command: Command,
    /// The message or batch, if the command names one.
    pub(crate) id: Option<String>,
    pub(crate) subscriber: Option<String>,
    pub(crate) span: Span,
    /// The delivery was running, so it was only kept from its next attempt.
    pub(crate) was_in_flight: bool,
}

/// The application's request to abort a message. If it has found one and committed, it is an [`Act`] too.
#[derive(Debug)]
pub(crate) struct Abort {
    pub(crate) id: String,
    pub(crate) span: Span,
    pub(crate) commits: bool,
    pub(crate) is_found: bool,
    /// The message's details just before and after the transaction.
    pub(crate) before: Vec<Detail>,
    pub(crate) after: Vec<Detail>,
}

/// A delivery that a worker has discarded. It acts like an operator's discard, so it is an [`Act`] too.
#[derive(Debug)]
pub(crate) struct Expiry {
    pub(crate) row: Row,
    pub(crate) process: usize,
    pub(crate) at: Moment,
    /// The message still had a give-up delivery.
    pub(crate) awaits_give_up: bool,
}

#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) version: usize,
    pub(crate) span: Span,
}

impl Ledger {
    pub(crate) fn now(&mut self) -> Moment {
        let elapsed = self.started_at.get_or_insert_with(Instant::now).elapsed();
        self.latest = elapsed.max(self.latest + Duration::from_nanos(1));
        self.latest
    }

    pub(crate) fn note(&mut self, event: String) -> Moment {
        let now = self.now();
        self.trace.push((now, event));
        now
    }

    pub(crate) fn reach(&mut self, entry: impl Entry) {
        self.reached.insert(entry.label());
    }

    /// A loop without a wait would stop virtual time, so this rule cannot wait for the end of the run.
    pub(crate) fn count_store_call(&mut self) {
        let second = self.now().as_secs();
        if self.store_calls.0 != second {
            self.store_calls = (second, 0);
        }

        self.store_calls.1 += 1;
        let calls_max = STORE_CALLS_MAX + STORE_CALLS_PER_MESSAGE * self.sent.len();
        assert!(self.store_calls.1 < calls_max, "a worker calls its store in a loop");
    }

    pub(crate) fn add_sent(&mut self, sent: Sent) {
        self.places.entry(sent.id.clone()).or_insert(self.sent.len());
        self.sent.push(sent);
    }

    pub(crate) fn message(&self, id: &str) -> Option<&Sent> {
        self.places.get(id).map(|place| &self.sent[*place])
    }

    /// Ticks and continuations have none.
    pub(crate) fn tenant(&self, id: &str) -> Option<&'static str> {
        self.message(id)?.tenant
    }

    /// The aborts that have found a message with this id, and have committed.
    pub(crate) fn aborts_of(&self, id: &str) -> impl Iterator<Item = &Abort> {
        self.aborts.iter().filter(move |abort| abort.commits && abort.is_found && abort.id == id)
    }

    /// The first abort that certainly applies to every delivery that the job has had since.
    pub(crate) fn lasting_abort(&self, job: &Job) -> Option<&Abort> {
        let is_sent_again = |abort: &Abort| {
            self.acts.iter().any(|act| {
                matches!(act.command, Command::Resend | Command::RunAgain)
                    && act.id.as_ref() == Some(&job.id)
                    && act.span.end > abort.span.start
            })
        };

        // Each subscriber takes a record from the broker by itself, and may do so after the abort.
        let applies = |abort: &Abort| {
            let mut open = abort.before.iter().filter(|entry| !entry.has_ended());
            open.any(|entry| entry.topic != REMOTE || entry.job() == *job)
        };

        // The job's delivery may have ended just before the abort, which then found only another subscriber's.
        let came_too_late = |abort: &Abort| {
            let (own, others): (Vec<_>, Vec<_>) =
                abort.after.iter().partition(|entry| entry.topic == REMOTE && entry.job() == *job);
            let has_ended_untouched =
                own.iter().all(|own| own.has_ended() && own.cancelled_at.is_none());

            !own.is_empty()
                && has_ended_untouched
                && others.iter().any(|other| other.cancelled_at.is_some())
        };

        self.aborts_of(&job.id).find(|abort| {
            !job.is_give_up() && applies(abort) && !came_too_late(abort) && !is_sent_again(abort)
        })
    }

    /// Bodies are too large to keep for the end of the run, so each is compared as it arrives.
    pub(crate) fn inspect_body(&mut self, message: &Message) {
        let id = message.id();
        let Some(&size) = self.sizes.get(id) else { return };

        if !body::is_whole(message.body(), id, size) {
            let now = self.note(format!("{id} has {} of {size} bytes", message.body().len()));
            self.damaged.push((id.to_owned(), now));
        }
    }
}

/// Whether a pause applies to such a delivery.
pub(crate) fn is_within(scope: &PauseScope, job: &Job, topic: &str, key: Option<&str>) -> bool {
    match scope {
        PauseScope::Target(name) => name == job.owner(),
        PauseScope::Topic(pattern) => pattern.as_str() == topic,
        PauseScope::Key(paused) => Some(paused.as_str()) == key,
    }
}

impl Job {
    pub(crate) fn new(subscriber: &str, id: &str) -> Self {
        Self { id: id.to_owned(), subscriber: subscriber.to_owned() }
    }

    pub(crate) fn is_give_up(&self) -> bool {
        self.subscriber.ends_with(GiveUp::SUFFIX)
    }

    /// The job of its give-up handler.
    pub(crate) fn give_up(&self) -> Self {
        Self::new(&format!("{}{}", self.subscriber, GiveUp::SUFFIX), &self.id)
    }

    /// The subscriber's name in the application.
    pub(crate) fn owner(&self) -> &str {
        self.subscriber.strip_suffix(GiveUp::SUFFIX).unwrap_or(&self.subscriber)
    }
}

impl std::fmt::Display for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.subscriber, self.id)
    }
}

impl Sent {
    /// Whether G3 puts this message before the other one.
    pub(crate) fn precedes(&self, other: &Self) -> bool {
        let is_earlier = self.transaction.end < other.transaction.start
            || (self.transaction == other.transaction && self.id < other.id);
        is_earlier && self.due.is_none() && self.key.is_some() && self.key == other.key
    }
}

impl Call {
    pub(crate) fn is_alone(&self) -> bool {
        self.assignment.len() == 1
    }

    /// Whether its result always uses an attempt.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.conduct, Conduct::Fails | Conduct::Hangs)
    }

    pub(crate) fn may_use_attempt(&self) -> bool {
        self.has_failed() || self.is_overdue || self.conduct == Conduct::Disconnects
    }

    pub(crate) fn has_rejected(&self) -> bool {
        matches!(self.conduct, Conduct::Rejects | Conduct::CannotDecode)
    }

    pub(crate) fn is_reported_as_duplicate(&self) -> bool {
        self.conduct == Conduct::FindsDuplicate
    }

    pub(crate) fn has_crashed(&self) -> bool {
        matches!(self.conduct, Conduct::Crashes | Conduct::KillsWorker)
    }

    pub(crate) fn gives_up(&self) -> bool {
        self.is_alone() && (self.has_rejected() || (self.is_last_attempt && self.may_use_attempt()))
    }
}
