//! What really happened to each delivery, checked against the guarantees as it happens.

use std::collections::{BTreeMap, BTreeSet};

use sendoff_core::store::MessageAction;
use sendoff_core::store::delivery::{Change, DeliveryRow, Release};
use tokio::time::Instant;

use super::SUBSCRIBERS;
use crate::ledger::Ledger;
use crate::world::{Mode, World};

/// A subscriber's index and a message's id.
pub(super) type Job = (usize, usize);

pub(super) fn job(row: &DeliveryRow) -> Job {
    (
        SUBSCRIBERS.iter().position(|(name, _)| *name == row.subscriber).unwrap(),
        row.names.id.parse().unwrap(),
    )
}

#[derive(Debug, Default, Clone)]
pub(super) struct Record {
    pub(super) seq: Option<i64>,
    /// A delivery gets a new seq when it rejoins its line.
    first_seq: Option<i64>,
    /// It was applied or discarded.
    is_done: bool,
    /// An operator has quarantined it, and has not retried it yet.
    is_withdrawn: bool,
    /// An operator has let its key go on without it.
    is_overtakable: bool,
    pub(super) running: u32,
    pub(super) starts: u32,
    /// The failures of its own transactions that may use an attempt, and those that must.
    pub(super) may_count: u32,
    pub(super) must_count: u32,
    pub(super) is_rejected: bool,
    /// Its last transaction seemed to fail, perhaps during its commit.
    pub(super) has_failed: bool,
    retry_at: Option<Instant>,
}

/// A claim that has not ended.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) worker: String,
    /// The exchange's reply has reached the worker.
    pub(super) is_known: bool,
    /// Its handler has returned a result.
    pub(super) has_result: bool,
}

/// A worker that is not stopping.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(super) subscribers: &'static [usize],
    pub(super) is_old: bool,
    /// Its transactions, by subscriber.
    pub(super) running: [usize; 2],
    pub(super) last_end: Instant,
    /// When it last had a reason to slow down.
    pub(super) disturbed_at: Option<Instant>,
}

#[derive(Debug, Default)]
pub(crate) struct Audit {
    records: Vec<[Record; 2]>,
    pub(crate) workers: BTreeMap<usize, Replica>,
    /// By seq and token.
    pub(super) claims: BTreeMap<(i64, i64), Claim>,
    /// When each worker's lease ends, as far as that worker knows.
    pub(super) leases: BTreeMap<String, Instant>,
    /// The seqs of the deliveries that another session has locked.
    pub(super) locked: Vec<i64>,
    /// What was claimed during a pause that no exchange has seen the end of.
    pub(super) paused: Vec<DeliveryRow>,
    /// When a handler last paused each subscriber.
    pub(super) throttled_at: [Option<Instant>; 2],
    /// Handlers no longer misbehave.
    pub(super) is_fixed: bool,
    pub(super) violations: Vec<String>,
}

impl Audit {
    pub(super) fn of(&mut self, (subscriber, id): Job) -> &mut Record {
        self.records.resize_with(self.records.len().max(id + 1), Default::default);
        &mut self.records[id][subscriber]
    }

    pub(super) fn forbid(&mut self, happened: bool, (subscriber, id): Job, what: &str) {
        self.violations
            .extend(happened.then(|| format!("{what}: m{id} of {}", SUBSCRIBERS[subscriber].0)));
    }

    pub(crate) fn disturb(&mut self, worker: usize) {
        self.workers.entry(worker).and_modify(|one| one.disturbed_at = Some(Instant::now()));
    }

    /// What is still owed to the subscribers.
    pub(super) fn open(&mut self, ledger: &Ledger) -> Vec<Job> {
        let committed =
            (0..ledger.messages.len()).filter(|id| ledger.messages[*id].committed.is_some());
        committed
            .flat_map(|id| [(0, id), (1, id)])
            .filter(|job| !self.of(*job).is_done && is_taken(ledger, *job))
            .collect()
    }

    pub(super) fn saw(&mut self, row: &DeliveryRow) {
        let origin = row.first_seq.unwrap_or(row.seq);
        let record = self.of(job(row));
        record.seq = Some(row.seq);

        let first = *record.first_seq.get_or_insert(origin);
        self.forbid(first != origin, job(row), "fanned out twice");
    }

    pub(super) fn started(&mut self, world: &World, job: Job, claim: i64) {
        let (ledger, now, record) = (world.ledger(), Instant::now(), self.of(job).clone());
        self.forbid(
            !is_taken(&ledger, job) || now < ledger.messages[job.1].due_at,
            job,
            "not owed",
        );
        let is_paused =
            self.paused.iter().any(|row| (Some(row.seq), row.claim) == (record.seq, Some(claim)));
        self.forbid(is_paused, job, "started during a pause");
        // Otherwise a worker may not know yet that it has lost its claim.
        if world.application().is_gentle {
            self.forbid(
                record.running > 0 || (record.is_done && !record.has_failed),
                job,
                "started again",
            );
            self.forbid(record.retry_at > Some(now), job, "started during its backoff");
            self.check_order(&ledger, job);
        }
        self.of(job).running += 1;
        self.of(job).starts += 1;
    }

    pub(super) fn applied(&mut self, ledger: &Ledger, job: Job) {
        let Record { is_done, is_withdrawn, .. } = *self.of(job);
        self.forbid(is_done || is_withdrawn, job, "applied twice or after its removal");
        self.check_order(ledger, job);
        self.of(job).is_done = true;
    }

    fn check_order(&mut self, ledger: &Ledger, job @ (subscriber, id): Job) {
        let is_open = |other: usize| {
            let record = &self.records[other][subscriber];
            !record.is_done && !record.is_overtakable && is_taken(ledger, (subscriber, other))
        };
        let earlier = ledger.predecessors(id, is_open).next();
        if let Some(earlier) = earlier.filter(|_| !self.of(job).is_overtakable) {
            self.forbid(true, job, &format!("overtook m{earlier}"));
        }
    }

    pub(super) fn acted(&mut self, job: Job, action: MessageAction) {
        let record = self.of(job);
        record.is_done |= action == MessageAction::Discard;
        record.is_withdrawn = action == MessageAction::Quarantine;
        record.is_overtakable |= record.is_withdrawn;
        (record.retry_at, record.must_count) = (None, 0);
    }

    /// A worker's result takes effect.
    pub(super) fn stored(
        &mut self,
        world: &World,
        worker: &str,
        row: &DeliveryRow,
        change: &Change,
    ) {
        match change {
            Change::Release(release) => {
                self.check_own_release(worker, row, release);
                self.released(world, row, release);
            }
            Change::Suspect(_) | Change::Rejoin(_) => {}
            _ => {
                let is_done = self.of(job(row)).is_done;
                self.forbid(!is_done, job(row), "deleted before it was applied");
            }
        }
    }

    /// A worker may stop before it can store a failure on a locked row. That attempt is then not counted.
    pub(super) fn excuse_unstored(&mut self, locked: &BTreeSet<i64>) {
        for seq in locked {
            let record = self.records.iter_mut().flatten().find(|record| record.seq == Some(*seq));
            record.unwrap().must_count = 0;
        }
    }

    fn check_own_release(&mut self, worker: &str, row: &DeliveryRow, release: &Release) {
        let claim = self.claims.remove(&(row.seq, row.claim.unwrap_or(0)));
        let Some(claim) = claim.filter(|claim| claim.worker == worker) else { return };
        let has_failure = release.failures.is_some();
        self.forbid(claim.has_result && !has_failure, job(row), "its result was dropped");
        let is_blamed = has_failure || release.suspicion > Some(row.suspicion);
        self.forbid(!claim.is_known && is_blamed, job(row), "blamed for a lost reply");
    }

    fn released(&mut self, world: &World, row: &DeliveryRow, release: &Release) {
        let Mode::Lanes(settings) = &world.setup.mode else { return };
        let (application, job, record) = (world.application(), job(row), self.of(job(row)).clone());
        let attempts = release.attempts.unwrap_or(row.attempts);
        // The pause counts from when it is stored.
        if release.queue.as_ref().is_some_and(|queue| queue.contains("throttle")) {
            self.throttled_at[job.0] = Some(Instant::now());
        }
        let is_spent = settings.attempts_max.is_some_and(|max| attempts >= max);
        self.forbid(attempts > record.may_count, job, "used an attempt without failing");
        if application.is_gentle {
            self.forbid(attempts < record.must_count, job, "failed without using an attempt");
            self.forbid(record.running > 0, job, "taken from a live worker");
        }
        if release.reason.is_none() {
            self.forbid(is_spent, job, "retried after its last attempt");
            if attempts > row.attempts {
                self.of(job).retry_at = Some(Instant::now() + settings.backoff.first / 4);
            }
            return;
        }
        // Kills can frame a healthy delivery, but a poison beside it must not.
        let may_be_fatal =
            application.is_poison(job) || (!application.is_gentle && row.suspicion >= 8);
        self.forbid(
            !(is_spent || record.is_rejected || may_be_fatal),
            job,
            "quarantined without cause",
        );
    }
}

fn is_taken(ledger: &Ledger, (subscriber, id): Job) -> bool {
    SUBSCRIBERS[subscriber].1.contains(&ledger.messages[id].draft.topic)
}
